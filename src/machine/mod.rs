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
// | `builder`, `handle` | the public interface |
// | `state` | applies and logs commands, and waits until their effects may be shown |
// | `snapshot` | takes snapshots and truncates the log |
// | `chunks` | a snapshot as a stream of bytes over records |
// | `replay` | rebuilds the state from the log |
// | `codec` | MessagePack, and panics in the user's code |
//
// `format/machine.rs` specifies the records.

mod builder;
mod chunks;
mod codec;
mod handle;
mod replay;
mod snapshot;
mod state;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub use builder::DurableBuilder;
pub use handle::Durable;

/// State that changes only through commands. [`Default`] is the state before the first command, and
/// [`Clone`] must give a copy that later commands do not change.
///
/// # Encoding
///
/// - Values are stored as MessagePack. A command has at most 64 MiB (`record_bytes_max`) and 128
///   levels of nesting. The state has any size and 256 levels of structs and collections, each with
///   fewer than 2^32 elements. An enum that contains itself thousands of times overflows the stack.
/// - A string takes twice its memory while it is loaded.
/// - Skipped fields come back as their default, and `Some(None)` and `Some(())` as `None`.
///   [`apply`](Self::apply) gets each command as it will be replayed.
pub trait StateMachine:
    Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// A request to change the state.
    type Command: Serialize + DeserializeOwned;

    /// The outcome of a command. It is not stored.
    type Reply;

    /// Raise this whenever [`apply`](Self::apply) or [`Default`] changes what a logged command
    /// does. Commands of another version are never replayed; snapshots of an earlier one are
    /// loaded.
    const VERSION: u32 = 0;

    /// Changes the state. Opening the log calls this again for each command after the last
    /// snapshot, so the result must depend only on the state and the command: put times and random
    /// numbers in the command, and do no I/O. To refuse a command, return an error as the reply.
    fn apply(&mut self, command: &Self::Command) -> Self::Reply;
}
