//! The store of a `file://` archive, whose new files get the rights of the archive, and not those
//! of whoever writes them.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use ringwal::cli_support::private::ArchiveDir;
use ringwal_archive::object_store::local::LocalFileSystem;
use ringwal_archive::object_store::path::Path;
use ringwal_archive::object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

#[derive(Debug)]
pub(super) struct Directory {
    files: LocalFileSystem,
    rights: Arc<ArchiveDir>,
}

impl Directory {
    pub(super) fn new(files: LocalFileSystem, rights: ArchiveDir) -> Directory {
        Directory { files, rights: Arc::new(rights) }
    }

    /// Runs `step` for the object `path`, on a thread that may block.
    async fn run(
        &self,
        path: &Path,
        step: fn(&ArchiveDir, &std::path::Path) -> io::Result<()>,
    ) -> Result<()> {
        let rights = Arc::clone(&self.rights);
        let path: PathBuf = path.parts().map(|part| part.as_ref().to_owned()).collect();
        let done = tokio::task::spawn_blocking(move || step(&rights, &path)).await?;
        done.map_err(|error| Error::Generic { store: "LocalFileSystem", source: error.into() })
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

#[async_trait::async_trait]
impl ObjectStore for Directory {
    async fn put_opts(&self, path: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.run(path, ArchiveDir::prepare).await?;
        let put = self.files.put_opts(path, bytes, how).await;
        // An attempt that has failed or was killed may have created the object.
        if matches!(put, Ok(_) | Err(Error::AlreadyExists { .. })) {
            self.run(path, ArchiveDir::complete).await?;
        }
        put
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(Error::NotSupported { source: "an archive has no multipart uploads".into() })
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.files.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.files.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.files.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.files.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.files.list_with_delimiter(prefix).await
    }

    /// The copy is a hard link, so it has its rights already.
    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.run(to, ArchiveDir::prepare).await?;
        self.files.copy_opts(from, to, options).await
    }
}
