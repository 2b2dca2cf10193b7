//! What the commands `ringwal` and `ringwal-archive` share, so that they read and print values
//! alike. Not for other programs.

#[cfg(feature = "cli-support")]
pub mod anew;
#[cfg(feature = "cli-support")]
pub mod escape;
#[cfg(feature = "cli-support")]
pub mod hex;
#[cfg(feature = "cli-support")]
pub mod kept;
#[cfg(feature = "cli-support")]
pub mod left_out;
#[cfg(feature = "cli-support")]
pub mod output_file;
#[cfg(feature = "cli-support")]
pub mod output_pacer;
#[cfg(feature = "cli-support")]
pub mod parse;
pub mod pauses;
#[cfg(feature = "cli-support")]
pub mod printer;
pub mod private;
#[cfg(feature = "cli-support")]
pub mod replaced;
#[cfg(feature = "cli-support")]
pub mod time;

// These need no feature: they have no dependencies, and the archive's library uses some.
pub use crate::changes::{has_made_change, note_change};
pub use crate::engine::consumer::activity::Activity;
pub use crate::engine::copy::replace::maker::{Contents, Maker};
pub use crate::engine::copy::replace::old_logs::{OldLog, old_logs};
pub use crate::engine::copy::replace::{MakeError, NewLog, Replacement};
pub use crate::engine::copy::shard_set::ShardSet;
pub use crate::engine::dir::log_dir::log_dir;
pub use crate::engine::dir::look::{exists, is_directory, names_in};
pub use crate::engine::maintenance::disk_space::DiskSpace;
pub use crate::engine::manifest::history_file::check_history;
pub use crate::engine::manifest::state_file::state_bytes;
pub use crate::engine::read::stored_log::may_hold_state;
pub use crate::error::warnings::on_warning;
pub use crate::filesystem::encryption::{encryption_note, no_log_in};
pub use crate::filesystem::mount_warnings;
pub use crate::format::history::lineage::Lineage;
pub use crate::io::Disk;
pub use crate::segment::name::is_harmless;
pub use crate::shell::{absolute_word, argument_word, shell_word};
#[cfg(unix)]
pub use crate::sys::os_error;

/// A waker that unparks the calling thread.
pub fn thread_waker() -> std::task::Waker {
    crate::wakers::waker_of(crate::sync::thread::current())
}
