//! Lists the consumers of a log, with their lag and their limits.

use std::time::Duration;

use crate::engine::consumer::hold;
use crate::engine::consumer::limits::{bytes_after, disk_share};
use crate::engine::consumer::moves::{begun_in, position_of};
use crate::engine::consumer::options::{ConsumerOptions, UNLIMITED};
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::view::View;
use crate::engine::read::position::Position;
use crate::engine::read::tail::TailFrom;
use crate::error::{ConsumerError, Error, Result};
use crate::format::Cursor;
use crate::segment::end::Measure;
use crate::segment::name::ConsumerFile;
use crate::seq::Seq;
use crate::sys::available_bytes;

/// The state of a consumer, as [`Consumers::list`] reports it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// The consumer's name.
    pub name: String,
    /// The committed position; `None` if the cursor file cannot be read. The lag is then that of
    /// the whole log, and there are no limits.
    pub committed: Option<Position>,
    /// When the consumer was last committed, created or reset, in nanoseconds since the Unix epoch.
    pub committed_nanos: Option<u64>,
    /// The number of records written after the position, including those that were freed.
    pub lag_records: u64,
    /// The bytes of the log after the position. The part in the position's segment is an estimate.
    ///
    /// The padding after the last batch of a segment does not count. Another process, or a writer
    /// after a fast open, may count up to one block less for each segment of over 16 blocks.
    /// They assume the block size of this disk, so they count more in segments that come from a
    /// disk with larger blocks, or that a crash or a hard link has left untrimmed.
    pub lag_bytes: u64,
    /// See [`ConsumerOptions::lag_bytes_max`]. Both limits are `None` while
    /// [`Retention::refuse_when_full`](crate::Retention::refuse_when_full) suspends them.
    pub lag_bytes_max: Option<u64>,
    /// See [`ConsumerOptions::idle_max`].
    pub idle_max: Option<Duration>,
    /// How much of the nearer of these two limits the consumer has used. Above 1, the log no longer
    /// keeps its records, and the next truncation may free them. For a consumer that has yet to
    /// pass a state machine's snapshot, the lag limit includes a low estimate of the allowance. In
    /// a store or in streams, this counts more bytes than the limit does, so it warns early.
    ///
    /// In a log that refuses appends when it is full, this is the lag as a share of the log's byte
    /// limit, and at most 1. Refusals begin at about 0.9.
    ///
    /// Without a lag limit, the disk is a limit too: its share is the lag divided by the sum of the
    /// lag and the free space, so it is 0.75 when the lag is three times the free space. The free
    /// space is known on Linux and macOS, and a quota may allow less.
    pub limit_used: f64,
    /// Whether [`limit_used`](Self::limit_used) is the share of the disk.
    pub is_limited_by_disk: bool,
    /// Why the consumer cannot resume: it is lost or has diverged, its cursor cannot be read, or it
    /// is a follower that was [refused](ConsumerError::Refused).
    pub error: Option<Error>,
}

impl Consumers {
    /// All consumers, open or not, sorted by name. Takes no lock and changes nothing.
    ///
    /// # Errors
    ///
    /// As [`Log::tail`](crate::Log::tail) and [`Builder::tail`](crate::Builder::tail).
    pub fn list(&self) -> Result<Vec<ConsumerInfo>> {
        self.list_checking(View::check)
    }

    /// Like [`list`](Self::list), but also reads each consumer's next batch, and reports damage to
    /// it as that consumer's error. For `ringwal consumers`; not stable.
    #[doc(hidden)]
    pub fn list_verified(&self) -> Result<Vec<ConsumerInfo>> {
        self.list_checking(|view, name, cursor| {
            view.check(name, cursor)?;
            view.tail.record_at(Seq::new(cursor.seq).next()).map(drop)
        })
    }

