//! Compares every way to find a record with a plain scan.

use std::assert_matches;
use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use support::rng::Rng;

use super::world::{World, name_of, read_only};
use crate::format::{HEADER_SIZE, History, RECORD_HEAD_SIZE};
use crate::io::SimDisk;
use crate::io::hooked::{Hooked, Point};
use crate::{Error, Log, Reader, Record, Result, Seq};

/// Runs `test` on the world of each seed. `RINGWAL_SIM_SEEDS` sets how many there are.
fn each_world(test: impl Fn(World)) {
    let seeds = std::env::var("RINGWAL_SIM_SEEDS").map_or(16, |it| it.parse().unwrap());
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        test(World::new(seed));
    }
}

fn grown(mut world: World) -> World {
    (0..8).for_each(|_| world.step());
    world.log.rotate().unwrap();
    world.log.append("last").unwrap();
    world.log.flush().unwrap();
    world
}

/// The location is left out, because it may be that of a copy.
#[track_caller]
fn assert_same(found: &Record, expected: &Record) {
    assert_eq!((found.seq(), found.time_nanos()), (expected.seq(), expected.time_nanos()));
    assert!(found.data() == expected.data(), "record {} has changed", found.seq());
}

#[track_caller]
fn assert_page<'r>(
    mut found: impl Iterator<Item = Result<Record>>,
    expected: impl IntoIterator<Item = &'r Record>,
) {
    for expected in expected {
        assert_same(&found.next().expect("another record").unwrap(), expected);
    }
}

fn wall_time(history: &History, record: &Record) -> u64 {
    let known = history.wall_time_of(record.seq(), record.time_nanos());
    known.map_or(record.time_nanos(), |(time, _)| time)
}

fn wall_times(world: &World, records: &[Record]) -> Vec<u64> {
    let history = world.log.consumers().history().unwrap();
    records.iter().map(|record| wall_time(&history, record)).collect()
}

/// A time at or next to one of `times`.
fn pick_time(rng: &mut Rng, times: &[u64]) -> u64 {
    rng.pick(times) + rng.below(3) - 1
}

fn system_time(nanos: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos)
}

fn first_at(records: &[Record], times: &[u64], time: u64) -> Seq {
    let at = times.iter().position(|it| *it >= time).unwrap_or(times.len());
    Seq::new(records[0].seq().get() + at as u64)
}

/// Takes records from both ends of `reader`, at random, until it is empty.
fn assert_both_ends(rng: &mut Rng, reader: &mut Reader, records: &[Record]) {
    let mut left = VecDeque::from_iter(records);
    let backwards = rng.pick(&[30, 90, 100]);
    while !left.is_empty() {
        match rng.percent(backwards) {
            true => assert_page(reader.by_ref().rev(), left.pop_back()),
            false => assert_page(reader.by_ref(), left.pop_front()),
        }
    }
    assert!(reader.next_back().is_none() && reader.next().is_none());
}

#[test]
fn every_lookup_by_number_agrees_with_a_scan() {
    each_world(|mut world| {
        for _ in 0..8 {
            world.step();
            let records = world.records();
            let mut other = read_only(world.builder(), world.disk.clone());
            for _ in 0..5 {
                let rest = &records[world.rng.below(records.len() as u64) as usize..];
                let (log, seq, page) = (&world.log, rest[0].seq(), &rest[..rest.len().min(20)]);
                for found in [log.get(seq).unwrap(), other.get(seq).unwrap()] {
                    assert_same(&found, &rest[0]);
                    assert_eq!(log.read(found.record_ref()).unwrap().data(), found.data());
                    assert!(world.has_copies || found.record_ref() == rest[0].record_ref());
                }
                assert_page(log.reader_from(seq).unwrap(), page);
                assert_page(log.tail(seq).unwrap(), page);
                other.seek(seq);
                assert_page(&mut other, page);
                assert_eq!(log.consumers().position(seq).unwrap(), Some(rest[0].position()));
            }
            let rest = &records[world.rng.below(records.len() as u64) as usize..];
            let mut tail = world.builder().disk(&world.disk).tail(rest[0].seq()).unwrap();
            let proven = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap());
            proven.zip(rest).for_each(|(found, expected)| assert_same(&found, expected));
            other.seek(rest[0].seq());
            assert_both_ends(&mut world.rng, &mut other, rest);
        }
        let (records, mut reader) = (world.records(), world.log.reader().unwrap());
        assert_both_ends(&mut world.rng, &mut reader, &records);
    });
}

