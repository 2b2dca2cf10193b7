//! State in memory that survives a crash; see the [manual](crate::manual::machine).
//!
//! Implement [`StateMachine`] for the state, and open it as a [`Durable`]. Each command is logged
//! before its reply is returned. Snapshots are stored in the log too, so followers, backups and the
//! archive copy them.
//!
//! ```
//! use ringwal::machine::{Durable, StateMachine};
//!
//! #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Command = u64;
//!     type Reply = u64;
//!
//!     fn apply(&mut self, step: &u64) -> u64 {
//!         self.0 += step;
//!         self.0
//!     }
//! }
//!
//! let dir = tempfile::tempdir()?;
//! let counter = Durable::<Counter>::open(dir.path())?;
//! assert_eq!(counter.execute(&5)?, 5);
//! counter.close()?;
//! assert_eq!(Durable::<Counter>::open(dir.path())?.read(|counter| counter.0)?, 5);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// | file | job |
// |---|---|
// | `builder`, `handle`, `ticket` | the public interface |
// | `state` | applies and logs commands |
// | `lock`, `fifo` | the lock around the state, and the order of futures |
// | `confirm` | waits until the effects of a command may be shown |
// | `snapshot` | takes snapshots and truncates the log |
// | `verify` | the checks before a snapshot is completed |
// | `chunks` | a snapshot as a stream of bytes over records |
// | `replay` | rebuilds the state from the log |
// | `codec` | MessagePack, and the comparison of values |
//
// `format/machine.rs` specifies the records.

mod builder;
mod chunks;
mod codec;
mod confirm;
mod fifo;
mod handle;
mod lock;
mod replay;
mod snapshot;
mod state;
mod ticket;
mod verify;

#[cfg(all(test, ringwal_shuttle))]
mod tests {
    mod model_check;
}

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use builder::DurableBuilder;
pub use handle::Durable;
pub use ticket::CommandCommit;

/// State that changes only through commands. [`Default`] is the state before the first command, and
/// [`Clone`] must give a copy that later commands do not change.
///
/// # Encoding
///
/// - Values are stored as MessagePack. A command has at most 64 MiB (`record_bytes_max`) and 128
///   levels of nesting. The state has any size and 256 levels of structs and collections, each with
///   fewer than 2^32 elements. With enums, options and newtypes, it has at most 8,192 levels.
/// - A string takes twice its memory while it is loaded.
/// - A command or a snapshot that would come back in another shape is refused. Fields that the type
///   always skips are exempt. [`apply`](Self::apply) gets the command as it comes back. The
///   [manual](crate::manual::machine#choosing-types) has details.
pub trait StateMachine:
    Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// A request to change the state.
    type Command: Serialize + DeserializeOwned;

    /// The outcome of a command. It is not stored.
    type Reply;

    /// Raise this whenever [`apply`](Self::apply) changes what a logged command does, and to remove
    /// a field. Commands of another version are never replayed. Snapshots of an earlier one are
    /// loaded, without the fields that are gone.
    const VERSION: u32 = 0;

    /// Changes the state. Opening the log calls this again for each command after the last
    /// snapshot, so the result must depend only on the state and the command: put times and random
    /// numbers in the command, do no I/O, and do not depend on the order of a hash map or set.
    /// [`DurableBuilder::check_replay`] tests that. To refuse a command, return an error as the
    /// reply.
    fn apply(&mut self, command: &Self::Command) -> Self::Reply;
}
