//! Blocks that cannot be read: an open discards nothing for them, and they cost a repair or a
//! salvage no more than the same blocks full of zeros.

use std::assert_matches;
use std::collections::BTreeMap;

use ringwal::format::{SLOT_BYTES, SLOT_DISTANCE};
use ringwal::{Durability, Error, RecoveryPolicy, Seq, SimDisk};
use support::rng::Rng;

use super::world::{World, backup, builder, records, segments};
use super::{assert_original, files, intact};
use crate::seeds::assert_each_seed;

const BLOCK_BYTES: usize = 4096;

/// The number of records with which the log opens, or `None` if a read fails. That must change
/// nothing, and no policy may get past it.
#[track_caller]
fn opened(disk: &SimDisk) -> Option<Seq> {
    let found = [RecoveryPolicy::Strict, RecoveryPolicy::TolerateTail].map(|policy| {
        let trial = disk.fork();
        match builder().recovery(policy).disk(&trial).open() {
            Ok(log) => Some(log.durable_seq()),
            Err(error) => {
                assert_matches!(error, Error::Io { .. });
                assert!(error.to_string().contains("`ringwal repair`"), "{error}");
                assert!(files(&trial) == files(disk), "a failed open has changed the log");
                None
            }
        }
    });
    assert_eq!(found[0], found[1]);
    found[0]
}

fn blocks_of(disk: &SimDisk, name: &str) -> impl Iterator<Item = u64> + use<> {
    (0..disk.content(name).unwrap().len() as u64).step_by(BLOCK_BYTES)
}

#[test]
fn unreadable_blocks_in_any_kind_of_log_cost_only_their_own_records() {
    let mut outcomes = BTreeMap::<bool, u64>::new();
    assert_each_seed(60, |seed| {
        let mut rng = Rng::new(seed);
        let world = World::new(&mut rng);
        let Some(last) = world.original.last() else { return };
        let [log, zeroed, copy] = [0; 3].map(|_| world.whole.fork());
        let mut blocks = Vec::new();
        for name in segments(&log) {
            blocks.extend(blocks_of(&log, &name).map(|offset| (name.clone(), offset)));
        }
        for _ in 0..rng.between(0, 3).min(blocks.len() as u64) {
            let (name, offset) = blocks.swap_remove(rng.below(blocks.len() as u64) as usize);
            log.make_unreadable(&name, offset);
            zeroed.damage(&name, offset, &[0; BLOCK_BYTES]);
        }
        for disk in [&log, &copy] {
            disk.make_unreadable("state", rng.between(SLOT_BYTES as u64, SLOT_DISTANCE as u64 - 1));
        }

        let found = opened(&log);
        assert!(found.is_none_or(|seq| seq == last.seq()));
        *outcomes.entry(found.is_some()).or_default() += 1;
        assert_eq!(intact(&world, &log), intact(&world, &zeroed));
        assert!(!builder().disk(&log).salvage().unwrap().is_end_hidden);

        let planned = builder().disk(&log).plan_repair_from_disk(&copy).unwrap();
        let done = builder().disk(&log).repair_from_disk(&copy).unwrap();
        assert!(done.is_sound() && planned.is_sound(), "{done:?} {planned:?}");
        assert_eq!(planned.segments, done.segments);
        assert_original(&world, &log, &done.moved);
        assert_eq!(opened(&log), Some(last.seq()));
    });
    if outcomes.values().sum::<u64>() >= 50 {
        assert_eq!(outcomes.len(), 2, "{outcomes:?}");
    }
}

/// A log of five records whose writer was killed before it stored a watermark, a backup of the
/// first three, and one of all.
fn killed(durability: Durability, record: &[u8]) -> [SimDisk; 3] {
    let disk = SimDisk::new(1);
    let log = builder().segment_bytes(256 << 10).durability(durability).disk(&disk).open().unwrap();
    let append = |count| {
        for _ in 0..count {
            log.append(record).unwrap();
            log.flush().unwrap();
        }
    };
    append(3);
    let older = backup(&disk.fork());
    append(2);
    [disk.fork(), older, backup(&disk.fork())]
}

