//! Watches shards with one inotify instance, because all programs of a user share about 128.
//!
//! 1. The directory is watched only for names, and writes only in the files that a waiter asks for.
//!    So the kernel reports no write of another shard.
//! 2. The instance has no thread. One waiter reads the events for all, and wakes another when it
//!    leaves. A single waiter is therefore woken directly by the kernel.
//! 3. The kernel has one watch for each inode, which is removed with its last subscriber.
//! 4. A forked child does not inherit the instance, and creates its own.
//!
//! Threading: one thread waits for each [`Inotify`]; any may end it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::io::DirWatch;
use crate::io::dir::Dir;
use crate::shard::ShardId;
use crate::sync::plain::{Condvar, Mutex};
use crate::sys::inotify::{self, Events, Watch, WatchEvent};
use crate::sys::{PerProcess, ProcessFile};

/// The maximum length of a wait. Linux before 6.0 does not report io_uring writes, and some file
/// systems do not report writes by other machines.
const WAIT: Duration = Duration::from_secs(1);

static INSTANCE: PerProcess<Mutex<Weak<Instance>>> = PerProcess::new();

#[derive(Debug)]
struct Instance {
    events: ProcessFile<Events>,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    subscribers: BTreeMap<u64, Subscriber>,
    routes: BTreeSet<Route>,
    /// The subscribers that wait while another reads the events.
    sleeping: BTreeSet<u64>,
    has_reader: bool,
    next_id: u64,
}

/// Leads from a watch of the kernel to a subscriber.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    watch: Watch,
    shard: ShardId,
    id: u64,
}

impl Route {
    fn of_watch(watch: Watch) -> RangeInclusive<Route> {
        let last = Route { watch, shard: ShardId(u16::MAX), id: u64::MAX };
        Route { watch, shard: ShardId(0), id: 0 }..=last
    }

    fn of_shard(watch: Watch, shard: ShardId) -> RangeInclusive<Route> {
        Route { watch, shard, id: 0 }..=Route { watch, shard, id: u64::MAX }
    }
}

#[derive(Debug, Default)]
struct Subscriber {
    files: Vec<String>,
    /// One of their names may have passed to another file since it was watched.
    is_outdated: bool,
    /// The watches of those files and of the directory.
    watches: BTreeSet<Watch>,
    has_changed: bool,
    woken: Arc<Condvar>,
}

impl Instance {
    fn new() -> io::Result<Arc<Instance>> {
        let events = ProcessFile::new(inotify::new_inotify()?);
        Ok(Arc::new(Instance { events, table: Mutex::default() }))
    }

    fn of_process() -> io::Result<Arc<Instance>> {
        let mut shared = INSTANCE.get().lock();
        if let Some(instance) = shared.upgrade() {
            return Ok(instance);
        }
        let instance = Instance::new()?;
        *shared = Arc::downgrade(&instance);
        Ok(instance)
    }

    fn read(&self, timeout: Duration) -> io::Result<Vec<WatchEvent>> {
        let millis = timeout.as_micros().div_ceil(1000) as i32;
        match inotify::watch_events(self.events.get()?, millis) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(Vec::new()),
            read => read,
        }
    }
}

impl Table {
    fn deliver(&mut self, event: &WatchEvent) {
        let routes = match event {
            WatchEvent::Changed { watch } => self.routes.range(Route::of_watch(*watch)),
            WatchEvent::Entry { watch, name } => {
                self.routes.range(Route::of_shard(*watch, ShardId::of_file(name)))
            }
            WatchEvent::Overflow => self.routes.range::<Route, _>(..),
        };
        for route in routes {
            let subscriber = self.subscribers.get_mut(&route.id);
            let subscriber = subscriber.expect("routes are removed with their subscriber");
            if !matches!(event, WatchEvent::Changed { .. }) {
                subscriber.is_outdated = true;
            }
            subscriber.has_changed = true;
            if self.sleeping.remove(&route.id) {
                subscriber.woken.notify_one();
            }
        }
    }

    /// Wakes a waiter to read the events, if none does (invariant 2). Every waiter calls this when
    /// it leaves, because it may have been chosen itself.
    fn choose_reader(&self) {
        if !self.has_reader
            && let Some(id) = self.sleeping.first()
        {
            self.subscribers[id].woken.notify_one();
        }
    }
}