#[test]
fn a_reader_with_a_last_record_agrees_with_a_scan() {
    each_world(|world| {
        let mut world = grown(world);
        let records = world.records();
        let (first, end) = (records[0].seq(), records[records.len() - 1].seq());
        for mut reader in
            [world.log.reader().unwrap(), read_only(world.builder(), world.disk.clone())]
        {
            for _ in 0..6 {
                let to = world.rng.below(records.len() as u64) as usize;
                let from = to.saturating_sub(world.rng.below(40) as usize);
                let page = &records[from..=to];
                reader.seek_back(records[to].seq());
                reader.seek(records[from].seq());
                assert_both_ends(&mut world.rng, &mut reader, page);
            }
            reader.seek(first);
            reader.seek_back(first.prev());
            assert_both_ends(&mut world.rng, &mut reader, &[]);
            reader.seek_back(Seq::new(u64::MAX));
            assert_page(reader.by_ref().rev(), records.last());
            assert_eq!(reader.end_seq(), end);
        }
    });
}

#[test]
fn every_lookup_by_time_agrees_with_a_scan() {
    each_world(|mut world| {
        for _ in 0..8 {
            world.step();
            let records = world.records();
            let times = wall_times(&world, &records);
            let other = read_only(world.builder(), world.disk.clone());
            let picked = [(); 3].map(|()| pick_time(&mut world.rng, &times));
            for time in picked.into_iter().chain([0, u64::MAX]) {
                let expected = first_at(&records, &times, time);
                assert_eq!(world.log.seq_at_time(system_time(time)).unwrap(), expected);
                assert_eq!(other.seq_at_time(system_time(time)).unwrap(), expected);
            }

            let (since, until) = (picked[0].min(picked[1]), picked[0].max(picked[1]));
            let place = |time: u64, _| time.cmp(&time.clamp(since, until));
            let [from, to] = [(); 2].map(|()| world.rng.below(other.end_seq().get() + 9));
            let seqs = Seq::new(from.min(to) / 2)..=Seq::new(from.max(to));
            let found = other.select_by_time(seqs.clone(), place).unwrap().map(Result::unwrap);
            let found = found.flat_map(|range| range.start().get()..=range.end().get());
            let expected = records.iter().zip(&times).filter(|(record, time)| {
                seqs.contains(&record.seq()) && (since..=until).contains(time)
            });
            assert_eq!(Vec::from_iter(found), Vec::from_iter(expected.map(|it| it.0.seq().get())));
        }
    });
}

/// The records of each batch.
fn batches(records: &[Record]) -> Vec<&[Record]> {
    let is_next = |one: &Record, other: &Record| {
        let (one, other) = (one.record_ref(), other.record_ref());
        let end = one.offset + RECORD_HEAD_SIZE as u64 + u64::from(one.bytes);
        (one.segment, end) == (other.segment, other.offset)
    };
    records.chunk_by(is_next).collect()
}

