//! Random pages and iterations, compared with a model while the log changes.

use std::collections::BTreeMap;

use ringwal::Durability::{Synced, Written};
use ringwal::kv::DataWal;
use ringwal::streams::{StreamBatch, Streams};
use ringwal::{Batch, Error, Log, Reader, Result, Seq, SimDisk};
use support::rng::Rng;

use crate::seeds;

const SEGMENT_BYTES: u64 = 64 << 10;
const STEPS: usize = 80;

/// A value that no other record has. Most have one size, so that a wrong offset can find a record.
fn value(rng: &mut Rng) -> Vec<u8> {
    let words = if rng.percent(95) { 10 } else { rng.between(1, 700) };
    rng.next_u64().to_le_bytes().repeat(words as usize)
}

/// Damages every copy of `value`, or repairs them if `is_damaged` is false.
fn set_damaged(disk: &SimDisk, value: &[u8], is_damaged: bool) {
    let mut damaged = value.to_vec();
    damaged[0] ^= 1;
    let (old, new) = if is_damaged { (value, &damaged[..]) } else { (&damaged[..], value) };
    for name in disk.names().iter().filter(|name| name.ends_with(".seg")) {
        let content = disk.content(name).unwrap();
        for at in 0..content.len() {
            if content[at] == old[0] && content[at..].starts_with(old) {
                disk.damage(name, at as u64, &new[..1]);
            }
        }
    }
}

/// A reader that stays open, and the last record that the cuts since its creation have kept.
struct Kept {
    reader: Reader,
    left: u64,
}

#[test]
fn pages_have_the_records_of_the_model() {
    seeds::assert_each_seed(40, |seed| {
        let rng = &mut Rng::new(seed);
        let disk = SimDisk::new(seed);
        let open = |rng: &mut Rng| {
            let builder = Log::builder("sim").segment_bytes(SEGMENT_BYTES);
            let builder = builder.index_bytes(rng.pick(&[0, 1500, 1 << 20, 1 << 20]));
            let builder = builder.fast_open(rng.percent(50));
            builder
                .durability(rng.pick(&[Synced, Written]))
                .disk(disk.holding_compaction())
                .open()
                .unwrap()
        };
        let mut log = open(rng);
        // The values by sequence number, each with the first record of its batch.
        let mut model = vec![(Vec::new(), 0)];
        let mut kept: Option<Kept> = None;
        for _ in 0..STEPS {
            for _ in 0..rng.between(1, 4) {
                let (mut batch, first) = (Batch::new(), model.len());
                for _ in 0..rng.between(1, 15) {
                    model.push((value(rng), first));
                    batch.push(&model.last().unwrap().0).unwrap();
                }
                log.append(&batch).unwrap();
            }
            let last = log.flush().unwrap().get();
            let first = rng.between(log.first_seq().get(), last);
            let expected = &model[first as usize..=last.min(first + rng.below(150)) as usize];
            let page = || log.reader_from(Seq::new(first)).unwrap().take(expected.len());
            assert!(page().map(|it| it.unwrap().into_data()).eq(expected.iter().map(|it| &*it.0)));
            assert_eq!(log.get(Seq::new(first)).unwrap().data(), expected[0].0);

            match rng.below(12) {
                0 => {
                    log.truncate_after(Seq::new(first)).unwrap();
                    model.truncate(first as usize + 1);
                    kept.iter_mut().for_each(|kept| kept.left = kept.left.min(first));
                }
                1 => drop(log.truncate_before(Seq::new(first)).unwrap()),
                2 => {
                    kept = None;
                    log.close().unwrap();
                    log = open(rng);
                }
                3 => {
                    let (value, batch) = &expected[rng.below(expected.len() as u64) as usize];
                    set_damaged(&disk, value, true);
                    let mut page = page();
                    for (value, _) in expected.iter().take_while(|it| it.1 < *batch) {
                        assert_eq!(page.next().unwrap().unwrap().data(), value);
                    }
                    assert!(matches!(page.next(), Some(Err(Error::Corrupt(_)))));
                    set_damaged(&disk, value, false);
                }
                4..=6 => {
                    let reader = log.reader_from(Seq::new(first)).unwrap();
                    kept = Some(Kept { reader, left: last });
                }
                _ => {}
            }
            let Some(Kept { reader, left }) = &mut kept else { continue };
            if rng.percent(50) {
                reader.seek(Seq::new(first));
            }
            for (seq, read) in (reader.next_seq().get()..).zip(reader).take(20) {
                match read {
                    Ok(record) => assert!(seq <= *left && record.data() == model[seq as usize].0),
                    Err(Error::Truncated { .. }) if seq > *left || seq < log.first_seq().get() => {}
                    Err(error) => panic!("record {seq}: {error}"),
                }
            }
        }
    });
}