/// A subscription to the changes of one shard.
#[derive(Debug)]
pub(crate) struct Inotify {
    instance: Arc<Instance>,
    /// Weak, because the waiter may keep reading events for a second after the end.
    dir: Weak<Dir>,
    shard: ShardId,
    id: u64,
}

impl Inotify {
    pub(crate) fn new(dir: &Arc<Dir>, shard: ShardId) -> io::Result<Inotify> {
        Inotify::subscribe(Instance::of_process()?, dir, shard)
    }

    fn subscribe(instance: Arc<Instance>, dir: &Arc<Dir>, shard: ShardId) -> io::Result<Inotify> {
        let mut table = instance.table.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.subscribers.insert(id, Subscriber::default());
        drop(table);
        let inotify = Inotify { instance, dir: Arc::downgrade(dir), shard, id };
        inotify.watch(&mut inotify.instance.table.lock())?;
        Ok(inotify)
    }

    fn route(&self, watch: Watch) -> Route {
        Route { watch, shard: self.shard, id: self.id }
    }

    /// Watches the directory and the subscriber's files. The lock keeps other subscribers from
    /// removing a watch that the kernel has just returned.
    fn watch(&self, table: &mut Table) -> io::Result<()> {
        let subscriber = table.subscribers.get_mut(&self.id).ok_or(ErrorKind::NotFound)?;
        let events = self.instance.events.get()?;
        let dir = self.dir.upgrade().ok_or(ErrorKind::NotFound)?;
        let path = dir.real_path();
        let mut watches = BTreeSet::from([inotify::watch_dir(events, &path)?]);
        let mut result = Ok(());
        for name in &subscriber.files {
            match inotify::watch_file(events, &path.join(name)) {
                Ok(watch) => {
                    watches.insert(watch);
                }
                // The directory's watch reports the file when it appears.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => result = Err(error),
            }
        }
        subscriber.is_outdated = false;
        table.routes.extend(watches.iter().map(|&watch| self.route(watch)));
        let unused = &subscriber.watches - &watches;
        subscriber.watches = watches;
        self.unwatch(table, unused);
        result
    }

    /// Ends these subscriptions, and removes each watch that has no other (invariant 3).
    fn unwatch(&self, table: &mut Table, watches: BTreeSet<Watch>) {
        for watch in watches {
            table.routes.remove(&self.route(watch));
            if table.routes.range(Route::of_watch(watch)).next().is_none()
                && let Ok(events) = self.instance.events.get()
            {
                let _was_gone = events.rm_watch(watch);
            }
        }
    }

    /// Returns whether the shard may have changed; `None` if the watch has ended or failed.
    fn wait_for_change(&self, timeout: Duration) -> Option<bool> {
        let start = Instant::now();
        let mut table = self.instance.table.lock();
        let has_changed = loop {
            let Some(subscriber) = table.subscribers.get_mut(&self.id) else { break None };
            let left = timeout.saturating_sub(start.elapsed());
            if subscriber.has_changed || left.is_zero() {
                break Some(std::mem::take(&mut subscriber.has_changed));
            }
            let woken = Arc::clone(&subscriber.woken);
            if table.has_reader {
                table.sleeping.insert(self.id);
                table = woken.wait_timeout(table, left);
                table.sleeping.remove(&self.id);
                continue;
            }
            table.has_reader = true;
            drop(table);
            let events = self.instance.read(left);
            table = self.instance.table.lock();
            table.has_reader = false;
            let Ok(events) = events else { break None };
            for event in &events {
                table.deliver(event);
            }
        };
        table.choose_reader();
        // Before the caller reads the files, so that no write falls between its read and the watch.
        if table.subscribers.get(&self.id)?.is_outdated {
            self.watch(&mut table).ok()?;
        }
        has_changed
    }
}

impl DirWatch for Inotify {
    fn set_files(&self, files: Vec<String>) {
        let mut table = self.instance.table.lock();
        let Some(subscriber) = table.subscribers.get_mut(&self.id) else { return };
        subscriber.files = files;
        if self.watch(&mut table).is_err() {
            drop(table);
            self.end();
        }
    }

    fn wait(&self) -> bool {
        let is_watched = self.wait_for_change(WAIT).is_some();
        if !is_watched {
            self.end();
        }
        is_watched
    }

