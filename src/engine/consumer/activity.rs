//! Shows who runs each consumer, and how long its records have waited.
//!
//! Nothing here takes a lock, so a monitor cannot make a consumer's open fail. It reads two records
//! for each consumer, however many segments that holds.

use std::cell::LazyCell;
use std::path::PathBuf;
use std::time::Duration;

use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::view::View;
use crate::engine::read::tail::TailFrom;
use crate::error::{Error, Result};
use crate::filesystem::Filesystem;
use crate::format::{Cursor, Owner};
use crate::io::Beacon;

/// What a consumer is doing. `None` means unknown. For the command; not stable.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// The consumer's name.
    pub name: String,
    /// Its cursor file, which its owner locks.
    pub path: PathBuf,
    /// `application`, `follower` or `archiver`.
    pub role: Option<&'static str>,
    /// Whether a process has it open.
    pub is_open: Option<bool>,
    /// The age of the oldest record that it has not committed; zero if there is none.
    pub lag: Option<Duration>,
    /// Why something is unknown, if that is for a failure.
    pub failure: Option<Error>,
}

impl Consumers {
    /// All consumers, sorted by name. For the command; not stable.
    #[doc(hidden)]
    pub fn activity(&self) -> Result<Vec<Activity>> {
        let mut all = self.lags()?;
        let dir = &self.0.dir;
        // QEMU's 9p passes for its server's file system, except in the mount table.
        let is_remote = LazyCell::new(|| Filesystem::of(dir.storage.dir_file()).is_remote);
        for activity in &mut all {
            match Beacon::of(&*dir.storage, &dir.kind.name(dir.shard, &activity.name)) {
                Ok(Beacon::Lit(_)) => activity.is_open = Some(true),
                Ok(Beacon::Dark) if !*is_remote => activity.is_open = Some(false),
                Ok(Beacon::Dark | Beacon::Unknown) => {}
                Err(error) => activity.failure = Some(error),
            }
        }
        Ok(all)
    }

    /// The same for the consumers of a replica's leader. Only the leader can tell which are open.
    #[doc(hidden)]
    pub fn activity_of_leader(&self) -> Result<Vec<Activity>> {
        Consumers(self.0.of_leader()).lags()
    }

    fn lags(&self) -> Result<Vec<Activity>> {
        let dir = &self.0.dir;
        // Before the view, so that no cursor is ahead of it.
        let cursors = dir.read_all()?;
        if cursors.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.0.view(TailFrom::First)?;
        let mut all = Vec::new();
        for (name, read) in cursors {
            let path = dir.storage.dir().join(dir.kind.name(dir.shard, &name));
            let mut activity = Activity { name, path, ..Activity::default() };
            activity.role = read.as_ref().ok().and_then(role);
            match read.and_then(|cursor| lag(&view, &view.as_listed(cursor))) {
                Ok(lag) => activity.lag = lag,
                Err(error) => activity.failure = Some(error),
            }
            all.push(activity);
        }
        Ok(all)
    }
}

fn role(cursor: &Cursor) -> Option<&'static str> {
    match cursor.owner {
        Owner::Application { .. } => Some("application"),
        Owner::Follower { .. } => Some("follower"),
        Owner::Archiver { .. } => Some("archiver"),
        Owner::Unknown { .. } => None,
    }
}

/// `None` if the oldest record that the cursor lacks was freed, or the log lacks the cursor's own.
fn lag(view: &View, cursor: &Cursor) -> Result<Option<Duration>> {
    // A consumer that has diverged may have every record of the log, but it has not caught up.
    let Some(common) = view.common(cursor)?.filter(|common| common.get() == cursor.seq) else {
        return Ok(None);
    };
    if common >= view.tail.written_seq() {
        return Ok(Some(Duration::ZERO));
    }
    let next = view.tail.record_at(common.next())?;
    let age = next.map(|record| view.history.age_of(record.seq(), record.time_nanos()));
    // A record from a clock that is ahead has no age yet, but zero would say that none waits.
    Ok(age.map(|age| age.max(Duration::from_nanos(1))))
}
