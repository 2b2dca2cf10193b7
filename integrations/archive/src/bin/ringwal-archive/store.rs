//! Turns the command's arguments into an archive and a log.

mod directory;

use std::error::Error as _;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringwal::cli_support::left_out::require_one_shard;
use ringwal::cli_support::private::{ArchiveDir, ModeBefore, close_for_copy_of};
use ringwal::replication::ShardId;
use ringwal::{Consumers, Log};
use ringwal_archive::Archive;
use ringwal_archive::object_store::local::LocalFileSystem;
use ringwal_archive::object_store::path::Path as Prefix;
use ringwal_archive::object_store::{self, ObjectStore};
use url::Url;

use crate::cli::Args;
use crate::credentials::{self, Cloud, Settings};
use crate::exit::Failure;
use crate::output;
use crate::store::directory::Directory;

/// S3 allows keys of 1,024 bytes, and the names of entries need some of them.
const PREFIX_BYTES_MAX: usize = 900;

/// Where an archive is.
#[derive(Debug, PartialEq)]
pub(crate) enum Location {
    Directory(PathBuf),
    Bucket { cloud: Cloud, bucket: String, prefix: Prefix },
}

impl Location {
    /// Errors never quote the URL, which may contain a password.
    pub(crate) fn parse(text: &str) -> Result<Location, Failure> {
        if credentials::may_hold_a_secret(text) {
            return Err(Failure::request(
                "the URL must not have a user, a password or a query; pass credentials in \
                 environment variables, and write @, ? and # in a name as %40, %3F and %23",
            ));
        }
        let invalid = || {
            Failure::request(
                "the URL must be file:///ABSOLUTE/DIRECTORY, s3://BUCKET/PREFIX, \
                 gs://BUCKET/PREFIX or az://CONTAINER/PREFIX",
            )
        };
        let url = Url::parse(text).map_err(|_| invalid())?;
        let cloud = match url.scheme() {
            // The parser would turn `file:dir` into `/dir`.
            "file" if text.starts_with("file:///") => {
                return url.to_file_path().map(Location::Directory).map_err(|()| invalid());
            }
            "s3" => Cloud::S3,
            "gs" => Cloud::Gcs,
            "az" => Cloud::Azure,
            _ => return Err(invalid()),
        };
        let is_name = |name: &&str| {
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        let bucket = url.host_str().filter(is_name).filter(|_| url.port().is_none());
        let bucket = bucket.ok_or_else(invalid)?.to_owned();
        match Prefix::from_url_path(url.path()) {
            Ok(prefix) if prefix.as_ref().len() <= PREFIX_BYTES_MAX => {
                Ok(Location::Bucket { cloud, bucket, prefix })
            }
            _ => Err(Failure::request(format!(
                "the URL's prefix must have at most {PREFIX_BYTES_MAX} bytes, no empty segment and \
                 no control character"
            ))),
        }
    }

    /// Creates a missing directory, readable only by its owner, and returns it. A missing parent
    /// is an error, because it may be a disk that is not mounted.
    pub(crate) fn create(&self) -> Result<Option<&Path>, Failure> {
        let Location::Directory(dir) = self else { return Ok(None) };
        #[cfg(unix)]
        let created =
            std::os::unix::fs::DirBuilderExt::mode(&mut fs::DirBuilder::new(), 0o700).create(dir);
        #[cfg(unix)]
        let created = {
            // Whatever made an existing directory may not have synced its name, but the parent of
            // such a directory need not be readable.
            let synced = fs::File::open(dir.join("..")).and_then(|parent| parent.sync_all());
            created.and(synced)
        };
        #[cfg(not(unix))]
        let created = fs::create_dir(dir);
        match created {
            Ok(()) => Ok(Some(dir)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(None),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Failure::request(format!(
                "the parent of {} does not exist; mount or create it",
                dir.display()
            ))),
            Err(error) => Err(Failure::of_path("create", dir, &error)),
        }
    }

    /// Closes a directory to other users before it gets the first records of `log`, if that is
    /// private. One that has an archive keeps its mode, and one with other files is refused.
    pub(crate) async fn keep_private(&self, archive: &Archive, log: &Path) -> Result<(), Failure> {
        let Location::Directory(dir) = self else { return Ok(()) };
        if !archive.is_empty().await? {
            return Ok(());
        }
        let before = ModeBefore::of(dir);
        close_for_copy_of(log, dir)?;
        if let Some(note) = before.note() {
            output::say(&note);
        }
        Ok(())
    }

    pub(crate) fn open(&self, args: &Args) -> Result<Archive, Failure> {
        self.open_for(args, None)
    }

    /// Opens the archive, which is to get the records of `log`, if that is given.
    pub(crate) fn open_for(&self, args: &Args, log: Option<&Path>) -> Result<Archive, Failure> {
        let archive = match self {
            Location::Directory(dir) => {
                fs::read_dir(dir).map_err(|it| Failure::of_path("open the archive", dir, &it))?;
                let store = LocalFileSystem::new_with_prefix(dir).map_err(unusable)?;
                let store = store.with_fsync(true).with_automatic_cleanup(true);
                let store = Directory::new(store, ArchiveDir::new(dir, log));
                Archive::new(Arc::new(store), Prefix::default())
            }
            Location::Bucket { cloud, bucket, prefix } => {
                let connect = connector(*cloud)?;
                let environment = credentials::environment();
                let settings =
                    credentials::settings(*cloud, bucket, &environment, args.credentials);
                let store = connect(bucket, settings.map_err(Failure::request)?);
                Archive::new(store.map_err(unusable)?, prefix.clone())
            }
        };
        Ok(archive.retry_for(args.retry_for()).on_notice(output::say))
    }
}

/// Reports a client that cannot be built. Only the innermost error may name the cause.
fn unusable(error: object_store::Error) -> Failure {
    let sources = std::iter::successors(error.source(), |it| (*it).source());
    let cause = sources.last().map(ToString::to_string).unwrap_or_default();
    let mut message = format!("cannot use the store: {error}");
    if !message.contains(&cause) {
        message = format!("{message}: {cause}");
    }
    if cause.contains("certificates") {
        message += "; install root certificates, or set SSL_CERT_FILE to a file of them";
    }
    Failure::request(message)
}

/// Opens an archive without creating anything.
pub(crate) fn open(url: &str, args: &Args) -> Result<Archive, Failure> {
    Location::parse(url)?.open(args)
}

type Connect = fn(&str, Settings) -> object_store::Result<Arc<dyn ObjectStore>>;

/// A [`Connect`] for one of `object_store`'s builders, which share no trait. The archive times and
/// repeats requests itself, so the client has no timeout and gives up early.
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
macro_rules! connect {
    ($builder:ty, $with_bucket:ident) => {
        |bucket, settings| {
            // This fails only if a provider is installed already.
            #[allow(deprecated, reason = "ring has no post-quantum key exchange")]
            let _ = rustls::crypto::ring::default_provider().install_default();
            let retry = object_store::RetryConfig {
                max_retries: 2,
                retry_timeout: std::time::Duration::from_secs(10),
                ..Default::default()
            };
            let options = object_store::ClientOptions::new().with_timeout_disabled();
            let mut builder = <$builder>::new().with_client_options(options).with_retry(retry);
            for (key, value) in settings {
                builder = builder.with_config(key.parse()?, value);
            }
            Ok(Arc::new(builder.$with_bucket(bucket).build()?))
        }
    };
}

fn connector(cloud: Cloud) -> Result<Connect, Failure> {
    let connectors: &[(Cloud, Connect)] = &[
        #[cfg(feature = "s3")]
        (Cloud::S3, connect!(object_store::aws::AmazonS3Builder, with_bucket_name)),
        #[cfg(feature = "gcs")]
        (Cloud::Gcs, connect!(object_store::gcp::GoogleCloudStorageBuilder, with_bucket_name)),
        #[cfg(feature = "azure")]
        (Cloud::Azure, connect!(object_store::azure::MicrosoftAzureBuilder, with_container_name)),
    ];
    connectors.iter().find(|it| it.0 == cloud).map(|it| it.1).ok_or_else(|| {
        let feature = format!("{cloud:?}").to_lowercase();
        Failure::request(format!("this build lacks that store; build with --features {feature}"))
    })
}

/// `dir`, or `dir/wal` for an event log.
pub(crate) fn log_dir(dir: &Path) -> Result<PathBuf, Failure> {
    let entries = fs::read_dir(dir).and_then(|entries| entries.collect::<Result<Vec<_>, _>>());
    let entries = entries.map_err(|it| Failure::of_path("open the log", dir, &it))?;
    let is_log = entries.iter().any(|it| it.path().extension().is_some_and(|end| end == "seg"));
    let inner = dir.join("wal");
    Ok(if !is_log && ringwal::cli_support::is_directory(&inner)? {
        inner
    } else {
        dir.to_path_buf()
    })
}

/// The consumers of the log in [`log_dir`]. Fails if there is no log.
pub(crate) fn consumers(dir: &Path, shard: ShardId) -> Result<Consumers, Failure> {
    let consumers = Log::builder(log_dir(dir)?).shard(shard).consumers();
    consumers.list()?;
    Ok(consumers)
}

/// Refuses a command without `--shard` if `dir` has several shards.
pub(crate) fn require_shard(dir: &Path, shard: Option<u16>) -> Result<(), Failure> {
    if shard.is_none() {
        require_one_shard(&log_dir(dir)?).map_err(Failure::request)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_bucket_and_a_prefix() {
        let (bucket, prefix) = ("my.bucket".to_owned(), Prefix::from("a/b c"));
        let expected = Location::Bucket { cloud: Cloud::S3, bucket, prefix };
        assert_eq!(Location::parse("s3://my.bucket/a/b%20c/").unwrap(), expected);
    }

    #[test]
    fn a_bad_url_is_refused_without_being_quoted() {
        let long = format!("s3://hunter2/{}", "a".repeat(PREFIX_BYTES_MAX + 1));
        for url in [
            "s3://key:hunter2@bucket/a",
            "s3://key:12/hunter2@bucket",
            "az://container/a?sig=hunter2",
            "s3://hunter2:9000/a",
            "s3:///hunter2",
            "s3://bucket/hunter2//a",
            "https://hunter2/a",
            "file://hunter2/a",
            "file:hunter2",
            "/hunter2",
            &long,
        ] {
            let failure = Location::parse(url).unwrap_err();
            assert!(failure.code == 2 && !failure.message.contains("hunter2"), "{url}");
        }
    }
}