#[test]
fn after_a_crash_no_unreadable_block_passes_for_the_end_of_the_log() {
    let all = Some(Seq::new(5));
    for durability in [Durability::Synced, Durability::Written] {
        // A block of the second record reads the same whether it is intact or replaced with zeros.
        for record in [&b"short"[..], &[0; 5000]] {
            let [crashed, older, whole] = killed(durability, record);
            let name = segments(&crashed).pop().unwrap();
            let end = records(&crashed.fork()).last().map_or(0, |it| it.record_ref().offset());
            let mut stops = Vec::new();
            for offset in blocks_of(&crashed, &name).take(20) {
                let disk = crashed.fork();
                disk.make_unreadable(&name, offset);
                let found = opened(&disk);
                assert!(found.is_none() || found == all, "block {offset}: {found:?}");
                assert!(found.is_none() || offset > end, "block {offset} has records");
                stops.push(found.is_none());
                if found.is_some() {
                    assert_eq!(records(&backup(&disk.fork())).len(), 5, "block {offset}");
                }

                let salvage = builder().disk(&disk).salvage().unwrap();
                assert_eq!(salvage.is_unreadable, found.is_none(), "block {offset}");
                let counted = salvage.records() + salvage.records_lost();
                assert!(counted == 5 || salvage.is_end_hidden, "block {offset}: {salvage:?}");

                let trial = disk.fork();
                let done = builder().disk(&trial).repair_from_disk(&older).unwrap();
                assert!(!done.is_sound() || opened(&trial).is_some(), "block {offset}: {done:?}");

                let done = builder().disk(&disk).repair_from_disk(&whole).unwrap();
                if done.is_sound() {
                    assert_eq!(opened(&disk), all, "block {offset}: {done:?}");
                } else {
                    // The block is the place of a sixth record, and no copy can show it empty.
                    assert!(done.remaining.is_empty() && done.segments.is_empty(), "{done:?}");
                    assert!(done.corruption.unwrap().to_string().contains("salvage the log"));
                    let new = SimDisk::new(2);
                    assert_eq!(salvage.write_to_disk(&new).unwrap().records, 5);
                    assert_eq!(opened(&new), all);
                }
            }
            assert_eq!((stops[0], stops[stops.len() - 1]), (true, false), "{stops:?}");
        }
    }
}

#[test]
fn an_unreadable_slot_of_state_stops_an_open_until_a_repair_has_cleared_it() {
    let whole = SimDisk::new(1);
    let log = builder().disk(&whole).open().unwrap();
    log.append("one").unwrap();
    log.checkpoint(Seq::FIRST, "kept").unwrap();
    log.close().unwrap();
    for offset in blocks_of(&whole, "state") {
        let is_slot = [0, SLOT_DISTANCE as u64].contains(&offset);
        let [disk, copy] = [0; 2].map(|_| whole.fork());
        disk.make_unreadable("state", offset);
        copy.make_unreadable("state", offset);
        assert_eq!(opened(&disk).is_none(), is_slot, "block {offset}");
        assert_eq!(builder().disk(&disk).verify().is_err(), is_slot, "block {offset}");
        let salvage = builder().disk(&disk).salvage().unwrap();
        assert_eq!((salvage.records(), salvage.is_unreadable), (1, is_slot), "block {offset}");

        disk.make_unreadable(&segments(&disk)[0], 0);
        let planned = builder().disk(&disk).plan_repair_from_disk(&copy).unwrap();
        let done = builder().disk(&disk).repair_from_disk(&copy).unwrap();
        assert!(done.is_sound(), "block {offset}: {done:?}");
        assert_eq!((planned.state_slot_cleared, done.state_slot_cleared), (is_slot, is_slot));
        let log = builder().disk(&disk).open().unwrap();
        assert_eq!(log.durable_seq(), Seq::FIRST);
        assert_eq!(log.last_checkpoint().unwrap().payload, b"kept");
    }
}
