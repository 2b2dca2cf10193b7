//! What the commands `ringwal` and `ringwal-archive` share, so that they read and print values
//! alike. Not for other programs.
//!
//! An installed `ringwal-archive` may be built with any later compatible version of this crate, so
//! keep what it uses.

#[cfg(feature = "cli-support")]
pub mod escape;
#[cfg(feature = "cli-support")]
pub mod left_out;
#[cfg(feature = "cli-support")]
pub mod parse;
#[cfg(feature = "cli-support")]
pub mod printer;
#[cfg(feature = "cli-support")]
pub mod time;

// These need no feature: they have no dependencies, and the archive's library uses some.
pub use crate::changes::{has_made_change, note_change};
pub use crate::engine::consumer::directory::may_hold_state;
pub use crate::error::shell_word::shell_word;
pub use crate::filesystem::encryption::{encryption_note, no_log_in};
pub use crate::filesystem::mount_warnings;
pub use crate::format::history::lineage::Lineage;
pub use crate::replication::shard_set::ShardSet;
pub use crate::segment::name::is_harmless;
