//! Where a new consumer starts, and how far a consumer may fall behind.

use std::time::Duration;

use crate::clock::nanos;
use crate::engine::read::tail::TailFrom;
use crate::format::{Cursor, Owner};

/// The stored form of "no limit".
pub(super) const UNLIMITED: u64 = u64::MAX;

/// Options for [`Consumers::open_with`](crate::Consumers::open_with).
///
/// The limits are stored with the consumer, and a limit that is not set here keeps its stored
/// value. A new consumer or archiver has none, so the log keeps its records until the disk is full.
/// A follower has [`LAG_BYTES_DEFAULT`](Self::LAG_BYTES_DEFAULT) and
/// [`IDLE_DEFAULT`](Self::IDLE_DEFAULT), unless its replica has consumers of its own. A consumer
/// that exceeds either of its limits does not keep records from being freed.
///
/// ```
/// use ringwal::{ConsumerOptions, Log, TailFrom};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// log.append("old")?;
/// let options = ConsumerOptions::new().start(TailFrom::END).lag_bytes_max(Some(8 << 30));
/// assert_eq!(log.consumers().open_with("mailer", options)?.next_seq().get(), 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default)]
#[must_use = "options do nothing until a consumer is opened with them"]
pub struct ConsumerOptions {
    pub(super) start: Option<TailFrom>,
    lag_bytes_max: Option<u64>,
    idle_nanos_max: Option<u64>,
}

impl ConsumerOptions {
    /// The default lag limit of a follower: 1 GiB.
    pub const LAG_BYTES_DEFAULT: u64 = 1 << 30;
    /// The default idle limit of a follower: seven days.
    pub const IDLE_DEFAULT: Duration = Duration::from_hours(7 * 24);

    /// The default options.
    pub fn new() -> ConsumerOptions {
        ConsumerOptions::default()
    }

    /// Where the consumer starts if it is new; at the first retained record by default.
    ///
    /// On a replica, this also allows a new consumer to have the name of one of the leader's. The
    /// two then read independently, so leave it out in a job that must run only on the leader.
    pub fn start(self, from: impl Into<TailFrom>) -> ConsumerOptions {
        ConsumerOptions { start: Some(from.into()), ..self }
    }

    /// The most bytes of the log that may follow the committed position. With `None`, a dead
    /// consumer can fill the disk. The [manual](crate::manual::consumers#limits) says how to choose
    /// it. It is stored in the cursor, and so applies while the consumer is not running.
    ///
    /// Each segment counts up to the end of its last batch, including the padding between batches;
    /// see [`ConsumerInfo::lag_bytes`](crate::ConsumerInfo::lag_bytes).
    ///
    /// For a follower, the records that the log had when it first connected count against neither
    /// limit. Nor do the records of a copy, for the consumers that it has kept.
    ///
    /// In a store or in streams, and on their replicas, only the bytes that the consumer keeps from
    /// being freed count. So the copies of a compaction count once a later one has copied them
    /// again. The whole lag counts if a full disk stops that log's compaction, writes or follower,
    /// and when a promotion chooses between two cursors. `ringwal consumers` and the metrics always
    /// use the whole lag, so they warn early.
    pub fn lag_bytes_max(self, bytes: Option<u64>) -> ConsumerOptions {
        ConsumerOptions { lag_bytes_max: Some(bytes.unwrap_or(UNLIMITED)), ..self }
    }

    /// The longest time without a commit while a record waits for the consumer; `None` for no
    /// limit. A consumer that has committed every record is never idle.
    ///
    /// A [clock](crate::manual::retention#clocks) that is ahead after a reboot can use up a limit
    /// of a few hours.
    pub fn idle_max(self, time: Option<Duration>) -> ConsumerOptions {
        let nanos = time.and_then(|time| u64::try_from(time.as_nanos()).ok());
        ConsumerOptions { idle_nanos_max: Some(nanos.unwrap_or(UNLIMITED)), ..self }
    }

    /// Returns `stored`, or an application's new cursor, with the limits that are set.
    pub(super) fn applied_to(&self, stored: Option<Cursor>) -> Cursor {
        let cursor = stored.unwrap_or(Cursor {
            lag_bytes_max: UNLIMITED,
            idle_nanos_max: UNLIMITED,
            owner: Owner::Application { placed_after: None },
            ..Cursor::default()
        });
        Cursor {
            lag_bytes_max: self.lag_bytes_max.unwrap_or(cursor.lag_bytes_max),
            idle_nanos_max: self.idle_nanos_max.unwrap_or(cursor.idle_nanos_max),
            is_lag_chosen: cursor.is_lag_chosen || self.lag_bytes_max.is_some(),
            is_idle_chosen: cursor.is_idle_chosen || self.idle_nanos_max.is_some(),
            ..cursor
        }
    }
}

/// Gives `cursor` to a follower, with the defaults for each limit that nobody has chosen.
///
/// A replica can be copied again, so its limits lose nothing, unless it has consumers: those would
/// miss the records in between.
pub(super) fn for_follower(cursor: Cursor, has_consumers: bool) -> Cursor {
    let defaults = |has_consumers: bool| {
        if has_consumers {
            return [UNLIMITED; 2];
        }
        [ConsumerOptions::LAG_BYTES_DEFAULT, nanos(ConsumerOptions::IDLE_DEFAULT)]
    };
    let had_defaults = matches!(
        cursor.owner,
        Owner::Follower { has_consumers: false, .. } | Owner::Unknown { .. }
    );
    // A choice may not be recorded, but any other value than the default is one.
    let [old_lag, old_idle] = defaults(!had_defaults);
    let is_lag_chosen = cursor.is_lag_chosen || cursor.lag_bytes_max != old_lag;
    let is_idle_chosen = cursor.is_idle_chosen || cursor.idle_nanos_max != old_idle;
    let [lag, idle] = defaults(has_consumers);
    Cursor {
        lag_bytes_max: if is_lag_chosen { cursor.lag_bytes_max } else { lag },
        idle_nanos_max: if is_idle_chosen { cursor.idle_nanos_max } else { idle },
        is_lag_chosen,
        is_idle_chosen,
        owner: Owner::Follower { copy: cursor.owner.copy().unwrap_or_default(), has_consumers },
        ..cursor
    }
}

/// What takes the place of a damaged cursor. Its owner and its limits are unknown. It counts as
/// reset, because a cursor that was never used gives way to any other.
pub(super) fn after_damage() -> Cursor {
    Cursor { owner: Owner::default(), resets: 1, ..ConsumerOptions::new().applied_to(None) }
}
