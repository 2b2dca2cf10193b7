//! [`Retention`]: the limits on the size and the age of a log.

use std::time::Duration;

use crate::error::{Error, Result};
use crate::kind::Kind;

/// The byte limit holds this many segments besides the spares.
const SEGMENTS_PER_LIMIT: u64 = 15;

/// Limits on the size and the age of a log, for [`Builder::retention`](crate::Builder::retention).
/// See the [manual](crate::manual::retention).
///
/// A background thread frees the oldest segments that exceed either limit. It keeps the records
/// that a [`Consumer`](crate::Consumer) needs. It also keeps those after the last checkpoint, so
/// **a log without checkpoints needs [`beyond_checkpoint`](Self::beyond_checkpoint)**.
///
/// ```
/// use std::time::Duration;
/// use ringwal::{Log, Retention, Seq};
///
/// let dir = tempfile::tempdir()?;
/// let retention = Retention::new().bytes(1 << 20).age(Duration::from_hours(24));
/// let log = Log::builder(dir.path()).retention(retention.beyond_checkpoint(true)).open()?;
/// for _ in 0..40 {
///     log.append([7; 50_000])?;
/// }
/// assert!(log.first_seq() > Seq::new(20));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "a retention does nothing until a log is opened with it"]
pub struct Retention {
    pub(crate) bytes: Option<u64>,
    pub(crate) age: Option<Duration>,
    pub(crate) beyond_checkpoint: bool,
    pub(crate) refuse_when_full: bool,
}

impl Retention {
    /// The smallest byte limit: 1 MiB.
    pub const BYTES_MIN: u64 = 1 << 20;

    /// No limits.
    pub fn new() -> Retention {
        Retention::default()
    }

    /// The retention of a [spool](crate::manual::spools): the log frees the records that all its
    /// consumers have committed, and refuses appends at a limit of `bytes`. This sets
    /// [`bytes`](Self::bytes), [`beyond_checkpoint`](Self::beyond_checkpoint) and
    /// [`refuse_when_full`](Self::refuse_when_full).
    pub fn spool(bytes: u64) -> Retention {
        Retention::new().bytes(bytes).beyond_checkpoint(true).refuse_when_full(true)
    }

    /// Limits the size of all the log's files, including spares and recycled files; at least
    /// [`BYTES_MIN`](Self::BYTES_MIN). The segment size is reduced to a sixteenth of the limit if
    /// it is larger, and further with more than one spare. Appends wait if they outrun the thread
    /// that frees segments. Records that must be kept can exceed the limit, unless
    /// [`refuse_when_full`](Self::refuse_when_full) is set.
    ///
    /// Space is freed up to a 64th of the limit before it is needed. Appends also wait while a
    /// backup suspends truncation. Records or atomic batches that are larger than a segment can
    /// exceed the limit by about three times their size. An open log counts each segment as a whole
    /// number of the blocks to which it pads batches. So a log of tiny segments that has moved from
    /// a disk with larger blocks can take several times the limit, until those segments are freed.
    ///
    /// A log that is far above its limit, as after a late checkpoint, makes appends wait while it
    /// deletes segments, and the latency metrics do not show that wait.
    pub fn bytes(self, bytes: u64) -> Retention {
        Retention { bytes: Some(bytes), ..self }
    }

    /// Frees a segment once all its batches are this old, even if the log is idle. The active
    /// segment is sealed when its first batch is an eighth of this age, or one second if that is
    /// more.
    ///
    /// The age comes from the times in the batches, not from those of the files. If a segment's
    /// times cannot be read, it is freed together with the next segment. That would be too early
    /// for imported records, whose times can be in any order. An unreadable segment of an import is
    /// therefore kept for the whole age limit, counted from the time at which the imported log was
    /// first opened.
    ///
    /// After a reboot, or on another system, the log cannot distinguish a month of downtime from a
    /// clock that is a month ahead. To avoid deleting records early, it counts the downtime as at
    /// most an eighth of the age limit, or 21 hours if the log has never had such a limit. If
    /// `/proc/sys` is hidden, as by systemd's `ProcSubset=pid`, every restart counts as a reboot.
    pub fn age(self, age: Duration) -> Retention {
        Retention { age: Some(age), ..self }
    }

