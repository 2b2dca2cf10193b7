//! Losses: saves the bytes that tolerated damage removes from a log, in files that are reported
//! until the user acknowledges them.
//!
//! ```text
//! lost-{first record}-{last record}-{count}.bin    the bytes cut off, not yet acknowledged
//! lost-{first record}-{last record}-{count}.seen   acknowledged; it may be removed
//! ```
//!
//! 1. The file is durable before anything is cut, so a crash in between loses nothing. The next
//!    recovery finds both the file and the damage, and does not save the bytes twice.
//! 2. The name alone identifies the lost records, because a shortened segment leaves no bytes.
//! 3. The name never parses as a segment name.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::name::{LostName, lost_temp_name};
use crate::seq::Seq;
use crate::shard::ShardId;

/// The size of one copy step.
const CHUNK_BYTES: u64 = 1 << 20;
/// Maximum number of loss files for the same record range.
const COUNT_MAX: u32 = 1000;

/// Acknowledged records that [`RecoveryPolicy::TolerateTail`](crate::RecoveryPolicy) removed, and
/// the file that holds their bytes. Every open reports the loss until
/// [`Log::acknowledge_loss`](crate::Log::acknowledge_loss) is called.
///
/// ```
/// use ringwal::{Log, RecoveryPolicy};
///
/// let dir = tempfile::tempdir()?;
/// let path = dir.path().join("log");
/// let log = Log::open(&path)?;
/// log.append("one")?;
/// let two = log.submit("two")?.record_ref();
/// log.close()?;
/// let segment = path.join("wal-00000000000000000001.seg");
/// let bytes = std::fs::read(&segment)?;
/// std::fs::write(&segment, &bytes[..two.offset() as usize])?; // the last batch is cut short
///
/// let tolerant = || Log::builder(&path).recovery(RecoveryPolicy::TolerateTail).open();
/// drop(tolerant()?);
/// let log = tolerant()?; // it is reported again
/// let loss = &log.recovery().losses[0];
/// assert_eq!((loss.first_seq.get(), loss.last_seq.get()), (2, 2));
/// assert!(loss.path.exists());
/// assert_eq!(log.acknowledge_loss()?, 1);
/// drop(log);
/// assert!(tolerant()?.recovery().losses.is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss {
    /// The file with the removed bytes, starting at the first damaged one. It may be empty.
    pub path: PathBuf,
    /// The first lost record.
    pub first_seq: Seq,
    /// The last record known to be lost.
    pub last_seq: Seq,
}

impl Loss {
    /// The number of lost records.
    pub fn records(&self) -> u64 {
        self.last_seq.get().saturating_add(1).saturating_sub(self.first_seq.get())
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Loss { path, first_seq, last_seq } = self;
        write!(f, "records {first_seq} to {last_seq}; the bytes cut off are in {}", path.display())
    }
}

/// The bytes to save before they are cut off.
#[derive(Debug)]
pub(crate) struct Keep {
    /// The file, and the range of the bytes in it; `None` if there are no bytes.
    pub(crate) bytes: Option<(String, Range<u64>)>,
    pub(crate) first_seq: u64,
    pub(crate) last_seq: u64,
}

/// The unacknowledged losses of a shard, from the file names in its directory.
pub(crate) fn losses_among(dir: &Path, shard: ShardId, names: &[String]) -> Vec<Loss> {
    let lost = names.iter().filter_map(|name| LostName::parse(shard, name));
    let mut lost: Vec<_> = lost.filter(|lost| !lost.seen).collect();
    lost.sort_unstable();
    lost.into_iter().map(|lost| loss(dir, shard, lost)).collect()
}

fn loss(dir: &Path, shard: ShardId, lost: LostName) -> Loss {
    let first_seq = Seq::new(lost.first_seq);
    let last_seq = Seq::new(lost.last_seq);
    Loss { path: dir.join(lost.name(shard)), first_seq, last_seq }
}

