use crate::io::SimDisk;
use crate::{Batch, Durability, Error, Log, Seq};

fn details_bytes(log: &Log) -> usize {
    log.shared().sparse_index.details_bytes()
}

/// Appends 40 batches of 50 records. Each record repeats its sequence number.
fn fill(log: &Log) {
    for _ in 0..40 {
        let (mut batch, first) = (Batch::new(), log.appended_seq().get() + 1);
        for seq in first..first + 50 {
            batch.push(seq.to_le_bytes().repeat(12)).unwrap();
        }
        log.append(&batch).unwrap();
    }
}

#[test]
fn only_lookups_fill_the_index_and_truncations_empty_it() {
    let disk = SimDisk::new(1);
    fill(&Log::builder("sim").disk(&disk).open().unwrap());
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    fill(&log);
    for record in log.reader().unwrap() {
        log.read(record.unwrap().record_ref()).unwrap();
    }
    assert_eq!(details_bytes(&log), 0);

    log.get(Seq::new(1000)).unwrap();
    let of_first_segment = details_bytes(&log);
    assert!(of_first_segment > 0);
    log.get(Seq::new(4000)).unwrap();
    assert!(details_bytes(&log) > of_first_segment);
    log.truncate_after(Seq::new(2010)).unwrap();
    assert_eq!(details_bytes(&log), of_first_segment);
    log.truncate_before(Seq::new(2001)).unwrap();
    assert_eq!(details_bytes(&log), 0);
}

#[test]
fn the_index_stays_within_its_limit() {
    for limit in [0, 100, 300, 2000] {
        let log = Log::builder("sim").index_bytes(limit).disk(&SimDisk::new(2)).open().unwrap();
        fill(&log);
        let mut peak = 0;
        for seq in (0..300).map(|nth| nth * 761 % 2000 + 1_u64) {
            assert_eq!(log.get(Seq::new(seq)).unwrap().data(), seq.to_le_bytes().repeat(12));
            peak = peak.max(details_bytes(&log));
        }
        assert!(peak <= limit && (limit < 300 || peak > limit / 2), "{peak} of {limit}");
    }
}

#[test]
fn a_record_is_out_of_range_until_it_is_written() {
    let log = Log::builder("sim").sync_after(None).disk(&SimDisk::new(3)).open().unwrap();
    for (word, durability) in [("one", Durability::Synced), ("two", Durability::Written)] {
        let seq = log.at(durability).submit(word).unwrap().seq();
        assert!(log.written_seq() < seq);
        for _ in rounds!().take_while(|_| log.written_seq() < seq) {
            let refused = log.get(seq);
            assert!(matches!(refused, Err(Error::OutOfRange { max, .. }) if max == seq.prev()));
            log.step();
        }
        assert_eq!(log.get(seq).unwrap().data(), word.as_bytes());
    }
    assert_eq!(log.durable_seq(), Seq::FIRST);
    assert!(matches!(log.reader().unwrap().get(Seq::new(2)), Err(Error::OutOfRange { .. })));
}

#[test]
fn a_cut_in_progress_hides_its_records_and_keeps_their_batch_out_of_the_index() {
    let log = Log::builder("sim").disk(&SimDisk::new(4)).open().unwrap();
    fill(&log);
    let mut earlier = log.reader_from(Seq::new(20)).unwrap();
    assert_eq!(earlier.next().unwrap().unwrap().seq().get(), 20);
    let before = log.shared().truncations.begin(20);
    assert_eq!(log.get(Seq::new(20)).unwrap().seq().get(), 20);
    assert!(matches!(log.get(Seq::new(21)), Err(Error::OutOfRange { .. })));
    assert_eq!(details_bytes(&log), 0);
    assert!(matches!(earlier.get(Seq::new(21)), Err(Error::Truncated { .. })));
    assert!(matches!(earlier.next(), Some(Err(Error::Truncated { .. }))));
    log.shared().truncations.cancel(before);
    assert_eq!(log.get(Seq::new(21)).unwrap().seq().get(), 21);
}

#[test]
fn the_reader_of_a_closed_log_gets_no_record_that_the_next_writer_has_cut() {
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    fill(&log);
    let reader = log.reader().unwrap();
    reader.get(Seq::new(60)).unwrap();
    log.close().unwrap();
    Log::builder("sim").disk(&disk).open().unwrap().truncate_after(Seq::new(55)).unwrap();
    assert!(matches!(reader.get(Seq::new(60)), Err(Error::Closed)));
}
