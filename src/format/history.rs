//! [`History`]: the epochs of a log, and their encoding. `compare` holds the decision table.
//!
//! ```text
//! header, little-endian                  epoch
//!  at bytes                               at bytes
//!   0    4  magic RWHI                     0    8  id; never 0
//!   4    1  version                        8    8  the last record that it inherits
//!   5    1  m, 0 to 32                    16    8  the log's last record before the event
//!   6    2  n, 1 to 256                   24    8  no record before the event is newer than this
//!   8   16  origin                        32    8  time of the event
//!  24  41n  epochs, oldest first          40    1  reason, counted from 1
//!           log time with m periods (`log_time`); nothing if m is 0
//!       16  first bytes of BLAKE3 over all that precedes them
//! ```
//!
//! 1. Every record belongs to the newest epoch that inherits only earlier records.
//! 2. An id is random and is used once. Two histories that share an epoch therefore agree on all
//!    that it inherits.
//! 3. A cut adds an epoch and removes none. Only the oldest are dropped, when there are too many.
//!
//! A counter could not replace the random id: it would come back with a restored backup, and then
//! name two different runs of records.

mod compare;
pub(crate) mod lineage;
mod log_time;

pub use compare::Comparison;
use log_time::PERIODS_MAX;
pub(crate) use log_time::{LogTime, TOLERANCE_NANOS, elapsed};

use super::{DIGEST_SIZE, array_at, u16_at, u64_at};
use crate::seq::Seq;

const MAGIC: [u8; 4] = *b"RWHI";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 24;
const EPOCH_BYTES: usize = 41;
const EPOCHS_MAX: usize = 256;

/// Why an [`Epoch`] began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EpochReason {
    /// The log was opened for writing, or was made by a salvage or an import that changed it.
    Open,
    /// [`truncate_after`](crate::Log::truncate_after) removed records. This is the only reason
    /// for which a copy removes them too.
    Cut,
    /// The log was opened for writing, and recovery tolerated the loss of records.
    Damage,
    /// The log was made as a backup of another.
    Backup,
    /// The log was restored from an archive, or made by a salvage or an import that did not change
    /// it.
    Restore,
    /// A replica became the log.
    Promote,
}

/// The reasons in their stored order, with their names.
const REASONS: [(EpochReason, &str); 6] = [
    (EpochReason::Open, "open"),
    (EpochReason::Cut, "cut"),
    (EpochReason::Damage, "damage"),
    (EpochReason::Backup, "backup"),
    (EpochReason::Restore, "restore"),
    (EpochReason::Promote, "promote"),
];

impl EpochReason {
    /// The reason as one word, in lower case.
    pub fn name(self) -> &'static str {
        REASONS[self as usize].1
    }
}

/// One writer's run of records; see [`History`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Epoch {
    /// A random number that no other epoch has.
    pub id: u64,
    /// Why the epoch began.
    pub reason: EpochReason,
    /// The last record that the epoch inherits. Its own records follow.
    pub after: Seq,
    /// The log's last record before the epoch began. Only a cut makes it differ from `after`.
    pub previous_end: Seq,
    /// When the epoch began, in nanoseconds since 1970.
    pub time_nanos: u64,
    /// No batch of the previous epoch has a later time.
    pub(crate) previous_end_nanos: u64,
}

/// What a comparison needs to know about an epoch of the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EpochLink {
    pub(crate) id: u64,
    pub(crate) after: u64,
}

