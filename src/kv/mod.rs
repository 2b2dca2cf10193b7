//! A durable key-value store whose only file format is the log.
//!
//! Every put and delete is one record, and the newest record of a key determines its value. An
//! in-memory hash index maps each key to the location of that record.
//!
//! ```
//! use ringwal::kv::{DataWal, WriteBatch};
//!
//! let dir = tempfile::tempdir()?;
//! let store = DataWal::open(dir.path().join("store"))?;
//! store.put("apple", "green")?; // durable when this returns
//!
//! let mut batch = WriteBatch::new();
//! batch.put("pear", "yellow")?.delete("apple")?;
//! store.write(&batch)?; // both or neither, with one sync
//!
//! assert_eq!(store.get("pear")?.as_deref(), Some(&b"yellow"[..]));
//! assert_eq!(store.get("apple")?, None);
//! store.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Invariants
//!
//! 1. *Order.* Sequence numbers define the order of writes. A writer gets its number while it holds
//!    the key's shard lock. The record enters the index once it has the requested durability. A
//!    lower number never replaces a higher one, even that of a delete.
//! 2. *Readers see only written records.* An index entry points to a record that has reached the
//!    operating system (`Written`) or stable storage (`Synced`), as its writer requested. Every
//!    value read is therefore explained by a prefix of the log, and a power loss removes only a
//!    suffix.
//! 3. *No wrong bytes.* A get is one positional read, which verifies the record's checksum and
//!    compares its key. Damage is reported as an error with file and offset, never as other bytes
//!    or as `None`.
//! 4. *A hash identifies its key.* It is 128 bits of BLAKE3, keyed randomly at each open. Among 2³²
//!    keys the chance of a collision is 2⁻⁶⁵, and a get compares the key.
//! 5. *Compaction copies only the newest record of a key*, while it holds the key's shard lock and
//!    no newer record has a number. A log with both the copy and the original therefore replays to
//!    the same store by rule 1 alone. A copy is [marked](KvRecord::Copy) for the sake of consumers.
//! 6. *Segments are removed oldest first*, and only once everything appended so far is durable.
//!    That includes whatever supersedes a record in the segment: its copy, or a write that
//!    compaction saw. A delete can be removed with its segment, because the records that it deletes
//!    are in that segment or an earlier one.
//! 7. *A snapshot pins its segments.* Compaction continues, but a segment that the snapshot may
//!    read is removed only when the snapshot is dropped.
//!
//! A crash during compaction leaves copies with or without their originals. Both replay to the same
//! store.
//!
//! # Concurrency
//!
//! Every method takes `&self` and may be called from any thread. A reader waits for its own read
//! and for index updates, never for a sync. Concurrent writes share a group commit; writers of one
//! key are serialized only until they have their sequence numbers. The `_async` methods block no
//! thread, and depend on no particular [runtime](crate::manual::tasks#runtimes).
//!
//! # Disk space
//!
//! A background thread [compacts](DataWalBuilder::compact_above_percent) the store, which
//! [bounds the log's size](crate::manual::retention#the-size-bound).
//!
//! - Near the bound, writes get backpressure: they proceed only as compaction makes progress.
//!   [`try_submit`](DataWal::try_submit) returns [`QueueFull`](crate::Error::QueueFull) instead of
//!   waiting. Writes that are already in progress can exceed the bound by their own size.
//! - A write that finds the disk full waits for a compaction and retries. It fails with
//!   [`NoSpace`](crate::Error::NoSpace) only if compaction cannot free enough; see
//!   [Plan disk space](crate::manual::production#plan-disk-space).
//! - Preallocated files come on top of the bound: the unused end of the active segment, one spare,
//!   and the [emergency segments](DataWalBuilder::reserve_segments).
//! - The bound excludes segments that a [`Snapshot`] pins or a consumer holds, and is not enforced
//!   while [compaction fails](DataWal::compaction_failure). None of these blocks writers.
//! - If the store is above the bound when it is opened, or when a consumer catches up, it shrinks
//!   in the background. Writes are throttled only for the garbage that they add meanwhile.
//!
//! # Memory and limits
//!
//! The index takes 42 to 85 bytes per key, whatever the size of keys and values: 37 bytes per
//! bucket, in tables that are at least seven sixteenths full. After deletes it takes up to 113,
//! until a table shrinks. [`Stats::index_bytes`] reports the total. A snapshot takes 20 bytes per
//! key.
//!
//! glibc keeps freed memory resident. With `MALLOC_MMAP_THRESHOLD_=65536` in the environment, it
//! returns most of what the index frees.
//!
//! A put needs twice the size of its value in memory, and a get once. `keys` and `items` hold all
//! results in memory, and `iter` one at a time. `export_jsonl` and `compact_to` need 60 bytes per
//! key for sorting, plus the larger of 64 MiB and 32 bytes per key.
//!
//! There are no range queries; only exports, `keys` and `items` are sorted. A [`DataReader`] shows
//! the store as of the moment it was opened, and does not follow a writer.

// | file | purpose |
// |---|---|
// | `builder` | options and their bounds |
// | `handle`, `store` | the open store: get, snapshots, open and close |
// | `at`, `write` | the write path: blocking, submitted and async |
// | `write_gate`, `pending_writes` | writes in progress; writes that no thread waits for |
// | `record`, `batch` | the bytes of a put, a delete and a copy; write batches |
// | `index` | the location of each key's newest record; write ordering |
// | `snapshot`, `sort` | all keys as of one number; sorting by key |
// | `compact`, `plan` | compaction in place: the steps, and how far |
// | `damaged` | the damaged records that stop a compaction |
// | `copy` | the live records in a new store |
// | `partial` | files that are renamed when they are complete |
// | `jsonl`, `json_line` | export and import as JSON lines |
// | `reader` | read-only access without the lock |

mod at;
mod batch;
mod builder;
mod compact;
mod copy;
mod damaged;
mod handle;
mod index;
mod json_line;
mod jsonl;
pub(crate) mod partial;
mod pending_writes;
mod plan;
mod reader;
mod record;
mod snapshot;
mod sort;
mod stats;
mod store;
mod write;
mod write_gate;

pub use at::At;
pub use batch::WriteBatch;
pub use builder::DataWalBuilder;
pub use compact::Compacted;
pub use copy::CopyStats;
pub use damaged::DamagedRecord;
pub use handle::DataWal;
pub use reader::DataReader;
pub use record::{KEY_BYTES_MAX, KvRecord, VALUE_BYTES_MAX};
pub use snapshot::{Items, Snapshot};
pub use stats::Stats;