/// Collects the values, and runs `change` at a random point in between.
fn read_around(
    rng: &mut Rng,
    mut values: impl Iterator<Item = Result<Vec<u8>>>,
    change: impl FnOnce(&mut Rng),
) -> Vec<Vec<u8>> {
    let mut read: Vec<_> = values.by_ref().take(rng.below(40) as usize).collect();
    change(rng);
    read.extend(values);
    read.into_iter().map(Result::unwrap).collect()
}

/// Damages the last of `expected`. The iterator must return the others, and then fail as the read
/// of that record alone does.
fn assert_fails_last(
    disk: &SimDisk,
    expected: &[Vec<u8>],
    values: impl Iterator<Item = Result<Vec<u8>>>,
    read_alone: impl FnOnce() -> Error,
) {
    let (last, others) = expected.split_last().unwrap();
    set_damaged(disk, last, true);
    let mut read: Vec<_> = values.collect();
    assert_eq!(read.pop().unwrap().unwrap_err().to_string(), read_alone().to_string());
    assert!(read.into_iter().map(Result::unwrap).eq(others.iter().cloned()));
    set_damaged(disk, last, false);
}

#[test]
fn a_store_iterates_over_the_values_of_the_model() {
    seeds::assert_each_seed(12, |seed| {
        let rng = &mut Rng::new(seed);
        let disk = SimDisk::new(seed);
        let open = || {
            DataWal::builder("sim")
                .segment_bytes(SEGMENT_BYTES)
                .disk(disk.holding_compaction())
                .open()
                .unwrap()
        };
        let values = |store: &DataWal| store.iter().unwrap().map(|it| Ok(it?.1));
        let mut store = open();
        let mut model = BTreeMap::new();
        for _ in 0..STEPS {
            let mut expected: Vec<Vec<u8>> = model.values().cloned().collect();
            let mut read = read_around(rng, values(&store), |rng| {
                for _ in 0..rng.below(20) {
                    let (key, value) = (vec![rng.below(150) as u8], value(rng));
                    store.put(&key, &value).unwrap();
                    model.insert(key, value);
                }
                let key = vec![rng.below(150) as u8];
                store.delete(&key).unwrap();
                model.remove(&key);
                if rng.percent(10) {
                    store.compact().unwrap();
                }
            });
            read.sort();
            expected.sort();
            assert!(read == expected);
            if rng.percent(15) && !model.is_empty() {
                store.close().unwrap();
                store = open();
                assert!(store.items().unwrap().into_iter().eq(model.clone()));
                let items = store.iter().unwrap().take(rng.between(1, 100) as usize);
                let (keys, expected): (Vec<_>, Vec<_>) = items.map(Result::unwrap).unzip();
                let read_alone = || store.get(keys.last().unwrap()).unwrap_err();
                assert_fails_last(&disk, &expected, values(&store), read_alone);
            }
        }
    });
}

#[test]
fn streams_iterate_over_the_entries_of_the_model() {
    seeds::assert_each_seed(20, |seed| {
        let rng = &mut Rng::new(seed);
        let disk = SimDisk::new(seed);
        let builder = || Streams::builder("sim").segment_bytes(SEGMENT_BYTES);
        let open = || {
            builder()
                .cache_bytes((seed as usize % 2) << 17)
                .disk(disk.holding_compaction())
                .open()
                .unwrap()
        };
        let mut streams = open();
        // The first index of each stream, and its values by index.
        let mut model = [(0, Vec::new()), (0, Vec::new()), (0, Vec::new())];
        for _ in 0..STEPS {
            let mut batch = StreamBatch::new();
            let mut id = 0;
            for _ in 0..rng.between(1, 40) {
                id = rng.pick(&[0, 0, 0, 1, 1, 2]);
                let value = value(rng);
                batch.append(id, &value).unwrap();
                model[id as usize].1.push(value);
            }
            streams.write(&batch).unwrap();
            let (first, all) = &mut model[id as usize];
            let from = rng.between(*first, all.len() as u64 - 1);
            let to = rng.between(from, all.len() as u64 - 1);
            let expected = all[from as usize..=to as usize].to_vec();
            if rng.percent(10) {
                // That also empties the cache, which would hide the damage.
                streams.close().unwrap();
                streams = open();
                let stream = streams.find(id).unwrap();
                let values = stream.entries(from..).unwrap().map(|it| Ok(it?.into_data()));
                assert_fails_last(&disk, &expected, values, || stream.read(to).unwrap_err());
            }
            let stream = streams.find(id).unwrap();
            let values = stream.entries(from..=to).unwrap().map(|it| Ok(it?.into_data()));
            let read = read_around(rng, values, |rng| {
                if rng.percent(15) {
                    stream.truncate_before(to).unwrap();
                    *first = to;
                } else if rng.percent(15) {
                    stream.truncate_after(from).unwrap();
                    all.truncate(from as usize + 1);
                }
                if rng.percent(20) {
                    streams.compact().unwrap();
                }
            });
            assert!(read == expected, "stream {id}, {from} to {to}");
        }
    });
}