/// The newest 256 [epochs](Epoch) of a log: when it was opened, cut, restored or promoted. See the
/// [manual](crate::manual::replication#history). The default value is empty, and means that none
/// is known.
///
/// - The file `history` has 32 KiB. If it is missing, damaged or cannot be written, the log still
///   opens, and begins a new history when it can. A promotion, however, fails if it cannot write
///   the file. An unrecognizable file of that name is renamed to `history.replaced`.
/// - A writer that lacks the permission to read or write it fails, and leaves it as it is.
/// - If the disk keeps failing to read it, a writer removes the file and sets
///   [`Recovery::history_lost`](crate::Recovery::history_lost). A repair and a salvage do without
///   it. Anything else that needs it, such as a backup or a consumer, fails with
///   [`Error::Io`](crate::Error::Io) until the log is reopened or you remove the file.
/// - A salvaged or imported log begins a new history, whose first epoch inherits its records. But
///   one that has the old records with their numbers keeps the epochs, under a new origin.
/// - A [`Position`](crate::Position) alone has no epochs. [`tail_after`](crate::Log::tail_after)
///   finds the last common record after a cut, but not after a restore.
/// - A comparison is wrong between a [salvaged](crate::manual::recovery#after-a-salvage) log and a
///   copy of the old one. Followers and archivers refuse that by the log's id.
/// - A virtual machine that is cloned with its memory has the same epoch as its original, so only
///   their last records distinguish the two.
///
/// ```
/// use ringwal::replication::{Comparison, EpochReason};
/// use ringwal::{Log, Seq};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// let (kept, removed) = (log.append("one")?, log.append("two")?);
/// let before = log.consumers().history()?;
/// log.truncate_after(kept)?;
///
/// let now = log.consumers().history()?;
/// assert_eq!(now.epochs()[1].reason, EpochReason::Cut);
/// assert_eq!(now.compare(kept, &before, removed, None), Comparison::Cut(kept));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    origin: [u8; 16],
    epochs: Vec<Epoch>,
    pub(crate) time: LogTime,
}

impl History {
    /// A bound on the encoded size.
    pub(crate) const BYTES_MAX: usize = signed_bytes(EPOCHS_MAX, PERIODS_MAX) + DIGEST_SIZE;

    /// The epochs, in the order in which they began.
    pub fn epochs(&self) -> &[Epoch] {
        &self.epochs
    }

    /// The id of the log in which the history began. A log that is restored from an archive has a
    /// new id unless it was salvaged, and keeps its origin.
    pub fn origin(&self) -> Option<[u8; 16]> {
        (!self.epochs.is_empty()).then_some(self.origin)
    }

    /// The id of the newest epoch, which identifies the whole history; 0 if it is empty.
    pub(crate) fn id(&self) -> u64 {
        self.epochs.last().map_or(0, |epoch| epoch.id)
    }

    /// Changes with each new epoch, and with each step of the wall clock that the writer records.
    pub(crate) fn revision(&self) -> (u64, u64) {
        (self.id(), self.time.newest_start_nanos())
    }

    pub(crate) fn links(&self) -> Vec<EpochLink> {
        self.epochs.iter().map(|it| EpochLink { id: it.id, after: it.after.get() }).collect()
    }

    pub(crate) fn has_epoch(&self, id: u64) -> bool {
        self.epochs.iter().any(|epoch| epoch.id == id)
    }

    pub(crate) fn shares_epoch(&self, links: &[EpochLink]) -> bool {
        links.iter().any(|link| self.has_epoch(link.id))
    }

    /// These epochs as the history of another log.
    pub(crate) fn with_origin(self, origin: [u8; 16]) -> History {
        History { origin, ..self }
    }

    /// Adds an epoch. An empty history takes `log_id` as its origin.
    pub(crate) fn begin(&mut self, epoch: Epoch, log_id: [u8; 16]) {
        self.origin = self.origin().unwrap_or(log_id);
        // An open that wrote nothing says nothing that the next one does not, so a service in a
        // crash loop cannot push the other epochs out. The first epoch stays, because it may be the
        // only one that a copy knows.
        let is_open = |it: &Epoch| it.reason == EpochReason::Open && it.after == epoch.after;
        let is_replaced = self.epochs.len() > 1 && is_open(&epoch);
        self.epochs.pop_if(|last| is_replaced && is_open(last));
        if self.epochs.len() == EPOCHS_MAX {
            self.epochs.remove(0);
        }
        self.epochs.push(epoch);
        self.time.end_at(epoch.after);
    }