    fn end(&self) {
        // In a forked child, the lock may be held forever.
        if self.instance.events.get().is_err() {
            return;
        }
        let mut table = self.instance.table.lock();
        let Some(subscriber) = table.subscribers.remove(&self.id) else { return };
        table.sleeping.remove(&self.id);
        subscriber.woken.notify_one();
        self.unwatch(&mut table, subscriber.watches);
    }
}

impl Drop for Inotify {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use super::*;

    const NEVER: Duration = Duration::from_secs(120);

    fn state(shard: u16) -> String {
        format!("s{shard:05}-state")
    }

    /// A directory with two shards, and an instance that no other test uses.
    struct Fixture {
        temp: tempfile::TempDir,
        dir: Arc<Dir>,
        instance: Arc<Instance>,
    }

    impl Fixture {
        fn new() -> Fixture {
            let temp = tempfile::tempdir().unwrap();
            let dir = Arc::new(Dir::new(temp.path().to_path_buf()));
            let fixture = Fixture { temp, dir, instance: Instance::new().unwrap() };
            fixture.write("s00001-state");
            fixture.write("s00002-state");
            fixture
        }

        fn write(&self, name: &str) {
            fs::write(self.temp.path().join(name), "new").unwrap();
        }

        fn subscribe(&self, shard: u16) -> Inotify {
            let instance = Arc::clone(&self.instance);
            let inotify = Inotify::subscribe(instance, &self.dir, ShardId(shard)).unwrap();
            inotify.set_files(vec![state(shard)]);
            inotify
        }

        fn has_changed(&self, inotify: &Inotify) -> bool {
            for event in self.instance.read(Duration::ZERO).unwrap() {
                self.instance.table.lock().deliver(&event);
            }
            inotify.wait_for_change(Duration::ZERO).unwrap()
        }
    }

    #[test]
    fn only_the_files_of_its_own_shard_wake_a_waiter() {
        let it = Fixture::new();
        let one = it.subscribe(1);
        it.write("s00002-state");
        assert!(it.instance.read(Duration::ZERO).unwrap().is_empty());
        it.write("s00002-new");
        assert!(!it.has_changed(&one));
        for name in ["s00001-state", "s00001-new"] {
            it.write(name);
            assert!(it.has_changed(&one) && !it.has_changed(&one));
        }
    }

    #[test]
    fn a_watch_lasts_until_its_last_subscriber_ends() {
        let it = Fixture::new();
        let [first, second] = [1, 1].map(|shard| it.subscribe(shard));
        first.end();
        assert!(!first.wait() && !it.has_changed(&second));
        it.write("s00001-state");
        assert!(it.has_changed(&second));
        drop(second);
        assert_eq!(it.instance.read(Duration::ZERO).unwrap().len(), 2, "both watches have ended");
    }

    #[test]
    fn a_replaced_file_is_watched_again_even_after_an_overflow() {
        let it = Fixture::new();
        let [one, two] = [1, 2].map(|shard| it.subscribe(shard));
        for overflows in [false, true] {
            it.write("copy");
            it.dir.rename("copy", "s00001-state").unwrap();
            if overflows {
                it.instance.read(Duration::ZERO).unwrap();
                it.instance.table.lock().deliver(&WatchEvent::Overflow);
            }
            assert!(it.has_changed(&one) && !it.has_changed(&one));
            assert_eq!(it.has_changed(&two), overflows);
            it.write("s00001-state");
            assert!(it.has_changed(&one));
        }
    }

    #[test]
    fn the_reader_wakes_other_waiters_and_hands_over_when_it_leaves() {
        for order in [[1, 2], [2, 1]] {
            let it = Fixture::new();
            let wait = |inotify: Inotify| thread::spawn(move || inotify.wait_for_change(NEVER));
            let [one, two] = [1, 2].map(|shard| it.subscribe(shard));
            let reader = wait(one);
            spin_until!(it.instance.table.lock().has_reader);
            let mut waiters = BTreeMap::from([(1, reader), (2, wait(two))]);
            spin_until!(!it.instance.table.lock().sleeping.is_empty());
            for shard in order {
                it.write(&state(shard));
                spin_until!(waiters[&shard].is_finished());
                assert_eq!(waiters.remove(&shard).unwrap().join().unwrap(), Some(true));
            }
        }
    }
}
