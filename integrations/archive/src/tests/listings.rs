//! Stores whose listings lack objects: a local one leaves out a file if `stat` fails, and any store
//! can get new entries right after it has listed the others.

use std::fmt;
use std::sync::{Arc, Mutex};

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, future};
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use ringwal::{Log, SimDisk};

use super::faulty::Faulty;
use super::sample::{PACK_ENTRIES, Sample, objects, records_of};
use crate::Archive;

/// The entries that a busy archiver uploads during one request of a reader.
const UPLOADS_PER_REQUEST: usize = 3;

#[derive(Debug)]
struct Omitting {
    store: Arc<dyn ObjectStore>,
    omitted: Vec<Path>,
    /// The objects that arrive while the store is asked whether others exist, last first.
    arriving: Mutex<Vec<(Path, PutPayload)>>,
}

impl fmt::Display for Omitting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("omitting")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Omitting {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.store.put_opts(path, bytes, how).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        if options.head {
            for _ in 0..UPLOADS_PER_REQUEST {
                let Some((path, bytes)) = self.arriving.lock().unwrap().pop() else { break };
                self.store.put(&path, bytes).await?;
            }
        }
        self.store.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let omitted = self.omitted.clone();
        let is_listed = move |it: &ObjectMeta| future::ready(!omitted.contains(&it.location));
        self.store.list(prefix).try_filter(is_listed).boxed()
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("a multipart upload has no condition")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        panic!("the archive lists without a delimiter")
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}

/// A copy of the archive of `original` in `store`, which never lists `omitted`.
async fn copied(original: &Faulty, store: Arc<dyn ObjectStore>, omitted: &[Path]) -> Archive {
    for path in objects(original, "").await {
        let bytes = original.memory.get(&path).await.unwrap().bytes().await.unwrap();
        store.put(&path, bytes.into()).await.unwrap();
    }
    let store = Omitting { store, omitted: omitted.to_vec(), arriving: Mutex::default() };
    let mut archive = Archive::new(Arc::new(store), "a");
    archive.pack_entries = PACK_ENTRIES;
    archive
}

#[tokio::test]
async fn an_object_that_any_store_does_not_list_shortens_no_restore() {
    let it = Sample::new().await;
    it.store.archive().pack().await.unwrap();
    for omitted in objects(&it.store, "").await.chunks(1) {
        let archive = copied(&it.store, Arc::new(InMemory::new()), omitted).await;
        assert_eq!(records_of(archive.restore()).await.unwrap(), it.retained(), "{omitted:?}");
    }
}

#[tokio::test]
async fn a_listing_that_ends_early_anywhere_shortens_no_restore() {
    let it = Sample::new().await;
    let entries = objects(&it.store, "log/").await;
    for listed in 0..entries.len() {
        let archive = copied(&it.store, Arc::new(InMemory::new()), &entries[listed..]).await;
        assert_eq!(records_of(archive.restore()).await.unwrap(), it.retained(), "{listed}");
    }
}

#[tokio::test]
async fn every_reader_ends_beside_an_archiver_that_is_faster() {
    const PRESENT: usize = 5;
    let mut it = Sample::empty().await;
    it.add(150).await;
    let entries = objects(&it.store, "log/").await;
    for reader in ["status", "restore", "verify", "prune", "standby"] {
        let memory = it.store.memory.fork();
        let mut arriving = Vec::new();
        // The first entry has no record.
        for path in entries[1 + PRESENT..].iter().rev() {
            let bytes = memory.get(path).await.unwrap().bytes().await.unwrap();
            arriving.push((path.clone(), bytes.into()));
            memory.delete(path).await.unwrap();
        }
        let arriving = Mutex::new(arriving);
        let store = Arc::new(Omitting { store: Arc::new(memory), omitted: Vec::new(), arriving });
        let archive = Archive::new(store.clone(), "a");
        match reader {
            "status" => drop(archive.status().await.unwrap()),
            "restore" => {
                let records = records_of(archive.restore()).await.unwrap();
                assert!(records.len() >= PRESENT && it.records.starts_with(&records));
            }
            "verify" => assert_eq!(archive.verify(|_, _| ()).await.unwrap().problem_count, 0),
            "prune" => _ = archive.prune_before(0, false, |_, _| ()).await.unwrap(),
            _ => {
                let replica = Log::builder("sim").disk(&SimDisk::new(2)).replica().unwrap();
                archive.standby(replica).catch_up().await.unwrap();
            }
        }
        assert!(!store.arriving.lock().unwrap().is_empty(), "{reader} outlasted the archiver");
    }
}

#[tokio::test]
async fn a_file_that_a_local_store_does_not_list_changes_no_result() {
    let mut it = Sample::new().await;
    it.store.archive().pack().await.unwrap();
    assert!(it.store.direct().prune_before(u64::MAX, true, |_, _| ()).await.unwrap().entries > 0);
    it.log.rotate().unwrap();
    it.add(6).await;
    it.free(it.records.len() as u64 - 2).await;
    let results = async |omitted: &Path| {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(LocalFileSystem::new_with_prefix(&dir).unwrap());
        let archive = copied(&it.store, store, std::slice::from_ref(omitted)).await;
        let verified = archive.verify(|_, _| ()).await.unwrap();
        archive.pack().await.unwrap();
        let pruned = archive.prune_before(u64::MAX, true, |_, _| ()).await.unwrap();
        assert!(pruned.entries > 0 && verified.problem_count == 0, "{omitted}");
        assert_eq!(records_of(archive.restore()).await.unwrap(), it.retained(), "{omitted}");
        let files = support::tree(dir.path()).into_iter();
        let names = files.map(|path| path.strip_prefix(&dir).unwrap().to_owned());
        (verified.entries, pruned, names.collect::<Vec<_>>())
    };
    let expected = results(&Path::default()).await;
    for omitted in objects(&it.store, "").await {
        assert_eq!(results(&omitted).await, expected, "{omitted}");
    }
}
