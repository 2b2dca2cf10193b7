//! The consumers of a log, as an archive entry or an export carries them.
//!
//! ```text
//! little-endian
//!  at bytes
//!   0    4  magic RWCT
//!   4    1  version of this format
//!   5    1  1 if the log refuses appends when it is full, otherwise 0
//!   6    2  n, the number of consumers, at most 2048
//!   8    8  the byte limit of such a log; 0 if it is unknown
//!  16       n consumers, sorted by name
//!        8  digest: first 8 bytes of BLAKE3 over all bytes before it
//!
//! consumer: | length of the name, 1 | name | slot of a cursor file, 488; zeros if unreadable |
//! ```

use std::collections::BTreeMap;
use std::fmt;

use super::cursor::{CURSOR_SLOT_BYTES, Cursor, is_consumer_name, is_signed, sign};
use super::u64_at;
use crate::error::CONSUMER_NAME_BYTES_MAX;

const MAGIC: [u8; 4] = *b"RWCT";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 16;
const DIGEST_BYTES: usize = 8;

/// The most consumers in a table. That is more than a replica and all its leaders can have.
pub(crate) const TABLE_CONSUMERS_MAX: usize = 2048;

/// The consumers of a log, with their positions and limits, for a copy of that log.
///
/// [`Consumers::table`](crate::Consumers::table) reads it. A copy takes it with
/// [`Rebuild::keep_consumers`](crate::Rebuild::keep_consumers) or
/// [`Replica::take_consumers`](crate::replication::Replica::take_consumers). Backups and salvages
/// do that themselves.
///
/// ```
/// use ringwal::replication::ConsumerTable;
/// use ringwal::{Log, Seq};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// drop(log.consumer("billing")?);
/// let bytes = log.consumers().table()?.to_bytes();
///
/// let mut copy = Log::builder(dir.path().join("copy")).rebuild(Seq::FIRST)?;
/// copy.keep_consumers(ConsumerTable::from_bytes(&bytes)?);
/// copy.finish()?;
/// assert_eq!(Log::builder(dir.path().join("copy")).consumers().list()?[0].name, "billing");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerTable {
    /// `None` for a cursor that cannot be read.
    pub(crate) cursors: BTreeMap<String, Option<Cursor>>,
    /// The byte limit of a log that refuses appends when it is full; 0 if that is unknown.
    pub(crate) spool_bytes: Option<u64>,
}

/// Why bytes are not a [`ConsumerTable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConsumerTableError {
    /// The bytes are damaged or incomplete.
    Damaged,
    /// A newer release wrote the table, in this version of the format.
    NewerVersion(u8),
}

impl fmt::Display for ConsumerTableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConsumerTableError::Damaged => f.write_str("the table of consumers is damaged"),
            ConsumerTableError::NewerVersion(version) => write!(
                f,
                "the table of consumers has version {version}, and this release reads version \
                 {VERSION}; upgrade it"
            ),
        }
    }
}

impl std::error::Error for ConsumerTableError {}

impl ConsumerTable {
    /// The largest result of [`to_bytes`](Self::to_bytes): about 1.1 MiB. A consumer takes about
    /// 500 bytes, most of which are zeros.
    pub const BYTES_MAX: usize = HEADER_BYTES
        + TABLE_CONSUMERS_MAX * (1 + CONSUMER_NAME_BYTES_MAX + CURSOR_SLOT_BYTES)
        + DIGEST_BYTES;

    /// The names of the consumers, sorted.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.cursors.keys().map(String::as_str)
    }

    /// Encodes the table, with a version and a checksum.
    pub fn to_bytes(&self) -> Vec<u8> {
        assert!(self.cursors.len() <= TABLE_CONSUMERS_MAX, "no larger table is read or decoded");
        let mut bytes = MAGIC.to_vec();
        bytes.extend([VERSION, u8::from(self.spool_bytes.is_some())]);
        bytes.extend((self.cursors.len() as u16).to_le_bytes());
        bytes.extend(self.spool_bytes.unwrap_or(0).to_le_bytes());
        for (name, cursor) in &self.cursors {
            bytes.push(name.len() as u8);
            bytes.extend(name.as_bytes());
            bytes.extend(cursor.map_or([0; CURSOR_SLOT_BYTES], |it| it.encode()));
        }
        let digest_at = bytes.len();
        bytes.resize(digest_at + DIGEST_BYTES, 0);
        sign(&mut bytes, digest_at);
        bytes
    }

    /// Decodes exactly the result of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// [`ConsumerTableError`].
    pub fn from_bytes(bytes: &[u8]) -> Result<ConsumerTable, ConsumerTableError> {
        let is_table = (HEADER_BYTES + DIGEST_BYTES..=Self::BYTES_MAX).contains(&bytes.len())
            && bytes.starts_with(&MAGIC)
            && is_signed(bytes, bytes.len() - DIGEST_BYTES);
        let table = match is_table.then(|| bytes[4]) {
            Some(VERSION) => decode(&bytes[..bytes.len() - DIGEST_BYTES]),
            Some(newer) if newer > VERSION => return Err(ConsumerTableError::NewerVersion(newer)),
            _ => None,
        };
        table.ok_or(ConsumerTableError::Damaged)
    }
}

