//! `verify` lists a directory once for all its shards.

use super::*;

#[test]
#[cfg(target_os = "linux")]
fn verify_does_not_list_the_directory_for_each_shard() {
    const SHARDS: u16 = 20;
    for kind in KINDS {
        let parent = crate::command::memory_dir();
        let dir = parent.path().join("log");
        Service { kind, count: SHARDS }.write(&dir, 1..=1);
        let start = std::time::Instant::now();
        let Some(calls) = crate::command::count_calls("getdents64", &["verify"], &dir) else {
            return support::skipped!(
                "verify_does_not_list_the_directory_for_each_shard: no strace"
            );
        };
        // A listing takes two calls, and is renewed once a second.
        assert!(calls / 2 < u64::from(SHARDS) / 2 + start.elapsed().as_secs(), "{kind:?}: {calls}");
    }
}

#[test]
fn an_outdated_listing_is_no_damage_and_hides_none() {
    let (_parent, dir) = new_dir();
    let log = Log::open(&dir).unwrap();
    let mut listings = Vec::new();
    for _ in 0..3 {
        let seq = log.append("record").unwrap();
        listings.push(support::files(&dir));
        log.rotate().unwrap();
        log.truncate_before(seq.min(ringwal::Seq::new(2))).unwrap();
    }
    let place = log.reader().unwrap().last().unwrap().unwrap().record_ref();
    log.close().unwrap();
    let verify = |names: &Vec<String>| Log::builder(&dir).listed(names.clone()).verify().unwrap();
    for report in listings.iter().map(verify) {
        assert_eq!((report.corruption, report.last_seq.get()), (None, 3));
    }
    let name = ringwal::wal::segment::segment_filename(ShardId::SINGLE, place.segment().get());
    support::releases::edit(&dir.join(name), |bytes| bytes[place.offset() as usize] ^= 1);
    for report in listings.iter().map(verify) {
        assert_eq!(report.corruption.unwrap().first_seq.get(), 3);
    }
}