    /// Like [`list`](Self::list), for the cursors that a replica has received from its leader, or
    /// had before it was demoted. They are compared with the replica's records, so one that is
    /// ahead of the replica has [`Error::Diverged`].
    ///
    /// ```
    /// use ringwal::Log;
    ///
    /// let dir = tempfile::tempdir()?;
    /// drop(Log::open(dir.path())?.consumer("billing")?);
    /// let consumers = Log::builder(dir.path()).demote()?.consumers();
    /// assert!(consumers.list()?.is_empty());
    /// assert_eq!(consumers.list_of_leader()?[0].name, "billing");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub fn list_of_leader(&self) -> Result<Vec<ConsumerInfo>> {
        Consumers(self.0.of_leader()).list()
    }

    /// Like [`list`](Self::list), with the caller's check of each cursor.
    pub(super) fn list_checking(
        &self,
        mut check: impl FnMut(&View, Option<&str>, &Cursor) -> Result<()>,
    ) -> Result<Vec<ConsumerInfo>> {
        self.require_log()?;
        // Before the view, so that no cursor is ahead of it.
        let cursors = self.0.dir.read_all()?;
        if cursors.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.0.view(TailFrom::First)?;
        let is_unlimited = self.0.is_unlimited()?;
        let spool_bytes = if is_unlimited { self.0.spool_bytes() } else { None };
        let free_bytes = self.0.dir.storage.dir_file().and_then(available_bytes);
        let earliest = cursors.iter().filter_map(|(_, read)| Some(read.as_ref().ok()?.seq)).min();
        let snapshot = match earliest.map(Seq::new) {
            Some(seq) => {
                hold::known_allowance(&view, seq, &view.tail.spans_after(seq, Measure::Batches)?)
            }
            None => None,
        };
        let info = |(name, read): (String, Result<Cursor>)| {
            let read = read.map(|cursor| view.as_listed(cursor));
            let stored = read.as_ref().ok().copied();
            let mut error = read.and_then(|cursor| check(&view, Some(&name), &cursor)).err();
            if error.is_none()
                && stored.and_then(|it| it.owner.copy()).is_some_and(|it| it.is_refused)
            {
                error = Some(ConsumerError::Refused { name: name.clone() }.into());
            }
            let whole_log = Seq::new(view.state.first_seq).prev();
            let kept = match (&error, stored) {
                (_, None) => whole_log,
                (None, Some(cursor)) => Seq::new(cursor.seq),
                (Some(_), Some(cursor)) => view.last_common(&cursor),
            };
            let options = match is_unlimited {
                true => ConsumerOptions::new().lag_bytes_max(None).idle_max(None),
                false => ConsumerOptions::new(),
            };
            let limits = options.applied_to(stored);
            let allowance = snapshot.filter(|(seq, _)| *seq > kept);
            let lag_bytes_max = limits.lag_bytes_max.saturating_add(allowance.map_or(0, |it| it.1));
            let applied = Cursor { lag_bytes_max, ..limits };
            let finite = |limit: u64| Some(limit).filter(|&limit| limit != UNLIMITED);
            let spans = view.tail.spans_after(kept, Measure::Batches)?;
            let lag_bytes = bytes_after(kept, &spans);
            let limit_used = match spool_bytes {
                // More than 1 would mean that its records may be freed.
                Some(limit) => (lag_bytes as f64 / limit as f64).min(1.0),
                None => view.limit_used(&applied, kept, &spans),
            };
            let disk_used = match free_bytes {
                Some(free) if limits.lag_bytes_max == UNLIMITED => disk_share(lag_bytes, free),
                _ => 0.0,
            };
            Ok(ConsumerInfo {
                name,
                committed: stored.as_ref().map(position_of),
                committed_nanos: stored.map(|cursor| cursor.committed_nanos),
                lag_records: view.tail.written_seq().get().saturating_sub(kept.get()),
                lag_bytes,
                lag_bytes_max: finite(limits.lag_bytes_max),
                idle_max: finite(limits.idle_nanos_max).map(Duration::from_nanos),
                limit_used: limit_used.max(disk_used),
                is_limited_by_disk: disk_used > limit_used,
                error,
            })
        };
        let mut listed = cursors.into_iter().map(info).collect::<Result<Vec<_>>>()?;
        if listed.iter().any(|info| info.error.is_some()) {
            // A consumer that has moved on since its cursor was read only looks lost.
            let again = self.0.dir.read_all()?;
            for (info, (name, cursor)) in listed.iter_mut().zip(again) {
                if info.name == name
                    && cursor.is_ok_and(|it| Some(position_of(&it)) != info.committed)
                {
                    info.error = None;
                }
            }
        }
        Ok(listed)
    }
}

impl View {
    /// A leader's cursor that came with a copy is listed as what a promotion would make of it.
    pub(super) fn as_listed(&self, cursor: Cursor) -> Cursor {
        if self.dir.kind == ConsumerFile::Leader && cursor.is_carried_over {
            return begun_in(&cursor, &self.state, self.tail.written_seq());
        }
        cursor
    }
}