/// Durably saves the bytes that are about to be cut off, unless a recovery did so before a crash.
pub(crate) fn keep(storage: &dyn Storage, shard: ShardId, keep: &Keep) -> Result<Loss> {
    assert!(keep.first_seq <= keep.last_seq, "a loss has at least one record");
    let names = storage.list()?;
    let first_seq = keep.first_seq;
    let last_seq = keep.last_seq;
    for count in 0..COUNT_MAX {
        let lost = LostName { first_seq, last_seq, count, seen: false };
        let seen = LostName { seen: true, ..lost };
        let is_taken = names.contains(&lost.name(shard));
        if is_taken && is_kept_in(storage, &lost.name(shard), keep)? {
            // The crash may have come before the name was durable.
            storage.sync_dir()?;
            return Ok(loss(storage.dir(), shard, lost));
        }
        if !is_taken && !names.contains(&seen.name(shard)) {
            create(storage, shard, &lost.name(shard), keep.bytes.as_ref())?;
            return Ok(loss(storage.dir(), shard, lost));
        }
    }
    let reason = format!("there are {COUNT_MAX} lost-* files for these records; move them away");
    Err(Error::io("save the lost bytes", storage.dir(), io::Error::other(reason)))
}

/// Durably copies a range of a file to the new file `name`.
pub(super) fn create(
    storage: &dyn Storage,
    shard: ShardId,
    name: &str,
    source: Option<&(String, Range<u64>)>,
) -> Result<()> {
    let temp = lost_temp_name(shard);
    let bytes = source.map_or(0, |(_, range)| range.end - range.start);
    let created = (|| {
        let file = storage.open(&temp, Access::Create)?;
        for_each_chunk(storage, source, |chunk, at| {
            // Skip all-zero chunks, so that they use no disk space.
            if chunk.iter().any(|&byte| byte != 0) { file.write_at(chunk, at) } else { Ok(()) }
        })?;
        // The last record may end in zeros.
        file.set_bytes(bytes)?;
        file.sync()?;
        storage.rename(&temp, name)?;
        storage.sync_dir()
    })();
    created.map_err(|error| {
        // Best effort: the next recovery removes what is left.
        let _removed = storage.remove(&temp);
        error.or_no_space(storage.dir().join(name), bytes)
    })
}

/// Whether the file already holds the bytes to save.
fn is_kept_in(storage: &dyn Storage, name: &str, keep: &Keep) -> Result<bool> {
    let file = storage.open(name, Access::Read)?;
    let mut same = true;
    let mut buf = Vec::new();
    for_each_chunk(storage, keep.bytes.as_ref(), |chunk, at| {
        buf.clear();
        buf.resize(chunk.len(), 0);
        let len = file.read_at(&mut buf, at)?;
        // A trailing hole was never written, and stands for zeros.
        buf[len..].fill(0);
        same &= buf == chunk;
        Ok(())
    })?;
    Ok(same)
}

/// Passes the bytes to save to `on_chunk`, with their offset in the new file. Skips holes.
fn for_each_chunk(
    storage: &dyn Storage,
    source: Option<&(String, Range<u64>)>,
    mut on_chunk: impl FnMut(&[u8], u64) -> Result<()>,
) -> Result<()> {
    let Some((name, Range { start: from, end: to })) = source else { return Ok(()) };
    let source: Box<dyn StorageFile> = storage.open(name, Access::Read)?;
    let mut buf = vec![0; (to - from).min(CHUNK_BYTES) as usize];
    let mut at = *from;
    while at < *to {
        // Skip holes: a sparse file may have any length.
        let data = source.next_data(at)?.unwrap_or(*to).clamp(at, *to);
        if data > at {
            at = data;
            continue;
        }
        let len = (to - at).min(CHUNK_BYTES) as usize;
        let len = source.read_at(&mut buf[..len], at)?;
        if len == 0 {
            break;
        }
        on_chunk(&buf[..len], at - from)?;
        at += len as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    // Other systems would read the holes.
    #[cfg(target_os = "linux")]
    #[test]
    fn four_gigabytes_are_kept_also_where_memory_has_no_more_addresses() {
        use super::*;
        use crate::io::StdStorage;

        let dir = tempfile::tempdir().unwrap();
        let storage = StdStorage::new(dir.path());
        let (at, bytes) = (3 << 30, 4 << 30);
        let damaged = storage.open("damaged", Access::Create).unwrap();
        damaged.set_bytes(bytes).unwrap();
        damaged.write_at(b"here", at).unwrap();
        let keep =
            Keep { bytes: Some(("damaged".to_owned(), 0..bytes)), first_seq: 1, last_seq: 2 };
        let loss = super::keep(&storage, ShardId::default(), &keep).unwrap();
        let kept = storage.open(loss.path.file_name().unwrap().to_str().unwrap(), Access::Read);
        let mut found = [0; 4];
        kept.unwrap().read_at(&mut found, at).unwrap();
        assert_eq!(&found, b"here");
    }
}
