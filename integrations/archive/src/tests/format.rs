//! The stored format: golden objects, damage to every object, and fuzzing of the parser.
//!
//! `RINGWAL_FUZZ_CASES=n` sets the number of fuzzed inputs, and `PROPTEST_RNG_SEED` their seed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::ObjectStoreExt;
use object_store::local::LocalFileSystem;
use ringwal::{ConsumerOptions, Log, Seq};
use support::rng::Rng;

use super::cases::{sim_log, start, upload};
use super::faulty::Faulty;
use crate::store::LOG;
use crate::{Archive, Error, entry};

const ENTRIES: u64 = 6;

/// An archive of format 1, written by [`sample`].
fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/golden/format-1")
}

fn golden_entry(number: u64) -> Vec<u8> {
    std::fs::read(golden().join(format!("log/{number:020}"))).unwrap()
}

/// An archive whose data entries have consumers, written by [`write_the_golden_consumers`].
fn golden_consumers() -> PathBuf {
    golden().with_file_name("consumers-1")
}

fn golden_entry_with_consumers(number: u64) -> Vec<u8> {
    std::fs::read(golden_consumers().join(format!("log/{number:020}"))).unwrap()
}

fn records() -> [Vec<u8>; 3] {
    [b"one".to_vec(), b"two ".repeat(100), b"other".to_vec()]
}

/// Two timelines, with a checkpoint, and with compressed and empty bodies.
async fn sample() -> Faulty {
    let (store, log, [one, two, other]) = (Faulty::new(0), sim_log(), records());
    let mut writer = start(&store, &log, "archive").await.unwrap();
    log.append(one).unwrap();
    upload(&mut writer).await.unwrap();
    log.append(two).unwrap();
    log.append("removed").unwrap();
    upload(&mut writer).await.unwrap();
    log.checkpoint(Seq::FIRST, "saved").unwrap();
    upload(&mut writer).await.unwrap();
    log.truncate_after(Seq::new(2)).unwrap();
    log.append(other).unwrap();
    upload(&mut writer).await.unwrap();
    assert_eq!(writer.head.number, ENTRIES);
    store
}

async fn assert_restores_the_sample(archive: &Archive) -> crate::Result<()> {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    let restored = async { archive.restore().plan().await?.run(&dir, |_, _| ()).await }.await;
    restored.inspect_err(|_| assert!(support::files(parent.path()).is_empty()))?;
    let log = Log::open(&dir).unwrap();
    assert_eq!(support::contents(&log), records());
    assert_eq!(log.last_checkpoint().unwrap().payload, b"saved");
    Ok(())
}

#[tokio::test]
async fn the_golden_archive_of_format_1_restores_and_its_headers_encode_unchanged() {
    let archive = Archive::new(Arc::new(LocalFileSystem::new_with_prefix(golden()).unwrap()), "");
    assert_restores_the_sample(&archive).await.unwrap();
    assert_eq!(archive.verify(|_, _| ()).await.unwrap().entries, ENTRIES);
    // The other bodies depend on the version of zstd.
    for number in [1, 4, 5] {
        let (mut header, _) = entry::decode(number, &golden_entry(number)).unwrap();
        assert_eq!(entry::encode_header(&mut header), golden_entry(number));
    }
}

#[tokio::test]
#[ignore = "writes the golden files of a new format"]
async fn write_the_golden_consumers() {
    let (store, log) = (Faulty::new(0), sim_log());
    let mut writer = start(&store, &log, "archive").await.unwrap();
    for record in records() {
        log.append(record).unwrap();
    }
    log.checkpoint(Seq::FIRST, "saved").unwrap();
    upload(&mut writer).await.unwrap();
    let options = ConsumerOptions::new().start(Seq::new(2)).lag_bytes_max(Some(1 << 30));
    drop(log.consumers().open_with("billing", options).unwrap());
    writer.check_consumers(false);
    upload(&mut writer).await.unwrap();
    std::fs::create_dir(golden_consumers()).unwrap();
    super::packing::copy_out(&store, &golden_consumers()).await;
}