#[test]
fn damage_fails_a_lookup_or_changes_nothing() {
    each_world(|world| {
        let mut world = grown(world);
        let records = world.records();
        let (times, batches) = (wall_times(&world, &records), batches(&records));
        for _ in 0..4 {
            let rng = &mut world.rng;
            let batch = rng.pick(&batches[..batches.len() - 1]);
            let (hit, place) =
                (batch[0].seq()..=batch[batch.len() - 1].seq(), batch[0].record_ref());
            let is_in_header = rng.percent(50);
            let offset = match is_in_header {
                true => place.offset - rng.between(1, HEADER_SIZE as u64),
                false => place.offset + rng.below(RECORD_HEAD_SIZE as u64 + u64::from(place.bytes)),
            };
            // The damage comes after the open, which would otherwise find some of it.
            let (disk, name) = (world.disk.fork(), name_of(place.segment));
            let mut reader = read_only(world.builder(), disk.clone());
            let rng = &mut world.rng;
            let byte = disk.content(&name).unwrap()[offset as usize];
            disk.damage(&name, offset, &[byte ^ (1 << rng.below(8))]);

            // A wrong header or a copy can send the lookup back to a scan, which meets the damage.
            let hides_later =
                is_in_header || world.has_copies || place.segment < world.searchable_from;
            let may_fail = |record: &Record| {
                let is_later =
                    record.record_ref().segment == place.segment && record.seq() > *hit.end();
                hit.contains(&record.seq()) || hides_later && is_later
            };
            let check = |found: Result<Record>, expected: &Record| match found {
                Ok(found) => {
                    assert_same(&found, expected);
                    assert!(world.has_copies || !hit.contains(&found.seq()));
                }
                Err(Error::Corrupt(_)) => assert!(may_fail(expected), "record {}", expected.seq()),
                Err(error) => panic!("{error}"),
            };
            let near = records.iter().filter(|it| it.seq().get().abs_diff(hit.end().get()) < 4);
            let far = [(); 8].map(|()| &records[rng.below(records.len() as u64) as usize]);
            for expected in near.chain(far) {
                reader.seek(expected.seq());
                check(reader.next().unwrap(), expected);
                check(reader.get(expected.seq()), expected);
            }
            reader.seek(records[0].seq());
            let mut returned = 0;
            for (found, expected) in reader.by_ref().rev().zip(records.iter().rev()) {
                returned += 1;
                check(found, expected);
            }
            let end = records[records.len() - returned].seq();
            assert!(world.has_copies || may_fail(&records[records.len() - returned]), "{end}");

            for _ in 0..4 {
                let time = pick_time(rng, &times);
                let expected = first_at(&records, &times, time);
                match reader.seq_at_time(system_time(time)) {
                    Ok(found) => assert_eq!(found, expected),
                    Err(error) => assert_matches!(error, Error::Corrupt(_)),
                }
            }
        }
    });
}

#[test]
fn after_a_flipped_bit_in_a_header_a_lookup_by_time_is_right_or_reports_damage() {
    /// The bytes of a header's first number, time, count and length.
    const FIELDS: [std::ops::Range<u64>; 4] = [8..16, 16..24, 40..44, 44..48];
    each_world(|world| {
        let mut world = grown(world);
        let records = world.records();
        let (times, batches) = (wall_times(&world, &records), batches(&records));
        let batches = &batches[..batches.len() - 1];
        // A search looks at the ends of a segment first.
        let by_segment =
            batches.chunk_by(|a, b| a[0].record_ref().segment == b[0].record_ref().segment);
        let ends = Vec::from_iter(by_segment.flat_map(|it| [it[0], it[it.len() - 1]]));
        for round in 0..16 {
            let batch = world.rng.pick(if round < 12 { &ends } else { batches });
            let (place, field) = (batch[0].record_ref(), &FIELDS[round % FIELDS.len()]);
            let in_header = world.rng.between(field.start, field.end - 1);
            let offset = place.offset - HEADER_SIZE as u64 + in_header;
            let (disk, name) = (world.disk.fork(), name_of(place.segment));
            let reader = read_only(world.builder(), disk.clone());
            let byte = disk.content(&name).unwrap()[offset as usize];
            disk.damage(&name, offset, &[byte ^ (1 << world.rng.below(8))]);

            let own = times[(batch[0].seq().get() - records[0].seq().get()) as usize];
            for since in [own, own + 1, pick_time(&mut world.rng, &times)] {
                let until = since.max(pick_time(&mut world.rng, &times));
                let place = |time: u64, _| time.cmp(&time.clamp(since, until));
                let found = reader.select_by_time(Seq::FIRST..=reader.end_seq(), place).unwrap();
                match found.collect::<Result<Vec<_>>>() {
                    Ok(found) => {
                        let found = found.iter().flat_map(|it| it.start().get()..=it.end().get());
                        let timed = records.iter().zip(&times);
                        let expected = timed.filter(|(_, time)| (since..=until).contains(time));
                        assert!(found.eq(expected.map(|it| it.0.seq().get())), "byte {in_header}");
                    }
                    Err(error) => assert_matches!(error, Error::Corrupt(_)),
                }
            }
        }
    });
}

