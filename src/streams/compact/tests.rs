//! When a compaction is due.

use std::task::{Context, Poll, Waker};

use super::*;
use crate::SimDisk;
use crate::io::Storage;
use crate::streams::{SegmentUse, StreamBatch, Streams};

impl Streams {
    pub(crate) fn shared(&self) -> &Shared {
        &self.open
    }
}

fn open(disk: &SimDisk) -> Streams {
    Streams::builder("sim").segment_bytes(64 << 10).disk(disk.holding_compaction()).open().unwrap()
}

fn write_as_a_task(streams: &Streams, batch: &StreamBatch) -> Result<()> {
    let mut task = std::pin::pin!(async { streams.submit_async(batch).await?.await.map(drop) });
    for _ in rounds!() {
        if let Poll::Ready(written) = task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return written;
        }
        streams.step();
    }
    unreachable!("the rounds end with a panic")
}

#[test]
fn on_a_full_disk_compaction_is_due_as_soon_as_it_frees_something_and_no_sooner() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(1 << 20));
    let streams = open(&disk);
    let append = |nth: u64| streams.stream(nth % 4).unwrap().append([7; 8000]);
    assert!(rounds!().take_while(|&nth| append(nth).is_ok()).count() > 50);
    assert!(!streams.open.is_due(Pressure::LowSpace));
    assert!(!streams.open.is_worth_compacting(Pressure::DiskFull));
    // A quarter of garbage is enough only if disk space is short.
    streams.stream(0).unwrap().delete().unwrap();
    assert!(streams.open.is_due(Pressure::LowSpace) && !streams.open.is_due(Pressure::Normal));
    let reader = streams.stream(1).unwrap().entries(..).unwrap();
    assert!(streams.open.compact_under(Pressure::DiskFull).is_err());
    drop(reader);
    assert!(streams.open.is_due(Pressure::DiskFull));
    streams.open.compact_under(Pressure::DiskFull).unwrap();
    append(0).unwrap();
}

#[test]
fn with_room_on_the_disk_a_quarter_of_garbage_starts_no_compaction() {
    let disk = SimDisk::new(7);
    let streams = open(&disk);
    for nth in 0..200 {
        // As Raft writes, so that no segment begins with a record of a stream.
        let mut batch = StreamBatch::new();
        batch.truncate_after(nth % 4, 1 << 40).unwrap().append(nth % 4, [7; 8000]).unwrap();
        streams.write(&batch).unwrap();
    }
    streams.stream(0).unwrap().delete().unwrap();
    assert!(!streams.open.is_due(Pressure::Normal));
    (1..3).for_each(|id| streams.stream(id).unwrap().delete().unwrap());
    assert!(streams.open.is_due(Pressure::Normal));
    let done = streams.open.compact_once(Pressure::Normal, None).unwrap();
    assert!((1..=done.freed_bytes / 2).contains(&done.copied_bytes), "{done:?}");
}

#[test]
fn the_accounts_agree_with_the_streams_after_any_change_also_on_a_full_disk() {
    let disk = SimDisk::new(7);
    let mut streams = open(&disk);
    let (mut dice, mut compared, mut copied, mut failed) = (7_u64, 0, 0, 0);
    let mut roll = |sides: u64| {
        dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (dice >> 33) % sides
    };
    for step in 1..=3000 {
        // The first streams are the most active ones.
        let stream = streams.stream(roll(6).min(roll(6))).unwrap();
        let range = stream.range().unwrap();
        let index = range.start + roll(range.end - range.start + 1);
        let _may_be_refused = match roll(100) {
            0 => stream.delete(),
            1..4 => stream.truncate_after(index),
            4..8 => stream.truncate_before(index),
            8..14 => stream.set_meta(vec![7; roll(3) as usize * 100]).map(drop),
            _ => stream.append(vec![7; roll(6000) as usize]).map(drop),
        };
        if step % 50 == 0 {
            // Some compactions fail half-way, leaving copies that have not replaced their
            // originals.
            disk.set_capacity((step % 200 == 0).then_some(0));
            match streams.compact() {
                Ok(done) => copied += done.copied_records,
                Err(_) => failed += 1,
            }
            disk.set_capacity(None);
        }
        if step % 700 == 0 {
            streams.close().unwrap();
            streams = open(&disk);
        }
        if step % 10 == 0 {
            compared += compare_accounts(&streams);
        }
    }
    assert!(compared > 1000 && copied > 100 && failed > 0, "{compared}, {copied}, {failed}");
}