    /// Also frees records that no checkpoint covers; false by default.
    /// [`open_restoring`](crate::Builder::open_restoring) then accepts a log that lacks such
    /// records, even if no limit is set.
    pub fn beyond_checkpoint(self, beyond_checkpoint: bool) -> Retention {
        Retention { beyond_checkpoint, ..self }
    }

    /// Refuses appends with [`Error::LogFull`] instead of exceeding the [`bytes`](Self::bytes)
    /// limit, which must be set; false by default. They succeed again once the consumers have
    /// committed the oldest records. If the disk fills first, the log frees the same records.
    ///
    /// The consumers' own limits then do not apply: no record is freed before all of them have
    /// committed it. While there is no consumer, [`beyond_checkpoint`](Self::beyond_checkpoint) has
    /// no effect; a follower counts only if its replica has a consumer. See
    /// the [manual](crate::manual::spools).
    ///
    /// - The limit counts padding, so a record that is written alone takes a whole block; in a
    ///   `Written` log, only if it is also synced alone.
    /// - A record must fit within the limit together with the spare segments and the log's other
    ///   files. A larger one never fits, and gets [`Error::RecordTooLarge`].
    /// - Creating a consumer in a full log can exceed the limit by 12 KiB, and opening the log
    ///   briefly by 128 KiB.
    /// - While the log checks whether it can free a segment, [`try_submit`](crate::Log::try_submit)
    ///   returns [`Error::QueueFull`]. The next call gets the result.
    /// - Every writer must set the limit and this option again. The file `consumers.unlimited` only
    ///   makes other processes keep uncommitted records.
    ///
    /// ```
    /// use ringwal::{Error, Log, Retention};
    ///
    /// let dir = tempfile::tempdir()?;
    /// let log = Log::builder(dir.path()).retention(Retention::spool(1 << 20)).open()?;
    /// let mut consumer = log.consumer("downstream")?;
    /// let refused = (0..30).find_map(|_| log.append([7; 50_000]).err());
    /// assert!(matches!(refused, Some(Error::LogFull { .. })));
    ///
    /// let tenth = consumer.nth(9).expect("the log is open")?;
    /// consumer.commit(tenth.position())?;
    /// log.append([7; 50_000])?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "backpressure")]
    pub fn refuse_when_full(self, refuse_when_full: bool) -> Retention {
        Retention { refuse_when_full, ..self }
    }

    pub(crate) fn has_limit(&self) -> bool {
        self.bytes.is_some() || self.age.is_some()
    }

    /// The largest segment size that honours the byte limit.
    pub(crate) fn segment_bytes_max(&self, spares: usize) -> Option<u64> {
        let segments = SEGMENTS_PER_LIMIT + spares.max(1) as u64;
        self.bytes.map(|bytes| bytes / segments / 4096 * 4096)
    }

    pub(crate) fn validate(&self, kind: Option<Kind>) -> Result<()> {
        let invalid = |value, expected| Err(Error::Option { name: "retention", value, expected });
        if let Some(bytes) = self.bytes.filter(|&bytes| bytes < Retention::BYTES_MIN) {
            return invalid(format!("{bytes} bytes"), format!("at least {}", Retention::BYTES_MIN));
        }
        if self.refuse_when_full && self.bytes.is_none() {
            return invalid("refuse_when_full".to_owned(), "a byte limit with it".to_owned());
        }
        if self.has_limit() && !matches!(kind, Some(Kind::Raw | Kind::Events)) {
            let expected = "none: only raw and event logs can drop their oldest records".to_owned();
            return invalid("set".to_owned(), expected);
        }
        Ok(())
    }
}
