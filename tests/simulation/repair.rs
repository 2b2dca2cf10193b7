//! A repair gives a log exactly its original records or refuses, and a power cut costs no more.

mod ends;
#[cfg(unix)]
mod reopened;
#[cfg(unix)]
mod unreadable;
mod world;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ringwal::io::{Access, Storage};
use ringwal::{Error, Record, RecordRef, Repair, Seq, SimDisk, SimFault, Verdict};
use support::rng::Rng;

use crate::seeds::assert_each_seed;
use world::{CopyKind, World, builder, is_one_batch, records, segments};

fn has(ranges: &[RangeInclusive<Seq>], seq: Seq) -> bool {
    ranges.iter().any(|range| range.contains(&seq))
}

fn is_corrupt(disk: &SimDisk) -> bool {
    builder().disk(disk).verify().unwrap().verdict == Verdict::Corrupt
}

/// The records that a salvage would save, each of which must be an original one.
fn intact(world: &World, disk: &SimDisk) -> BTreeMap<Seq, RecordRef> {
    let mut found = BTreeMap::new();
    let salvage = builder().disk(disk).salvage().unwrap();
    let mut add = |at: RecordRef, data: &[u8]| {
        let index = at.seq().get() - world.original[0].seq().get();
        assert_eq!(world.original[index as usize].data(), data, "record {}", at.seq());
        found.insert(at.seq(), at);
        Ok(())
    };
    salvage.for_each_record(&mut add).unwrap();
    found
}

#[track_caller]
fn assert_loses_nothing(world: &World, before: &BTreeMap<Seq, RecordRef>, disk: &SimDisk) {
    let after = intact(world, disk);
    let lost = Vec::from_iter(before.keys().filter(|seq| !after.contains_key(seq)));
    assert!(lost.is_empty(), "{lost:?}");
}

/// The log has its original records, times and batches, in their places unless they have `moved`.
#[track_caller]
fn assert_original(world: &World, disk: &SimDisk, moved: &[RangeInclusive<Seq>]) {
    assert!(!is_corrupt(disk), "{:?}", builder().disk(disk).verify());
    let now = records(disk);
    assert_eq!(now.len(), world.original.len());
    for (now, old) in now.iter().zip(&world.original) {
        assert_eq!((now.position(), now.data()), (old.position(), old.data()));
        assert!(now.record_ref() == old.record_ref() || has(moved, now.seq()), "{now:?} {old:?}");
    }
    let sizes = |all: &[Record]| Vec::from_iter(all.chunk_by(is_one_batch).map(<[_]>::len));
    assert_eq!(sizes(&now), sizes(&world.original));
}

fn files(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let names = disk.names().into_iter().filter(|name| name != "lock");
    names.map(|name| (name.clone(), disk.content(&name).unwrap())).collect()
}

/// Only the segments of the report have changed, and each old file is kept.
#[track_caller]
fn assert_files(mut before: BTreeMap<String, Vec<u8>>, disk: &SimDisk, done: &Repair) {
    let name = |path: &std::path::PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
    let mut after = files(disk);
    let replaced = Vec::from_iter(done.segments.iter().filter_map(|it| before.remove(&name(it))));
    let kept = Vec::from_iter(done.damaged_files.iter().filter_map(|it| after.remove(&name(it))));
    assert!(replaced == kept);
    done.segments.iter().for_each(|it| _ = after.remove(&name(it)).unwrap());
    assert!(before == after, "{:?} became {:?}", before.keys(), after.keys());
}

