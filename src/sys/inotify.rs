//! Watches of files and directories, on Linux.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::inotify::{AddWatchFlags as Flags, InitFlags, InotifyEvent};
pub(crate) use nix::sys::inotify::{Inotify as Events, WatchDescriptor as Watch};

use crate::sys::errno::os_error;
use crate::sys::streams::above_standard_streams;

/// What an inotify instance reports.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WatchEvent {
    /// A watched file was written, a watched directory was renamed, or the watch has ended.
    Changed { watch: Watch },
    /// An entry of a watched directory was created, renamed or removed.
    Entry { watch: Watch, name: String },
    /// The queue overflowed, so anything may have changed.
    Overflow,
}

/// Creates an inotify instance.
pub(crate) fn new_inotify() -> io::Result<Events> {
    let create =
        || Ok(OwnedFd::from(Events::init(InitFlags::IN_CLOEXEC).map_err(os_error)?).into());
    let file = above_standard_streams(create)?;
    // SAFETY: the descriptor is that of an inotify instance.
    Ok(unsafe { Events::from_owned_fd(file.into()) })
}

/// Watches the names in `dir`. An inode has only one watch.
pub(crate) fn watch_dir(events: &Events, dir: &Path) -> io::Result<Watch> {
    let names = Flags::IN_CREATE | Flags::IN_MOVED_TO | Flags::IN_DELETE;
    add_watch(events, dir, names | Flags::IN_MOVE_SELF | Flags::IN_ONLYDIR)
}

/// Like [`watch_dir`], for the writes of one file.
pub(crate) fn watch_file(events: &Events, file: &Path) -> io::Result<Watch> {
    add_watch(events, file, Flags::IN_MODIFY)
}

fn add_watch(events: &Events, path: &Path, mask: Flags) -> io::Result<Watch> {
    // Replacing the mask of an existing watch could lose a concurrent event.
    events.add_watch(path, mask | Flags::from_bits_retain(libc::IN_MASK_ADD)).map_err(os_error)
}

/// Waits for events for at most `millis` milliseconds. Only one thread at a time may call this.
pub(crate) fn watch_events(events: &Events, millis: i32) -> io::Result<Vec<WatchEvent>> {
    let timeout = PollTimeout::try_from(millis).map_err(io::Error::other)?;
    if poll(&mut [PollFd::new(events.as_fd(), PollFlags::POLLIN)], timeout).map_err(os_error)? == 0
    {
        return Ok(Vec::new());
    }
    let convert = |InotifyEvent { wd: watch, mask, name, .. }| match name {
        _ if mask.contains(Flags::IN_Q_OVERFLOW) => WatchEvent::Overflow,
        None => WatchEvent::Changed { watch },
        Some(name) => WatchEvent::Entry { watch, name: name.to_string_lossy().into_owned() },
    };
    Ok(events.read_events().map_err(os_error)?.into_iter().map(convert).collect())
}
