//! The options of a state machine.

use std::fmt;
use std::marker::PhantomData;
use std::path::Path;
use std::time::Duration;

use crate::format::machine::{Body, Survey};
use crate::machine::chunks::{self, CHUNK_BYTES_MIN};
use crate::machine::confirm::NamedFollower;
use crate::machine::replay::{Replayed, parse, replay};
use crate::machine::snapshot::{SnapshotOptions, Snapshots};
use crate::machine::state::Machine;
use crate::machine::{Durable, StateMachine};
use crate::replication::check_name;
use crate::shard::ShardId;
use crate::{Builder, Error, Kind, Log, MachineError, RecoveryPolicy, Result, Seq};
use crate::{between, engine_setters};

const SNAPSHOT_AFTER_BYTES_DEFAULT: u64 = 16 << 20;

/// One unfinished snapshot is the trace of an ordinary crash. This many suggest a crash loop.
const CRASH_LOOP_SNAPSHOTS: u64 = 2;

/// Sets the options of a state machine and opens it.
#[must_use = "a builder does nothing until it is opened"]
pub struct DurableBuilder<S> {
    engine: Builder,
    snapshots: SnapshotOptions,
    checks_shapes: bool,
    follower: Option<NamedFollower>,
    state: PhantomData<fn() -> S>,
}

impl<S: StateMachine> DurableBuilder<S> {
    pub(super) fn new(dir: &Path) -> DurableBuilder<S> {
        DurableBuilder {
            engine: Log::builder(dir).kind(Some(Kind::Machine)).emergency_segments(1),
            snapshots: SnapshotOptions {
                after_bytes: SNAPSHOT_AFTER_BYTES_DEFAULT,
                checks_replay: false,
                has_threads: true,
            },
            checks_shapes: true,
            follower: None,
            state: PhantomData,
        }
    }

    engine_setters! {
        /// The size of a segment, which is the unit in which disk space is freed.
        segment_bytes(bytes: u64);
        /// How many freed segment files are kept for reuse.
        recycle_segments(count: usize);
        /// The maximum size of an encoded command with its header of 14 bytes; at least 4 KiB.
        record_bytes_max(bytes: usize);
        /// The maximum number of records in a batch.
        batch_records(count: usize);
        /// How long a batch waits for more records.
        batch_delay(delay: Duration);
        /// How recovery treats damage to acknowledged data.
        recovery(policy: RecoveryPolicy);
        /// Selects one of several logs in the directory.
        shard(shard: ShardId);
    }

    fn engine(self, set: impl FnOnce(Builder) -> Builder) -> Self {
        DurableBuilder { engine: set(self.engine), ..self }
    }

    /// Starts a snapshot once commands have added this many bytes to the log, or as many as the
    /// last snapshot has if that is more; at least 1, and 16 MiB by default. A larger value pauses
    /// writers less often, and makes the log longer and a restart slower.
    pub fn snapshot_after_bytes(mut self, bytes: u64) -> Self {
        self.snapshots.after_bytes = bytes;
        self
    }

    /// Checks that `apply` is deterministic; off by default. Each snapshot then loads the previous
    /// one, applies the commands since, and fails with [`MachineError::Nondeterministic`] if that
    /// gives another state. This adds about the time of a restart to each snapshot.
    ///
    /// It compares numbers, strings, bytes, and the order of each `Vec`, `VecDeque`, `LinkedList`
    /// and slice. So it also fails for a type that serializes equal values in several ways.
    pub fn check_replay(mut self, is_on: bool) -> Self {
        self.snapshots.checks_replay = is_on;
        self
    }

    /// Refuses a command or a snapshot that would come back in another shape, and a log with a
    /// field or a variant that this program would drop; on by default. Turn it off if a refusal is
    /// harmless. **Whatever does not come back is then lost without an error**; see the
    /// [manual](crate::manual::machine#choosing-types). Even with the check,
    /// [some losses](crate::manual::machine#changing-the-code) go undetected.
    pub fn check_shapes(self, is_on: bool) -> Self {
        DurableBuilder { checks_shapes: is_on, ..self }
    }

