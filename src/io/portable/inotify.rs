//! A directory watch based on inotify.
//!
//! Threading: one thread waits; any may end the watch.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::io::DirWatch;
use crate::sys::{DirEvent, dir_events, unwatch_dir, watch_dir};

/// The maximum length of a wait. Linux before 6.0 does not report io_uring writes, and some file
/// systems do not report writes by other machines.
const WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Inotify {
    events: File,
    watch: i32,
}

impl Inotify {
    pub(super) fn new(dir: &Path) -> io::Result<Inotify> {
        let (events, watch) = watch_dir(dir)?;
        Ok(Inotify { events, watch })
    }
}

impl DirWatch for Inotify {
    fn wait(&self, matters: &dyn Fn(&str) -> bool) -> bool {
        let start = Instant::now();
        loop {
            let left = WAIT.saturating_sub(start.elapsed()).as_millis() as i32;
            let events = match dir_events(&self.events, left) {
                Ok(events) => events,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return false,
            };
            if events.contains(&DirEvent::End) {
                return false;
            }
            let counts = |event: &DirEvent| match event {
                DirEvent::Entry(name) => matters(name),
                DirEvent::Unknown | DirEvent::End => true,
            };
            if events.iter().any(counts) {
                return true;
            }
        }
    }

    fn end(&self) {
        unwatch_dir(&self.events, self.watch);
    }
}
