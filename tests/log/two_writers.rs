//! A writer loses its lock, and a second one opens the log.

use std::fs;
use std::path::Path;

use ringwal::{Durability, Error, Log, Salvage, Seq};
use support::{contents, files, snapshot};
use tempfile::{TempDir, tempdir};

const FIRST: &str = "wal-00000000000000000001.seg";
const SECOND: &str = "wal-00000000000000000002.seg";

fn copy(dir: &Path) -> TempDir {
    let copy = tempdir().unwrap();
    for name in files(dir).iter().filter(|it| !it.starts_with("spare") && !it.ends_with("lock")) {
        fs::copy(dir.join(name), copy.path().join(name)).unwrap();
    }
    copy
}

/// Locks work here, so the second writer gets a copy, to which the first one's segments are added.
fn with_two_writers(first: impl FnOnce(&Log), second: impl FnOnce(&Log)) -> TempDir {
    with_two_writers_at(Durability::Synced, first, second)
}

fn with_two_writers_at(
    level: Durability,
    first: impl FnOnce(&Log),
    second: impl FnOnce(&Log),
) -> TempDir {
    let dir = tempdir().unwrap();
    let builder = Log::builder(&dir).first_segment_bytes(support::sixteen_units());
    let log = builder.durability(level).sync_after(None).note_after(None).open().unwrap();
    log.append("both").unwrap();
    let shared = copy(dir.path());
    second(&Log::open(&shared).unwrap());
    first(&log);
    log.close().unwrap();
    for name in files(dir.path()).iter().filter(|name| name.ends_with(".seg")) {
        fs::copy(dir.path().join(name), shared.path().join(name)).unwrap();
    }
    shared
}

fn append(log: &Log, records: &[&str]) {
    for record in records {
        log.append(*record).unwrap();
    }
}

fn lost(found: &Salvage) -> Vec<(u64, u64)> {
    found.lost.iter().map(|lost| (lost.first_seq.get(), lost.last_seq.get())).collect()
}

fn saved(found: &Salvage) -> Vec<String> {
    let dir = tempdir().unwrap();
    found.write_to(&dir).unwrap();
    let records = contents(&Log::open(&dir).unwrap());
    records.into_iter().map(|record| String::from_utf8(record).unwrap()).collect()
}

#[test]
fn the_log_is_refused_and_the_manuals_steps_save_the_records_of_both() {
    let second = |log: &Log| {
        append(log, &["b2", "b3", "b4"]);
        log.checkpoint(Seq::new(4), "").unwrap();
    };
    let dir = with_two_writers(|log| append(log, &["a2", "a3"]), second);
    let before = snapshot(dir.path());
    let Err(Error::Corrupt(damage)) = Log::open(&dir) else { panic!("the log is not refused") };
    assert!(damage.to_string().contains("two writers"), "{damage}");
    assert_eq!(damage.path, dir.path().join(FIRST));
    assert_eq!(Log::builder(&dir).verify().unwrap().corruption, Some(damage));
    assert!(Log::builder(&dir).read_only().unwrap().any(|record| record.is_err()));
    assert!(matches!(Log::builder(&dir).truncate_damaged(Seq::new(5)), Err(Error::Corrupt(_))));
    assert!(snapshot(dir.path()) == before);

    let found = Log::builder(&dir).salvage().unwrap();
    assert_eq!(lost(&found), [(2, 3)]);
    assert_eq!(saved(&found), ["both", "b2", "b3", "b4"]);
    assert_eq!(saved(&found.up_to_first_loss()), ["both"]);

    let other = copy(dir.path());
    fs::remove_file(other.path().join(SECOND)).unwrap();
    assert_eq!(saved(&Log::builder(&other).salvage().unwrap()), ["both", "a2", "a3"]);
}

#[test]
fn salvage_lists_each_displaced_record_once_if_the_first_writer_has_rotated() {
    let first = |log: &Log| {
        append(log, &["a2", "a3", "a4"]);
        log.rotate().unwrap();
        append(log, &["a5"]);
    };
    let dir = with_two_writers(first, |log| append(log, &["b2"]));
    let found = Log::builder(&dir).salvage().unwrap();
    assert_eq!(lost(&found), [(2, 4)]);
    assert_eq!(saved(&found), ["both", "b2", "a5"]);
}

#[test]
fn a_salvage_that_mixes_the_two_writers_has_the_mark_although_it_renumbers_nothing() {
    let first = |log: &Log| {
        append(log, &["a2", "a3"]);
        log.rotate().unwrap();
        append(log, &["a4"]);
    };
    let dir = with_two_writers(first, |log| append(log, &["b2", "b3"]));
    let has_mark = |found: &Salvage| {
        let new = tempdir().unwrap();
        found.write_to(&new).unwrap();
        Log::builder(&new).consumers().identity().unwrap().id.ends_with(b"salvaged")
    };
    let found = Log::builder(&dir).salvage().unwrap();
    assert_eq!(saved(&found), ["both", "b2", "b3", "a4"]);
    assert!(has_mark(&found));
    assert!(!has_mark(&found.up_to_first_loss()));
}

#[test]
fn displaced_records_are_saved_or_refused_wherever_they_lie_in_their_block() {
    let unit = support::cached_unit_bytes() as usize;
    let layouts: [&[usize]; 5] = [&[9], &[9, 9, 9], &[unit], &[9, unit], &[9, unit, 9]];
    for level in [Durability::Written, Durability::Synced] {
        for sizes in layouts {
            let record = |at: usize| vec![b'A' + at as u8; sizes[at]];
            let first = |log: &Log| {
                for at in 0..sizes.len() {
                    log.append(record(at)).unwrap();
                }
            };
            let dir = with_two_writers_at(level, first, |log| append(log, &["b2"]));
            let log = match Log::open(&dir) {
                Err(Error::Corrupt(damage)) if damage.to_string().contains("two writers") => {
                    continue;
                }
                opened => opened.unwrap(),
            };
            assert_eq!(contents(&log), [&b"both"[..], b"b2"]);
            let [path] = &log.recovery().torn_tails[..] else {
                panic!("{level:?}, {sizes:?}: {:?}", log.recovery());
            };
            let saved = fs::read(path).unwrap();
            for (at, &size) in sizes.iter().enumerate() {
                assert!(saved.windows(size).any(|it| it == record(at)), "{level:?}, {sizes:?}");
            }
            log.close().unwrap();
            assert!(Log::open(&dir).unwrap().recovery().torn_tails.contains(path));
            assert_eq!(fs::read(path).unwrap(), saved);
        }
    }
}

#[cfg(unix)]
#[test]
fn a_writer_does_not_replace_the_segment_of_another() {
    let dir = tempdir().unwrap();
    let log = Log::builder(&dir).note_after(None).open().unwrap();
    let other = copy(dir.path());
    append(&Log::open(&other).unwrap(), &["b1"]);
    fs::copy(other.path().join(FIRST), dir.path().join(FIRST)).unwrap();
    let error = log.append("a1").unwrap_err();
    assert!(error.to_string().contains("another writer"), "{error}");
    drop(log);
    assert_eq!(contents(&Log::open(&dir).unwrap()), [b"b1"]);
}
