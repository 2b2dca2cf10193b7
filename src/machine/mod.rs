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
//!
//! # Rare cases
//!
//! **Random defaults.** `Default` may be random, and so may the default of a new field, because
//! `open` stores the resulting state in a snapshot. If that snapshot fails, the log still opens,
//! and `snapshot_failure()` reports it. Until one succeeds, a restart may draw other defaults than
//! a read has shown. If the cause is a full disk, commands fail meanwhile. If the state cannot be
//! encoded, commands are accepted, so that one of them can correct it; call `snapshot()`
//! afterwards.
//!
//! **Changed values that go undetected.** Values are compared by what they serialize, without the
//! order of collections. The comparison therefore cannot distinguish two values that
//! `skip_serializing_if` both leaves out. Nor can it distinguish untagged variants with the same
//! fields, unless that enum is the command itself.
//!
//! **Harmless values that are refused.** In a struct with `flatten`, a field that has both
//! `skip_deserializing` and `skip_serializing_if` is mistaken for data that decoding has lost. Mark
//! it with `skip` instead.
//!
//! **Harmless changes that are refused.** Raise `VERSION` to rename the variant that has `other`,
//! or to move a struct that has a field with `skip_deserializing`. The
//! [manual](crate::manual::machine#changing-the-code) lists the losses that go undetected.
//!
//! **Recursion inside serde.** Serde decodes the content of a type with `tag`, `untagged` or
//! `flatten` from its own buffer, where no limit on nesting applies. An untagged variant that
//! contains just its own enum, as in `Nested(Box<Self>)`, overflows the stack there on any value
//! that no earlier variant accepts, in every format. Give such an enum a tag.
//!
//! **Aliases** make the first open decode the state up to four more times. Each alias within a type
//! that uses `tag`, `untagged` or `flatten` adds a pass as far as its first use.
//!
//! **Futures that are not polled** can delay other calls, but not block them. When a slow `read`
//! ends, the futures that waited for it get a head start: up to 10 ms over threads, and 1 ms over
//! async reads. If you keep dozens of futures without polling them, new commands can also pause for
//! 20 ms after each slow `read`.
//!
//! **Your code on other threads.** `open` runs your code on the calling thread, unless the state
//! has more than 128 levels. Automatic snapshots and `snapshot()` use a background thread, which
//! has no async runtime, and takes 64 MiB of address space for its stack. Under `mlockall`, all of
//! that is resident. `close` may use another thread too.
//!
//! **Crashes during snapshots.** If a start finds two unfinished snapshots, they may be what ended
//! the program, for example through lack of memory. It reports that in `snapshot_failure()`, and
//! postpones the next snapshot until commands have added as many bytes as the unfinished ones have.
//!
//! **Large snapshots and lag limits.** One snapshot can be larger than a consumer's lag limit, and
//! would then make a healthy consumer lose its records. So the log lets each consumer exceed its
//! limit by twice the size of a snapshot. `ringwal consumers` can only estimate that allowance, and
//! may show a consumer closer to its limit than it is.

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
///   At most 255 `Some`s may lie directly around a `None`.
/// - A string takes twice its memory while it is loaded.
/// - A command or a snapshot that would come back in another shape is refused. Fields that the type
///   always skips are exempt. [`apply`](Self::apply) gets the command as it comes back. The
///   [manual](crate::manual::machine#choosing-types) has details.
///
/// # Types
///
/// - **`HashMap`, `HashSet`.** Good for lookups. If `apply` iterates, use `BTreeMap` or `BTreeSet`.
/// - **`Slab`.** It hands out other keys once it has been loaded from a snapshot. Use a map and a
///   counter.
/// - **`skip`, `skip_serializing`, `skip_deserializing`.** The field comes back as its default. If
///   `apply` needs it, as with an index, rebuild it on first use.
/// - **`untagged`.** A value is refused if it would be decoded as an earlier variant. Prefer a tag.
/// - **`tag`, `untagged`, `flatten`.** Serde buffers the content while it loads: 32 bytes for each
///   byte of a `Vec<u8>`. Keep large data out of such types. It cannot buffer a `u128` or `i128`;
///   use a plain enum, or `tag` with `content`.
/// - **`Arc`.** Makes the clone cheap, but each reference is stored and loaded as a copy of its
///   own. Store a shared value once, under an id.
/// - **`Arc<Mutex>`, shared atomics.** Avoid them. A command could change the clone that a snapshot
///   is writing, and only `check_replay` detects that.
/// - **`Vec<u8>`.** Several times as slow as a `String`, and up to twice as large. Use the crate
///   `serde_bytes`.
/// - **Numbers.** A type may be widened. An integer that does not fit a narrower one is a decoding
///   error, but a float rounds the stored number silently.
pub trait StateMachine:
    Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// A request to change the state.
    type Command: Serialize + DeserializeOwned;

    /// The outcome of a command. It is not stored.
    type Reply;

    /// Raise this whenever [`apply`](Self::apply) changes what a logged command does, and to remove
    /// a field or a variant. Commands of another version are never replayed. Snapshots of an
    /// earlier one are loaded, without the fields that are gone.
    const VERSION: u32 = 0;

    /// Changes the state. Opening the log calls this again for each command after the last
    /// snapshot, so the result must depend only on the state and the command: put times and random
    /// numbers in the command, do no I/O, and do not depend on the order of a hash map or set.
    /// [`DurableBuilder::check_replay`] tests that. To refuse a command, return an error as the
    /// reply.
    fn apply(&mut self, command: &Self::Command) -> Self::Reply;
}