#[tokio::test]
async fn the_golden_archive_with_consumers_restores_them() {
    let store = LocalFileSystem::new_with_prefix(golden_consumers()).unwrap();
    let archive = Archive::new(Arc::new(store), "");
    assert_restores_the_sample(&archive).await.unwrap();
    let verified = archive.verify(|_, _| ()).await.unwrap();
    assert_eq!((verified.entries, verified.problem_count), (3, 0));

    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("log");
    archive.restore().plan().await.unwrap().run(&dir, |_, _| ()).await.unwrap();
    let listed = Log::builder(&dir).consumers().list().unwrap();
    let listed = listed.iter().map(|it| (&*it.name, it.lag_records, it.lag_bytes_max));
    assert_eq!(Vec::from_iter(listed), [("archive", 3, None), ("billing", 2, Some(1 << 30))]);
}

#[test]
fn the_consumers_are_in_a_frame_that_plain_decompression_skips() {
    for number in [2, 3] {
        let golden = golden_entry_with_consumers(number);
        let (mut header, batches) = entry::decode(number, &golden).unwrap();
        let consumers = entry::decode_consumers(number, &golden).unwrap().unwrap();
        // The compressed bytes depend on the version of zstd.
        let [old, new] =
            [golden, entry::encode(&mut header, &consumers, &batches).unwrap()].map(|it| {
                let size =
                    |at: usize| u32::from_le_bytes(*it[at..].first_chunk().unwrap()) as usize;
                let at = it.len() - size(80);
                assert!(it[6] == 1 && it[at..].starts_with(b"\x51\x2a\x4d\x18"));
                let plain = zstd::decode_all(&it[at..]).unwrap();
                assert_eq!(plain.len(), size(84));
                (zstd::decode_all(&it[at + 8..][..size(at + 4)]).unwrap(), plain)
            });
        assert_eq!(old, new);
    }
    assert_eq!(entry::decode_consumers(2, &golden_entry(2)).unwrap(), None);
}

#[tokio::test]
async fn verify_names_every_changed_object_and_a_restore_is_whole_or_absent() {
    let store = sample().await;
    let archive = store.direct();
    for number in 1..=ENTRIES {
        let (path, intact) =
            (archive.path(LOG, number), archive.download(number).await.unwrap().unwrap());
        let flipped = |at: usize| {
            let mut bytes = intact.clone();
            bytes[at] ^= 2;
            Some(bytes)
        };
        let (end, other) =
            (intact.len() - 1, archive.download(number % ENTRIES + 1).await.unwrap());
        let (short, long) = (intact[..end].to_vec(), [&intact[..], b"x"].concat());
        for damaged in [
            None,
            Some(Vec::new()),
            Some(short),
            Some(long),
            flipped(4),
            flipped(90),
            flipped(end),
            other,
        ] {
            match damaged {
                // Only the next archiver can notice that.
                None if number == ENTRIES => continue,
                None => store.memory.delete(&path).await.unwrap(),
                Some(bytes) => drop(store.memory.put(&path, bytes.into()).await.unwrap()),
            }
            let problems = archive.verify(|_, _| ()).await.unwrap().problems;
            let is_named =
                |it: &Error| matches!(it, Error::Damaged { entry, .. } if *entry == number);
            assert!(problems.len() == 1 && is_named(&problems[0]), "{number}: {problems:?}");
            let restored = assert_restores_the_sample(&archive).await;
            assert!(restored.as_ref().err().is_none_or(is_named), "{number}: {restored:?}");
            if number > 2 {
                assert!(archive.restore().last_entry(number - 1).plan().await.is_ok());
            }
        }
        store.memory.put(&path, intact.into()).await.unwrap();
    }
}