#[test]
fn beside_a_writer_that_frees_segments_a_lookup_is_right_or_its_record_is_gone() {
    each_world(|world| {
        let mut world = grown(world);
        let records = world.records();
        let times = wall_times(&world, &records);
        let (log, mut rng) = (world.log.clone(), Rng::new(world.rng.next_u64()));
        let end = log.durable_seq();
        let (armed, is_armed) = std::sync::mpsc::channel();
        let storage = Hooked::new(world.disk.clone(), move |point| {
            if matches!(point, Point::BeforeRead) && rng.percent(20) && is_armed.try_recv().is_ok()
            {
                // The new segment may take the file of the old one.
                let second = log.segments().get(1).map_or(end, |it| it.first_seq);
                log.truncate_before(second.min(end)).unwrap();
                log.rotate().unwrap();
                log.append(vec![7; 9000]).unwrap();
            }
        });
        let mut reader = read_only(world.builder(), storage);
        let check = |found: Result<Record>, expected: &Record| match found {
            Ok(found) => assert_same(&found, expected),
            Err(Error::Truncated { .. }) => assert!(expected.seq() < world.log.first_seq()),
            Err(error) => panic!("{error}"),
        };
        let mut rng = world.rng.clone();
        for round in 0..12 {
            armed.send(()).unwrap();
            let live = records.partition_point(|it| it.seq() < world.log.first_seq());
            let at = rng.between(live as u64, (live + records.len()) as u64 / 2) as usize;
            let rest = &records[at.min(records.len() - 1)..];
            reader.seek(rest[0].seq());
            match round % 4 {
                0 => check(reader.get(rest[0].seq()), &rest[0]),
                1 => reader.by_ref().zip(rest).take(30).for_each(|(it, record)| check(it, record)),
                2 => reader
                    .by_ref()
                    .rev()
                    .zip(rest.iter().rev())
                    .for_each(|(it, record)| check(it, record)),
                _ => {
                    let time = pick_time(&mut rng, &times[live..]);
                    let found = reader.seq_at_time(system_time(time)).unwrap();
                    // The answer was right for the log as it began at some moment.
                    let live = records.partition_point(|it| it.seq() < world.log.first_seq());
                    let mut answers =
                        (0..=live).map(|at| first_at(&records[at..], &times[at..], time));
                    assert!(answers.any(|seq| seq == found), "{found}");
                }
            }
        }
    });
}

#[test]
fn a_cut_ends_a_reader_at_the_back_and_damage_is_its_first_item_there() {
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    for _ in 0..20 {
        log.append("old").unwrap();
    }
    for returned in [0, 1, 2] {
        let mut reader = log.reader().unwrap();
        assert_eq!(reader.by_ref().rev().take(returned).flatten().count(), returned);
        log.truncate_after(Seq::new(10)).unwrap();
        for _ in 0..10 {
            log.append("new").unwrap();
        }
        assert!(matches!(reader.seq_at_time(system_time(u64::MAX)), Err(Error::Truncated { .. })));
        assert!(matches!(reader.next_back(), Some(Err(Error::Truncated { .. }))));
        assert!(reader.next_back().is_none() && reader.next().is_none());
    }

    let place = log.get(Seq::new(15)).unwrap().record_ref();
    log.close().unwrap();
    disk.damage(&name_of(place.segment), place.offset, &[0xff]);
    let mut reader = read_only(Log::builder("sim"), disk);
    assert_eq!(reader.seq_at_time(system_time(0)).unwrap(), Seq::FIRST);
    assert!(matches!(reader.seq_at_time(system_time(u64::MAX)), Err(Error::Corrupt(_))));
    assert!(matches!(reader.next_back(), Some(Err(Error::Corrupt(_)))));
    assert!(reader.next_back().is_none());

    reader.seek_back(Seq::new(14));
    assert_eq!(reader.next_back().unwrap().unwrap().seq(), Seq::new(14));
    assert_eq!(reader.by_ref().map(Result::unwrap).count(), 13);
    reader.seek_back(Seq::new(15));
    assert!(matches!(reader.next_back(), Some(Err(Error::Corrupt(_)))));
}