#[test]
fn a_repair_from_any_copy_gives_exactly_the_original_records_or_refuses() {
    let mut outcomes = BTreeMap::<&str, u64>::new();
    assert_each_seed(300, |seed| {
        let world = World::new(&mut Rng::new(seed));
        let log = &world.log;
        let was_corrupt = is_corrupt(log);
        let before = intact(&world, log);
        let islands = builder().disk(log).salvage().unwrap().islands;
        let has_intact_batch = islands.iter().any(|island| !island.is_in_damaged_batch);
        let old_files = files(log);
        let (outcome, done) = match world.repair(log) {
            Ok(done) if !was_corrupt => {
                assert_eq!(done, Repair::default());
                ("sound", done)
            }
            Ok(done) => {
                assert_eq!(done.is_sound(), !is_corrupt(log), "{done:?}");
                (if done.is_sound() { "repaired" } else { "in part" }, done)
            }
            Err(Error::WrongCopy { .. }) if world.may_differ => ("refused", Repair::default()),
            Err(error) => panic!("{error}"),
        };
        *outcomes.entry(outcome).or_default() += 1;
        assert_files(old_files, log, &done);
        assert_loses_nothing(&world, &before, log);

        let rest = builder().disk(log).repair_from_disk(&world.whole).unwrap();
        // A batch that is left only at a wrong offset passes for intact, and nothing fits around
        // it.
        if world.is_misdirected && !rest.is_sound() {
            return assert_loses_nothing(&world, &before, log);
        }
        assert!(done.is_sound() || !world.is_complete, "{done:?}");
        assert!(outcome == "refused" || rest.repaired == done.remaining, "{done:?} {rest:?}");
        assert!(rest.is_sound(), "{done:?} {rest:?}");
        if world.copy_kind == CopyKind::Backup && world.is_complete && world.export.is_none() {
            // Without an intact batch, nothing shows that the copy has the same files.
            assert!(done.moved.is_empty() || !has_intact_batch, "{done:?}");
        }
        // What follows a moved record is placed from there.
        let moved = match done.moved.is_empty() {
            true => rest.moved,
            false => [done.moved, rest.repaired].concat(),
        };
        assert_original(&world, log, &moved);
    });
    if outcomes.values().sum::<u64>() >= 300 {
        assert!(outcomes.len() == 4 && outcomes.values().all(|count| *count >= 5), "{outcomes:?}");
    }
}

#[test]
fn a_dry_run_agrees_with_the_repair_even_beside_a_stray_segment() {
    let mut outcomes = BTreeMap::<bool, u64>::new();
    assert_each_seed(80, |seed| {
        let mut rng = Rng::new(seed);
        let world = World::new(&mut rng);
        let Some(last) = world.original.last() else { return };
        let name = format!("wal-{:020}.seg", rng.between(1, last.seq().get() + 2));
        if rng.percent(80) && !world.log.names().contains(&name) {
            let other = world.whole.content(&segments(&world.whole)[0]).unwrap();
            let content = rng.pick(&[&[][..], &[0; 4096], &[7; 100], &other]);
            let file = world.log.open(&name, Access::Create).unwrap();
            file.write_at(content, 0).and_then(|()| file.sync()).unwrap();
            println!("a stray {name} of {} bytes", content.len());
        }
        let planned = builder().disk(&world.log).plan_repair_from_disk(&world.whole);
        let done = builder().disk(&world.log).repair_from_disk(&world.whole);
        let is_sound = done.as_ref().is_ok_and(Repair::is_sound);
        assert_eq!(planned.as_ref().is_ok_and(Repair::is_sound), is_sound, "{planned:?} {done:?}");
        assert_eq!(is_sound, !is_corrupt(&world.log), "{done:?}");
        *outcomes.entry(is_sound).or_default() += 1;
    });
    if outcomes.values().sum::<u64>() >= 70 {
        assert_eq!(outcomes.len(), 2, "{outcomes:?}");
    }
}

#[test]
fn a_power_cut_or_a_failure_at_any_step_loses_nothing_more_and_the_repair_can_be_repeated() {
    assert_each_seed(10, |seed| {
        let world = World::new(&mut Rng::new(seed));
        let before = intact(&world, &world.log);
        let disk = world.log.fork();
        disk.start_trace();
        let Ok(done) = world.repair(&disk) else { return };
        let trace = disk.trace();
        let Some(first_change) = trace.iter().position(|call| call.contains("create")) else {
            return;
        };
        let repaired = intact(&world, &disk);
        // What the call has reported is durable.
        assert_eq!(intact(&world, &disk.crash()), repaired);

        for call in first_change as u64..trace.len() as u64 {
            for fault in [SimFault::PowerCut, SimFault::Errno(libc::ENOSPC)] {
                let disk = world.log.fork();
                disk.fail_at(call, fault);
                let _interrupted = world.repair(&disk);
                assert!(fault != SimFault::PowerCut || disk.is_off(), "call {call}");
                let disk = disk.crash();
                disk.heal();
                assert_loses_nothing(&world, &before, &disk);
                let again = world.repair(&disk).unwrap();
                assert_eq!(again.remaining, done.remaining, "call {call}, {fault:?}");
                assert_loses_nothing(&world, &repaired, &disk);
                if again.is_sound() {
                    assert_original(&world, &disk, &done.repaired);
                }
            }
        }
    });
}
