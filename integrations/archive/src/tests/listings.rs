//! Stores whose listings leave out an object, as a local one does if `stat` fails.

use std::fmt;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, future};
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::faulty::Faulty;
use super::sample::{PACK_ENTRIES, Sample, objects, records_of};
use crate::Archive;

#[derive(Debug)]
struct Omitting {
    store: Arc<dyn ObjectStore>,
    omitted: Path,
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
        self.store.list(prefix).try_filter(move |it| future::ready(it.location != omitted)).boxed()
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
async fn copied(original: &Faulty, store: Arc<dyn ObjectStore>, omitted: &Path) -> Archive {
    for path in objects(original, "").await {
        let bytes = original.memory.get(&path).await.unwrap().bytes().await.unwrap();
        store.put(&path, bytes.into()).await.unwrap();
    }
    let mut archive = Archive::new(Arc::new(Omitting { store, omitted: omitted.clone() }), "a");
    archive.pack_entries = PACK_ENTRIES;
    archive
}

#[tokio::test]
async fn an_object_that_any_store_does_not_list_shortens_no_restore() {
    let it = Sample::new().await;
    it.store.archive().pack().await.unwrap();
    for omitted in objects(&it.store, "").await {
        let archive = copied(&it.store, Arc::new(InMemory::new()), &omitted).await;
        assert_eq!(records_of(archive.restore()).await.unwrap(), it.retained(), "{omitted}");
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
        let archive = copied(&it.store, store, omitted).await;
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
