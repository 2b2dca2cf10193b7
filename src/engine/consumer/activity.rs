//! Shows who runs each consumer, and how long its records have waited.
//!
//! Nothing here takes a lock, so a monitor cannot make a consumer's open fail. For a consumer that
//! can resume, it reads only batch headers.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::engine::consumer::listing::ConsumerInfo;
use crate::engine::consumer::registry::Consumers;
use crate::engine::consumer::view::View;
use crate::error::{ConsumerError, Error, Result};
use crate::filesystem::Filesystem;
use crate::format::{Cursor, Owner};
use crate::io::Beacon;
use crate::seq::Seq;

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
    /// Its entry in [`Consumers::list`].
    pub info: Option<ConsumerInfo>,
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
        let mut seen = BTreeMap::new();
        let listed = self.list_checking(|view, name, cursor| {
            let name = name.expect("a listed cursor has a name");
            let lag = lag_from(view, name, Seq::new(cursor.seq));
            seen.insert(name.to_owned(), (role(cursor), lag.clone().unwrap_or(None)));
            // The full check reads the batch at the cursor.
            if !matches!(lag, Ok(Some(_))) || !view.continues(cursor)? {
                view.check(Some(name), cursor)?;
            }
            lag.map(drop)
        })?;
        let dir = &self.0.dir;
        let activity = |info: ConsumerInfo| {
            let (role, lag) = seen.remove(&info.name).unwrap_or_default();
            // One that has diverged may have every record of the log, but it has not caught up.
            let has_lag =
                matches!(info.error, None | Some(Error::Consumer(ConsumerError::Refused { .. })));
            Activity {
                name: info.name.clone(),
                path: dir.storage.dir().join(dir.kind.name(dir.shard, &info.name)),
                role,
                is_open: None,
                lag: if has_lag { lag } else { None },
                failure: info.error.clone(),
                info: Some(info),
            }
        };
        Ok(listed.into_iter().map(activity).collect())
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

/// The lag of the consumer `name`, which had committed up to `seq` before `view` was created.
/// `None` if the oldest record that it lacks was freed.
fn lag_from(view: &View, name: &str, mut seq: Seq) -> Result<Option<Duration>> {
    while seq < view.tail.written_seq() {
        if let Some(time_nanos) = view.tail.time_at(seq.next())? {
            // A record from a clock that is ahead has no age yet, but zero says that none waits.
            let age = view.history.age_of(seq.next(), time_nanos);
            return Ok(Some(age.max(Duration::from_nanos(1))));
        }
        // A healthy consumer may have committed that record since, which lets the log free it.
        match view.dir.cursor(name)? {
            Some(cursor) if cursor.seq > seq.get() => seq = Seq::new(cursor.seq),
            _ => return Ok(None),
        }
    }
    Ok(Some(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Log, SimDisk, TailFrom};

    #[test]
    fn a_consumer_whose_record_is_freed_during_the_look_has_the_lag_of_its_new_position() {
        let disk = SimDisk::new(1);
        let log = Log::builder("log").disk(&disk).open().unwrap();
        let mut consumer = log.consumer("sink").unwrap();
        for record in ["one", "two", "three"] {
            log.append(record).unwrap();
            log.rotate().unwrap();
        }
        let monitor = Log::builder("log").disk(&disk).consumers();
        let views = [(); 3].map(|()| monitor.0.view(TailFrom::First).unwrap());
        for (view, is_caught_up) in views.iter().zip([false, false, true]) {
            let record = consumer.next().unwrap().unwrap();
            consumer.commit(record.position()).unwrap();
            assert_eq!(log.truncate_before(record.seq().next()).unwrap().segments, 1);
            let lag = lag_from(view, "sink", Seq::NONE).unwrap();
            assert_eq!(lag.map(|lag| lag.is_zero()), Some(is_caught_up));
        }
    }
}