fn decode(bytes: &[u8]) -> Option<ConsumerTable> {
    let (header, mut rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let count = usize::from(u16::from_le_bytes([header[6], header[7]]));
    let mut cursors = BTreeMap::new();
    while let Some((&len, after)) = rest.split_first() {
        let (name, after) = after.split_at_checked(usize::from(len))?;
        let (slot, after) = after.split_at_checked(CURSOR_SLOT_BYTES)?;
        // The name becomes part of a file's name.
        let name = str::from_utf8(name).ok().filter(|name| is_consumer_name(name))?;
        cursors.insert(name.to_owned(), Cursor::decode(slot).ok());
        rest = after;
    }
    let spool_bytes = (header[5] != 0).then(|| u64_at(header, 8));
    let is_whole = cursors.len() == count && count <= TABLE_CONSUMERS_MAX;
    is_whole.then_some(ConsumerTable { cursors, spool_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{CopyState, EpochLink, KnownCuts, Owner, Trail};

    fn golden() -> (Vec<u8>, ConsumerTable) {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format/golden_cursors/v1.table");
        let billing = Cursor {
            seq: 42,
            time_nanos: 1_700_000_000_000_000_000,
            crc: 0x1122_3344,
            cuts: KnownCuts::First(1),
            committed_nanos: 1_700_000_000_000_000_001,
            lag_bytes_max: 123_456,
            idle_nanos_max: u64::MAX,
            owner: Owner::Application { placed_after: Some(crate::Seq::new(40)) },
            trail: Trail::of(&[EpochLink { id: 5, after: 40 }]),
            ..Cursor::default()
        };
        let owner = Owner::Archiver { copy: CopyState::default(), archive: None };
        let archive = Cursor { owner, ..billing };
        let cursors = [("archive", Some(archive)), ("billing", Some(billing)), ("damaged", None)]
            .map(|(name, cursor)| (name.to_owned(), cursor.map(|it| it.for_copy())));
        let table = ConsumerTable { cursors: cursors.into(), spool_bytes: Some(1 << 20) };
        (std::fs::read(path).unwrap(), table)
    }

    /// The golden file with a change, and a digest that fits.
    fn edited(change: impl FnOnce(&mut [u8])) -> Result<ConsumerTable, ConsumerTableError> {
        let (mut bytes, _) = golden();
        change(&mut bytes);
        let digest_at = bytes.len() - DIGEST_BYTES;
        sign(&mut bytes, digest_at);
        ConsumerTable::from_bytes(&bytes)
    }

    #[test]
    fn the_golden_table_is_read_and_equals_what_this_version_writes() {
        let (bytes, table) = golden();
        assert_eq!(table.to_bytes(), bytes);
        assert_eq!(ConsumerTable::from_bytes(&bytes), Ok(table));
    }

    #[test]
    fn a_damaged_or_shortened_table_is_refused() {
        let (bytes, _) = golden();
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x42;
            for bytes in [&damaged[..], &bytes[..at]] {
                assert_eq!(ConsumerTable::from_bytes(bytes), Err(ConsumerTableError::Damaged));
            }
        }
    }

    #[test]
    fn a_newer_version_a_wrong_count_and_a_path_for_a_name_are_refused() {
        assert_eq!(edited(|bytes| bytes[4] = 2), Err(ConsumerTableError::NewerVersion(2)));
        assert_eq!(edited(|bytes| bytes[6] = 2), Err(ConsumerTableError::Damaged));
        let name = HEADER_BYTES + 1;
        let with_path = edited(|bytes| bytes[name..name + 3].copy_from_slice(b"../"));
        assert_eq!(with_path, Err(ConsumerTableError::Damaged));
    }
}
