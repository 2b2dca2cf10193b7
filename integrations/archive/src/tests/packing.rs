//! Packing, interrupted at every step by a crash or by another process, and the format of packs.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use object_store::ObjectStoreExt;
use object_store::local::LocalFileSystem;
use ringwal::{Log, Seq};

use super::cases::{sim_log, start, upload};
use super::faulty::Faulty;
use super::sample::{HOUR_SECS, PACK_ENTRIES, Records, Sample, listen, objects, records_of};
use crate::pack::{self, Defect};
use crate::packer::keep_packing;
use crate::store::{LOG, PACK};
use crate::{Archive, Error, Result, Target, entry};

type Task = Pin<Box<dyn Future<Output = Result<()>>>>;

/// The processes that may run at the same time, each with its own knowledge of the archive.
fn task(name: &str, store: &Faulty, expected: &Records) -> Task {
    let (archive, expected) = (store.archive(), expected.clone());
    match name {
        "pack" => Box::pin(async move { archive.pack().await }),
        "prune" => {
            Box::pin(async move { archive.prune_before(u64::MAX, true, |_, _| ()).await.map(drop) })
        }
        "restore" => Box::pin(async move {
            records_of(archive.restore()).await.map(|records| assert!(records == expected))
        }),
        _ => Box::pin(async move {
            archive.verify(|_, _| ()).await.map(|it| assert_eq!(it.problem_count, 0, "{it:?}"))
        }),
    }
}

/// Runs a task up to its `steps`-th pause. Returns whether it has ended.
fn advance(task: &mut Task, steps: u64) -> bool {
    (0..steps).find_map(|_| task.now_or_never()).map(Result::unwrap).is_some()
}

/// Nothing is lost, and the work that is left can be finished.
async fn assert_whole(store: &Faulty, expected: &Records) {
    for name in ["restore", "verify", "pack", "restore"] {
        task(name, store, expected).await.unwrap();
    }
    let (archive, mut data) = (store.direct(), 0);
    for path in objects(store, LOG).await {
        let header = archive.header(path.filename().unwrap().parse().unwrap()).await.unwrap();
        data +=
            u64::from(header.reason.is_none() && header.number >= archive.floor().await.unwrap());
    }
    // The large entry, and those that no pack stands for yet.
    assert!(data <= 1 + PACK_ENTRIES, "{data} data entries are left");
}

#[tokio::test(start_paused = true)]
async fn a_crash_or_another_process_at_any_step_of_packing_loses_nothing() {
    let it = Sample::new().await;
    let expected = it.retained();
    let pairs = [
        ("pack", None),
        ("pack", Some("pack")),
        ("pack", Some("prune")),
        ("prune", Some("pack")),
        ("restore", Some("pack")),
        ("verify", Some("pack")),
    ];
    let run = async {
        for (paused, other) in pairs {
            for steps in 0.. {
                assert!(steps < 100_000, "the task never ends");
                let store = it.store.fork();
                let mut paused = task(paused, &store, &expected);
                if advance(&mut paused, steps) {
                    assert!(steps > 5);
                    break;
                }
                task("restore", &store, &expected).await.unwrap();
                if let Some(other) = other {
                    task(other, &store, &expected).await.unwrap();
                    paused.await.unwrap();
                }
                assert_whole(&store, &expected).await;
            }
        }
    };
    tokio::task::unconstrained(run).await;
}

#[tokio::test]
async fn originals_stay_for_an_hour_and_a_prune_deletes_whole_packs() {
    let mut it = Sample::empty().await;
    it.add(8).await;
    it.log.rotate().unwrap();
    it.add(4).await;
    let archive = it.store.archive();
    archive.pack().await.unwrap();
    assert_eq!(
        (objects(&it.store, PACK).await.len(), objects(&it.store, LOG).await.len()),
        (3, 13)
    );
    it.store.state().ahead_secs += 2 * HOUR_SECS;
    it.free(8).await;
    archive.pack().await.unwrap();
    assert_eq!(objects(&it.store, LOG).await, [1, 13, 14].map(|it| archive.path(LOG, it)));
    let pruned = archive.prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
    assert_eq!((pruned.first_entry, pruned.entries), (10, 7));
    assert_eq!(objects(&it.store, PACK).await, [archive.path(PACK, 3)]);
    assert!(records_of(archive.restore()).await.unwrap() == it.retained());
}