/// Returns how many segments were compared.
fn compare_accounts(streams: &Streams) -> usize {
    let (log, found) = (&streams.open.log, streams.stats().unwrap().segments);
    let sealed = log.segments().into_iter().zip(found).filter(|(it, _)| it.last_seq.is_some());
    let compare = |(segment, found): &(Segment, SegmentUse)| {
        let live = streams.open.accounts.lock().live_in(log, segment.first_seq);
        assert_eq!((live.records, live.bytes), (found.live_records, found.live_bytes));
        // A budget of three makes the scan resume in the middle of a run of records.
        let (segments, mut scanned) = (segment.first_seq..=segment.first_seq, Vec::new());
        for stream in streams.open.all() {
            let (state, mut resume_at) = (stream.state(), Some(0));
            while let Some(from) = resume_at {
                resume_at = state.records_in(&segments, from, 3, |_, slot| scanned.push(slot));
            }
            scanned.extend(state.beginning().filter(|slot| slot.segment() == segment.first_seq));
        }
        assert!(scanned.iter().all(|slot| slot.segment() == segment.first_seq));
        assert_eq!(scanned.len() as u64, found.live_records);
    };
    sealed.inspect(compare).count()
}

#[test]
fn small_truncations_that_use_up_their_emergency_segment_do_not_keep_a_disk_full() {
    let mut batch = StreamBatch::new();
    for _ in 0..142 {
        batch.append(1, [7; 100]).unwrap();
    }
    // The blocks that remain after the whole segments.
    for left_over in [0, 1, 6, 15] {
        let disk = SimDisk::new(left_over);
        disk.set_unit(4096);
        disk.set_capacity(Some((1 << 20) + left_over * 4096));
        let builder = Streams::builder("sim").segment_bytes(64 << 10);
        let streams = builder.disk(&disk).open().unwrap();
        repeat_while!(streams.write(&batch).is_ok());
        let end = streams.stream(1).unwrap().range().unwrap().end;
        for index in (1..40).chain([end / 2]) {
            let mut purge = StreamBatch::new();
            purge.truncate_before(1, index).unwrap();
            match left_over < 6 {
                true => streams.write(&purge).unwrap(),
                false => write_as_a_task(&streams, &purge).unwrap(),
            }
        }
        let kept = streams.stream(1).unwrap().entries(..).unwrap().map(Result::unwrap);
        assert!(kept.map(|entry| entry.index()).eq(end / 2..end));
        streams.write(&batch).unwrap();
    }
}

#[test]
fn truncations_leave_its_room_to_a_compaction_that_has_not_run_yet() {
    let disk = SimDisk::new(7);
    disk.set_unit(4096);
    disk.set_capacity(Some(4 << 20));
    let streams = open(&disk);
    let mut batch = StreamBatch::new();
    for nth in 0..16 {
        batch.append(nth % 2, [7; 990]).unwrap();
    }
    repeat_while!(streams.write(&batch).is_ok());
    let stream = streams.stream(0).unwrap();
    for index in 1..stream.range().unwrap().end {
        let _most_are_refused = stream.truncate_before(index).and_then(|()| streams.flush());
    }
    assert!(streams.compact().unwrap().freed_segments > 0);
    stream.delete().unwrap();
    streams.compact().unwrap();
    streams.write(&batch).unwrap();
}

#[test]
fn damaged_records_that_keep_a_disk_full_can_be_removed_one_stream_after_the_other() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(1 << 20));
    let streams = Streams::builder("sim").segment_bytes(64 << 10).cache_bytes(0);
    let streams = streams.disk(disk.holding_compaction()).open().unwrap();
    let [one, other, beginning, bulk, idle] = [0, 1, 2, 3, 4].map(|id| streams.stream(id).unwrap());
    let [first, second] = [&one, &other].map(|stream| stream.submit([7; 100]).unwrap().1);
    let places = [first, second, beginning.set_meta([7; 100]).unwrap()].map(|it| it.record_ref());
    repeat_while!(bulk.append([7; 8000]).is_ok());
    let oldest = disk.names().into_iter().filter(|name| name.starts_with("wal-")).min().unwrap();
    places.iter().for_each(|place| disk.damage(&oldest, place.offset() + 50, b"damage"));
    bulk.delete().unwrap();
    rounds!()
        .skip(1)
        .find(|&index| idle.truncate_before(index).and_then(|()| streams.flush()).is_err());
    for damaged in [one, other] {
        assert!(matches!(streams.compact(), Err(Error::Corrupt(_))));
        damaged.delete().unwrap();
    }
    // A truncation writes the metadata anew.
    assert!(matches!(streams.compact(), Err(Error::Corrupt(_))));
    beginning.truncate_before(1).unwrap();
    streams.compact().unwrap();
    bulk.append([7; 8000]).unwrap();
}