    /// Drops the promotions that own no record up to `seq`, and the epochs that followed them.
    pub(crate) fn forget_promotions_from(&mut self, seq: Seq) {
        let newest = self.epochs.iter().enumerate().rev().take_while(|(_, it)| it.after >= seq);
        let oldest = newest.filter(|(_, it)| it.reason == EpochReason::Promote).last();
        self.epochs.truncate(oldest.map_or(usize::MAX, |(at, _)| at));
    }

    /// Encodes the history, with a version and a checksum, in at most 16 KiB. The encoding is
    /// stable. An empty history has no bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Some(origin) = self.origin() else { return Vec::new() };
        let count = (self.epochs.len() as u16).to_le_bytes();
        let periods = self.time.period_count() as u8;
        let mut bytes = [&MAGIC[..], &[VERSION, periods], &count, &origin].concat();
        for it in &self.epochs {
            let after = it.after.get();
            let end = it.previous_end.get();
            let words = [it.id, after, end, it.previous_end_nanos, it.time_nanos];
            bytes.extend(words.into_iter().flat_map(u64::to_le_bytes));
            bytes.push(it.reason as u8 + 1);
        }
        self.time.encode(&mut bytes);
        bytes.extend(digest(&bytes));
        bytes
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes); `None` if the bytes are not valid.
    pub fn from_bytes(bytes: &[u8]) -> Option<History> {
        if bytes.is_empty() {
            return Some(History::default());
        }
        History::decode(bytes).filter(|history| history.encoded_bytes() == bytes.len())
    }

    fn encoded_bytes(&self) -> usize {
        signed_bytes(self.epochs.len(), self.time.period_count()) + DIGEST_SIZE
    }

    /// Whether `bytes` begin like a history, of any version.
    pub(crate) fn has_magic(bytes: &[u8]) -> bool {
        bytes.starts_with(&MAGIC)
    }

    /// Decodes the history with which `bytes` begin.
    pub(crate) fn decode(bytes: &[u8]) -> Option<History> {
        let header = bytes.first_chunk::<HEADER_BYTES>()?;
        let count = usize::from(u16_at(header, 6));
        let periods = usize::from(header[5]);
        let is_ours = History::has_magic(header) && header[4] == VERSION && periods <= PERIODS_MAX;
        let (signed, rest) = bytes.split_at_checked(signed_bytes(count, periods))?;
        if !is_ours || !(1..=EPOCHS_MAX).contains(&count) || !rest.starts_with(&digest(signed)) {
            return None;
        }
        let (epochs, time) = signed[HEADER_BYTES..].split_at(count * EPOCH_BYTES);
        let epochs = epochs.as_chunks().0.iter().map(decode_epoch).collect::<Option<_>>()?;
        Some(History { origin: array_at(header, 8), epochs, time: LogTime::decode(time) })
    }
}

const fn signed_bytes(epochs: usize, periods: usize) -> usize {
    HEADER_BYTES + epochs * EPOCH_BYTES + LogTime::encoded_bytes(periods)
}

fn decode_epoch(bytes: &[u8; EPOCH_BYTES]) -> Option<Epoch> {
    let epoch = Epoch {
        id: u64_at(bytes, 0),
        after: Seq::new(u64_at(bytes, 8)),
        previous_end: Seq::new(u64_at(bytes, 16)),
        previous_end_nanos: u64_at(bytes, 24),
        time_nanos: u64_at(bytes, 32),
        reason: REASONS.get(usize::from(bytes[40]).checked_sub(1)?)?.0,
    };
    (epoch.id != 0 && epoch.after <= epoch.previous_end).then_some(epoch)
}

fn digest(bytes: &[u8]) -> [u8; DIGEST_SIZE] {
    array_at(blake3::hash(bytes).as_bytes(), 0)
}

#[cfg(test)]
mod tests;