#[tokio::test]
async fn packing_works_where_deletes_are_forbidden_and_says_so_once() {
    let it = Sample::new().await;
    let (entries, (archive, notices)) = (objects(&it.store, LOG).await, listen(it.store.archive()));
    it.store.state().forbids_deletes = true;
    archive.pack().await.unwrap();
    archive.pack().await.unwrap();
    assert_eq!(notices().matches("stored twice").count(), 1, "{}", notices());
    assert_eq!(objects(&it.store, LOG).await, entries);
    assert_eq!(objects(&it.store, PACK).await.len(), (entries.len() - 1) / PACK_ENTRIES as usize);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_refusal_to_delete_does_not_stop_later_packs() {
    let mut it = Sample::new().await;
    it.store.state().forbids_deletes = true;
    it.store.state().refusal = "the vault is sealed";
    let (packs, changes) = tokio::sync::watch::channel(1);
    tokio::spawn(keep_packing(it.store.archive().retry_for(Duration::MAX), changes));
    for _ in 0..2 {
        it.add(PACK_ENTRIES).await;
        packs.send_modify(|packs| *packs += 1);
        tokio::time::sleep(Duration::from_mins(25)).await;
        let complete = (it.writer.head.number - 1) / PACK_ENTRIES;
        assert_eq!(objects(&it.store, PACK).await.len() as u64, complete);
    }
}

#[tokio::test]
async fn no_original_is_deleted_for_a_damaged_copy() {
    let mut it = Sample::empty().await;
    it.add(4).await;
    let archive = it.store.archive();
    archive.pack().await.unwrap();
    let path = archive.path(PACK, 1);
    let mut bytes = archive.get(path.clone(), u64::MAX).await.unwrap().unwrap().bytes;
    *bytes.last_mut().unwrap() ^= 1;
    it.store.memory.put(&path, bytes.into()).await.unwrap();
    it.store.state().ahead_secs += 2 * HOUR_SECS;
    it.add(1).await;
    archive.pack().await.unwrap();
    assert_eq!(objects(&it.store, LOG).await, [1, 4, 5, 6].map(|it| archive.path(LOG, it)));
    assert!(records_of(archive.restore()).await.unwrap() == it.records);
}

#[tokio::test]
async fn a_lost_pack_is_made_again_only_if_its_originals_exist() {
    for is_swept in [false, true] {
        let mut it = Sample::empty().await;
        it.add(4).await;
        it.store.state().ahead_secs += if is_swept { 2 * HOUR_SECS } else { 0 };
        it.add(1).await;
        let archive = it.store.archive();
        archive.pack().await.unwrap();
        archive.delete([archive.path(PACK, 1)]).await.unwrap();
        archive.pack().await.unwrap();
        assert_eq!(objects(&it.store, PACK).await.is_empty(), is_swept);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cloned_writer_is_refused_after_its_next_number_was_swept_and_its_entry_is_ignored() {
    let (mut it, other) = (Sample::empty().await, sim_log());
    let mut twin = start(&Faulty::new(0), &other, "archive").await.unwrap();
    (twin.archive, twin.head) = (it.store.archive(), it.writer.head.clone());
    it.add(4).await;
    it.store.state().ahead_secs += 2 * HOUR_SECS;
    tokio::time::advance(Duration::from_hours(2)).await;
    it.add(1).await;
    it.store.archive().pack().await.unwrap();
    other.append("lost").unwrap();
    assert!(matches!(upload(&mut twin).await, Err(Error::Fenced)));
    assert!(objects(&it.store, LOG).await.contains(&twin.archive.path(LOG, 2)));
    let first = records_of(it.store.direct().restore().to(Target::Seq(Seq::FIRST))).await;
    assert!(first.unwrap() == it.records[..1]);
}

#[tokio::test]
async fn an_archiver_packs_by_itself_and_a_restore_then_needs_few_requests() {
    let (store, dir) = (Faulty::new(0), tempfile::tempdir().unwrap());
    store.state().pack_entries = 100;
    let log = sim_log();
    let mut writer = start(&store, &log, "archive").await.unwrap();
    for _ in 0..600 {
        log.append("small").unwrap();
        upload(&mut writer).await.unwrap();
    }
    store.direct().restore().plan().await.unwrap().run(dir.path(), |_, _| ()).await.unwrap();
    let log = Log::open(dir.path()).unwrap();
    let archiver = store.archive().archiver(log.consumers()).take_over(true).start().await.unwrap();
    support::poll_until(|| objects(&store, PACK).now_or_never().unwrap().len() == 6);
    archiver.close().await.unwrap();
    store.state().requests = 0;
    assert_eq!(records_of(store.archive().restore()).await.unwrap().len(), 600);
    let requests = store.state().requests;
    assert!(requests <= 70, "{requests}");
}

fn local(dir: &Path) -> Archive {
    let mut archive = Archive::new(Arc::new(LocalFileSystem::new_with_prefix(dir).unwrap()), "");
    archive.pack_entries = PACK_ENTRIES;
    archive
}

/// Writes the objects of `store` into `dir`, all but the newest entry with an age of two hours.
pub(super) async fn copy_out(store: &Faulty, dir: &Path) {
    let newest = objects(store, LOG).await.pop();
    for path in objects(store, "").await {
        let file = dir.join(&path.as_ref()["a/".len()..]);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, store.memory.get(&path).await.unwrap().bytes().await.unwrap())
            .unwrap();
        let age = Duration::from_hours(if Some(path) == newest { 0 } else { 2 });
        let file = std::fs::File::options().write(true).open(file).unwrap();
        file.set_modified(SystemTime::now() - age).unwrap();
    }
}

#[tokio::test]
async fn a_directory_keeps_only_begin_entries_and_new_ones_in_its_folder_log() {
    let (it, dir) = (Sample::new().await, tempfile::tempdir().unwrap());
    copy_out(&it.store, dir.path()).await;
    let (archive, large) = (local(dir.path()), format!("large/{:020}/{:020}", 3, 10));
    // An earlier sweep was interrupted after this link.
    std::fs::create_dir_all(dir.path().join(&large).parent().unwrap()).unwrap();
    std::fs::hard_link(dir.path().join(format!("log/{:020}", 10)), dir.path().join(&large))
        .unwrap();
    for _ in 0..2 {
        archive.pack().await.unwrap();
        let names = support::files(&dir.path().join(LOG));
        let numbers: Vec<u64> = names.iter().map(|name| name.parse().unwrap()).collect();
        assert_eq!(numbers, [1, 11, 17, 21, 22]);
        assert!(records_of(local(dir.path()).restore()).await.unwrap() == it.retained());
        // The same without the link.
        std::fs::rename(dir.path().join(&large), dir.path().join(format!("log/{:020}", 10)))
            .unwrap();
        std::fs::remove_dir_all(dir.path().join("swept")).unwrap();
    }
    archive.pack().await.unwrap();

    let mut it = it;
    it.log.rotate().unwrap();
    it.writer.archive = archive.clone();
    it.free(it.records.len() as u64).await;
    it.add(1).await;
    assert!(dir.path().join(&large).try_exists().unwrap());
    archive.prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
    assert!(!dir.path().join(&large).try_exists().unwrap());
    assert!(records_of(archive.restore()).await.unwrap() == it.retained());
}

#[tokio::test]
async fn a_released_archive_can_be_packed() {
    let (golden, dir) = (golden().with_file_name("format-1"), tempfile::tempdir().unwrap());
    std::fs::create_dir(dir.path().join(LOG)).unwrap();
    let entries = support::files(&golden.join(LOG)).into_iter().map(|name| format!("log/{name}"));
    for name in entries.chain(["format".into()]) {
        std::fs::copy(golden.join(&name), dir.path().join(name)).unwrap();
    }
    let archive = local(dir.path());
    archive.pack().await.unwrap();
    (2..=4).for_each(|it| std::fs::remove_file(dir.path().join(format!("log/{it:020}"))).unwrap());
    let expected = records_of(local(&golden).restore()).await.unwrap();
    assert!(expected.len() == 3 && records_of(archive.restore()).await.unwrap() == expected);
}

/// An archive with packs of four entries, a large entry and a floor, written by the test below.
fn golden() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/golden/pack-1")
}

#[tokio::test]
#[ignore = "writes the golden files of a new format"]
async fn write_the_golden_archive() {
    std::fs::create_dir(golden()).unwrap();
    let mut it = Sample::empty().await;
    it.add(5).await;
    it.log.rotate().unwrap();
    it.add(1).await;
    it.append(super::sample::large_record()[..33_000].to_vec()).await;
    it.free(5).await;
    it.add(4).await;
    copy_out(&it.store, &golden()).await;
    local(&golden()).pack().await.unwrap();
    local(&golden()).prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
}

#[tokio::test]
async fn the_golden_archive_with_packs_restores_and_its_index_encodes_unchanged() {
    let archive = local(&golden());
    let records = records_of(archive.restore()).await.unwrap();
    assert!(records.iter().map(|it| it.0).eq(6..=11) && records[5].1 == b"entry 12");
    assert!(records[1].1 == super::sample::large_record()[..33_000]);
    let verified = archive.verify(|_, _| ()).await.unwrap();
    assert_eq!((verified.entries, verified.problem_count), (7, 0));
    assert!(archive.header_in_floor(7, 13).await.unwrap().is_some());

    let bytes = std::fs::read(golden().join(format!("pack/{:020}", 2))).unwrap();
    let slots = pack::decode_index(5..=8, &bytes).unwrap();
    let stated = |it: &pack::Slot| ((it.range.end - it.range.start) as u32, it.stored_nanos);
    assert!(bytes.starts_with(&pack::encode_index(5, &Vec::from_iter(slots.iter().map(stated)))));
    entry::decode(5, &bytes[slots[0].range.start as usize..slots[0].range.end as usize]).unwrap();
    // The name of a pack depends on this number, so it is part of the format.
    assert_eq!(pack::ENTRIES, 1024);
}

#[test]
fn a_changed_index_is_damaged_or_means_the_same_and_a_newer_one_is_refused() {
    let index = pack::encode_index(5, &[(7, 1), (0, 2), (9, 3), (1, 4)]);
    let slots = pack::decode_index(5..=8, &index).unwrap();
    for at in 0..index.len() {
        let mut changed = index.clone();
        changed[at] ^= 2;
        let decoded = pack::decode_index(5..=8, &changed);
        assert!(decoded == Err(Defect::Damaged) || decoded == Ok(slots.clone()), "{at}");
        assert_eq!(pack::decode_index(5..=8, &index[..at]), Err(Defect::Damaged));
    }
    assert_eq!(pack::decode_index(9..=12, &index), Err(Defect::Damaged));
    assert_eq!(
        pack::decode_index(5..=5, &pack::encode_index(5, &[(u32::MAX, 0)])),
        Err(Defect::Damaged)
    );
    let newer = [b"RWPK\x02\0\0\0", &[7; 300][..]].concat();
    assert_eq!(pack::decode_index(5..=8, &newer), Err(Defect::Version(2)));
}