#[test]
fn dead_segments_go_before_the_copy_that_needs_their_room() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(2 << 20));
    let streams = open(&disk);
    let [large, bulk] = [0, 1].map(|id| streams.stream(id).unwrap());
    repeat_while!(bulk.append([7; 8000]).unwrap() < 100);
    large.append(vec![7; 200 << 10]).unwrap();
    repeat_while!(bulk.append([7; 8000]).is_ok());
    bulk.delete().unwrap();
    assert_eq!(streams.compact().unwrap().copied_records, 1);
    bulk.append([7; 8000]).unwrap();
}

#[test]
fn entries_that_have_no_record_left_keep_no_segment() {
    let streams = open(&SimDisk::new(7));
    let stream = streams.stream(1).unwrap();
    let _empty = stream.entries(..).unwrap();
    for _ in 0..20 {
        stream.append([7; 8000]).unwrap();
    }
    let mut read = stream.entries(..2).unwrap();
    assert_eq!(read.by_ref().count(), 2);
    stream.delete().unwrap();
    assert!(streams.compact().unwrap().freed_segments > 0);
}

#[test]
fn a_large_record_is_copied_or_can_be_removed_if_no_space_was_set_aside_for_it() {
    for is_set_aside in [true, false] {
        let disk = SimDisk::new(7);
        disk.set_capacity(Some(1 << 20));
        let streams = open(&disk);
        streams.stream(0).unwrap().append(vec![7; 300 << 10]).unwrap();
        repeat_while!(streams.stream(1).unwrap().append([7; 8000]).is_ok());
        streams.close().unwrap();
        if !is_set_aside {
            let spares = disk.names().into_iter().filter(|name| name.starts_with("spare-"));
            spares.for_each(|name| disk.remove(&name).unwrap());
            disk.set_capacity(Some(850 << 10));
        }
        let streams = open(&disk);
        let [large, bulk, idle] = [0, 1, 2].map(|id| streams.stream(id).unwrap());
        bulk.delete().unwrap();
        rounds!()
            .skip(1)
            .find(|&index| idle.truncate_before(index).and_then(|()| streams.flush()).is_err());
        if !is_set_aside {
            assert!(matches!(streams.compact(), Err(Error::NoSpace { .. })));
            large.delete().unwrap();
        }
        streams.compact().unwrap();
        bulk.append([7; 8000]).unwrap();
    }
}

#[test]
fn an_emptied_log_takes_appends_where_no_whole_segment_fits_beside_the_emergency_segments() {
    let disk = SimDisk::new(7);
    disk.set_capacity(Some(3 << 20));
    let builder = Streams::builder("sim").segment_bytes(1 << 20).first_segment_bytes(64 << 10);
    let streams = builder.disk(disk.holding_compaction()).open().unwrap();
    let stream = streams.stream(1).unwrap();
    for is_read in [false, true, false, true, false] {
        stream.append([7; 8000]).unwrap();
        repeat_while!(stream.append([7; 8000]).is_ok() || stream.append("").is_ok());
        // Then the segments go when the reader does.
        let _reader = is_read.then(|| stream.entries(..).unwrap());
        stream.delete().unwrap();
        streams.flush().unwrap();
        // Only sealed segments are compacted.
        repeat_while!(streams.step());
        streams.compact().unwrap();
    }
}

#[test]
fn a_record_that_is_deleted_after_it_was_chosen_is_not_copied() {
    let streams = open(&SimDisk::new(7));
    let (stream, open) = (streams.stream(1).unwrap(), &streams.open);
    stream.append("removed").unwrap();
    let chosen = open.live_in(&(Seq::FIRST..=Seq::FIRST));
    assert!(!chosen.is_empty());
    stream.delete().unwrap();
    let last = open.log.appended_seq();
    open.copy_all(chosen, &mut open.space.begin_run(&[]), &mut Compacted::default()).unwrap();
    assert_eq!(open.log.appended_seq(), last);
}