#[test]
fn a_begin_entry_records_the_role_where_earlier_releases_accept_anything() {
    let (mut header, released) = entry::decode_begin(1, &golden_entry(1)).unwrap();
    assert!(!released.is_by_leader);
    let history = sim_log().consumers().history().unwrap();
    for (is_replica, mark) in [(false, b"LEAD"), (true, &[0; 4])] {
        let bytes = entry::encode_begin(&mut header, &history, is_replica);
        assert_eq!(bytes[76..80], *mark);
        assert!(bytes[golden_entry(1).len()..].starts_with(b"\x50\x2a\x4d\x18"));
        let (_, begun) = entry::decode_begin(1, &bytes).unwrap();
        assert!(begun.history == history && begun.is_by_leader != is_replica);
        assert!(entry::decode(1, &bytes).unwrap().1.is_empty());
    }
}

/// Replaces an entry's body, and makes its sizes and checksums valid, as no mutation would.
fn forged(entry: &[u8], body: &[u8], codec: u8, plain_bytes: u32) -> Option<Vec<u8>> {
    let signed = 221 + usize::from(u16::from_le_bytes(*entry.get(219..)?.first_chunk()?));
    let mut bytes = entry.get(..signed)?.to_vec();
    bytes[6] = codec;
    bytes[80..88].copy_from_slice(&[body.len() as u32, plain_bytes].map(u32::to_le_bytes).concat());
    bytes[187..219].copy_from_slice(blake3::hash(body).as_bytes());
    Some([&bytes, &blake3::hash(&bytes).as_bytes()[..], body].concat())
}

#[test]
fn a_body_that_expands_beyond_its_stated_size_and_a_newer_version_are_refused() {
    let bomb = zstd::bulk::compress(&vec![0xff; 64 << 20], 1).unwrap();
    for plain_bytes in [0, 100, u32::MAX] {
        let bytes = forged(&golden_entry(2), &bomb, 1, plain_bytes).unwrap();
        assert!(matches!(entry::decode(2, &bytes), Err(Error::Damaged { .. })));
    }
    let newer = [b"RWAR\x02", &[7; 300][..]].concat();
    assert!(matches!(entry::decode(2, &newer), Err(Error::Version { found: 2 })));
}

#[test]
fn whatever_the_parser_accepts_encodes_to_the_same_entry() {
    let number = |name| std::env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
    let (mut rng, mut accepted) = (Rng::new(number("PROPTEST_RNG_SEED").unwrap_or(1)), 0);
    let mut seeds: Vec<_> = (1..=ENTRIES).map(|it| (it, golden_entry(it))).collect();
    seeds.extend([2, 3].map(|it| (it, golden_entry_with_consumers(it))));
    for _ in 0..number("RINGWAL_FUZZ_CASES").unwrap_or(5000) {
        let (number, mut header) = seeds[rng.below(seeds.len() as u64) as usize].clone();
        let stored_bytes = u32::from_le_bytes(*header[80..].first_chunk().unwrap()) as usize;
        let (mut body, mut codec) = (header.split_off(header.len() - stored_bytes), header[6]);
        let plain_bytes = u32::from_le_bytes(*header[84..].first_chunk().unwrap());
        if codec == 1 && rng.percent(50) {
            (body, codec) = (zstd::decode_all(&body[..]).unwrap(), 0);
        }
        for _ in 0..rng.between(1, 3) {
            let bytes = if rng.percent(50) { &mut header } else { &mut body };
            let (at, random) = (rng.below(bytes.len() as u64) as usize, rng.next_u64() as u8);
            match rng.below(8) {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, random),
                2 => bytes.iter_mut().skip(at).take(8).for_each(|byte| *byte = 0xff),
                3 => bytes.iter_mut().skip(at).take(8).for_each(|byte| *byte = 0),
                _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte = random),
            }
        }
        let bytes = forged(&header, &body, codec, plain_bytes).unwrap_or(header);
        let consumers = entry::decode_consumers(number, &bytes).ok().flatten().unwrap_or_default();
        let Ok((mut header, batches)) = entry::decode(number, &bytes) else { continue };
        let again = entry::encode(&mut header, &consumers, &batches).unwrap();
        assert_eq!(entry::decode_consumers(number, &again).unwrap(), Some(consumers));
        assert_eq!(entry::decode(number, &again).unwrap(), (header, batches));
        accepted += 1;
    }
    assert!(accepted > 0);
}