    /// Returns replies and reads only once the follower `name` has every command that they depend
    /// on, so that promoting its replica undoes nothing that a caller has seen. A call that waits
    /// for longer than `timeout` fails with [`MachineError::Unconfirmed`]. Serve the follower with
    /// [`Durable::shipper`], and change it later with [`Durable::set_follower`].
    pub fn follower(self, name: &str, timeout: Duration) -> Self {
        let follower = NamedFollower { name: name.to_owned(), timeout };
        DurableBuilder { follower: Some(follower), ..self }
    }

    /// Opens the state machine, or creates its log; see [`Durable::open`].
    ///
    /// # Errors
    ///
    /// As [`Durable::open`].
    pub fn open(mut self) -> Result<Durable<S>> {
        if self.engine.options.is_simulated() {
            self.snapshots.has_threads = false;
            return self.load().map(Durable::new);
        }
        Durable::start(self.load()?)
    }

    fn load(self) -> Result<Snapshots<S>> {
        let options = &self.engine.options;
        let record_bytes = CHUNK_BYTES_MIN as u64..=1 << 30;
        between("record_bytes_max", options.record_bytes_max as u64, record_bytes)?;
        between("snapshot_after_bytes", self.snapshots.after_bytes, 1..=u64::MAX)?;
        if let Some(follower) = &self.follower {
            check_name(&follower.name)?;
        }
        let dir = options.dir.clone();
        let mut survey = Survey::default();
        let mut needed_seq = Seq::NONE;
        let log = self.engine.open_replaying(|at, record| {
            let entry = parse(&dir, at.seq(), record)?;
            if !matches!(entry.body, Body::Chunk { .. }) {
                needed_seq = at.seq();
            }
            survey.add(at.seq(), entry);
            Ok(())
        })?;
        let snapshot = survey.snapshot.unwrap_or_default();
        chunks::set_aside(&log, snapshot.bytes.max(survey.unfinished.largest_bytes));
        // This prepares the first segment, so that the first command does not wait for it.
        let is_full = matches!(log.block_on(log.reserve(0)), Err(Error::NoSpace { .. }));
        log.check()?;
        let is_crash_loop = survey.unfinished.snapshots >= CRASH_LOOP_SNAPSHOTS && !is_full;
        // Between earlier commands lie chunks, which must not make the next snapshot due.
        let grown_after =
            if is_crash_loop { survey.unfinished.last_seq } else { snapshot.last_seq };
        let Replayed { state, commands, is_made_up, encoding, growth } =
            replay(&log, survey.snapshot, u64::MAX, grown_after, self.checks_shapes)?;
        if commands != survey.commands() || !survey.is_whole(log.first_seq()) {
            return Err(MachineError::Missing { command: commands + 1 }.into());
        }

        // Only a complete snapshot frees the chunks of an interrupted one, but nothing depends on
        // those at the end. They are cut if they may have used up the space that was set aside, or
        // if each start adds more because its snapshot cannot be postponed.
        let piles_up = is_crash_loop && is_made_up && !is_consumed_after(&log, needed_seq)?;
        if (is_full || piles_up) && needed_seq != Seq::NONE {
            log.truncate_after(needed_seq)?;
        }
        let machine = Machine::new(
            log,
            state,
            commands,
            growth,
            self.checks_shapes,
            self.snapshots.has_threads,
        );
        let snapshots = Snapshots::new(machine, survey.snapshot, encoding, self.snapshots);
        if is_made_up {
            snapshots.store_made_up(self.follower.is_some())?;
        } else if is_crash_loop {
            snapshots.postpone_after(survey.unfinished);
        }
        snapshots.machine.finish_opening(self.follower);
        Ok(snapshots)
    }
}

fn is_consumed_after(log: &Log, seq: Seq) -> Result<bool> {
    Ok(log
        .consumers()
        .list()?
        .iter()
        .any(|consumer| consumer.committed.is_none_or(|it| it.seq() > seq)))
}

// Derived implementations would require the traits of `S`.
impl<S> Clone for DurableBuilder<S> {
    fn clone(&self) -> Self {
        DurableBuilder { engine: self.engine.clone(), follower: self.follower.clone(), ..*self }
    }
}

impl<S> fmt::Debug for DurableBuilder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableBuilder")
            .field("engine", &self.engine)
            .field("snapshot_after_bytes", &self.snapshots.after_bytes)
            .field("check_replay", &self.snapshots.checks_replay)
            .field("check_shapes", &self.checks_shapes)
            .field("follower", &self.follower)
            .finish()
    }
}
