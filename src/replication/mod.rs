//! Log shipping and shards; see the [manual](crate::manual::replication).
//!
//! ```text
//! Log ─► Feed ─► WalShipper ═══ Transport ═══ Follower ─► Replica
//! ```
//!
//! A [`WalShipper`] serves a log's durable batches, and a [`Follower`] writes them to a replica.
//! Shipping is asynchronous: an append never waits for a follower. A [`ShardRouter`] spreads keys
//! over several logs.
//!
//! ```
//! use std::time::Duration;
//! use ringwal::Log;
//! use ringwal::replication::{Follower, InProcessTransport, WalShipper};
//!
//! let dir = tempfile::tempdir()?;
//! let log = Log::open(dir.path().join("leader"))?;
//! let seq = log.append("one")?;
//!
//! let shipper = WalShipper::new(log.consumers());
//! let mut follower = Follower::open(dir.path().join("standby"), "standby")?;
//! let (near, far) = InProcessTransport::pair();
//! std::thread::scope(|scope| {
//!     scope.spawn(|| shipper.serve(near));
//!     follower.catch_up(far)
//! })?;
//! assert!(shipper.wait_for("standby", seq, Duration::ZERO)?);
//!
//! follower.promote(0)?;
//! assert_eq!(Log::open(dir.path().join("standby"))?.append("two")?, seq.next());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Limits
//!
//! Every message is verified by its checksum before anything is written. A request has at most
//! 16 KiB, and a reply about 2 MiB plus one batch, up to 1.1 GiB. A follower reads 8 MiB ahead.
//!
//! A pause of the process, such as SIGSTOP, counts for at most an eighth of its own timeout for a
//! message, but fully towards that of [`WalShipper::wait_for`].

mod confirm;
mod follower;
mod inbox;
mod patience;
mod protocol;
mod router;
mod session;
mod shard_creation;
mod shipper;
mod stream;
mod transport;

pub use crate::engine::consumer::feed::{Feed, Update};
#[doc(hidden)]
pub use crate::engine::consumer::owner::ArchiveId;
pub use crate::engine::copy::replica::Replica;
pub use crate::engine::manifest::summary::{LogIdentity, RetentionPoint};
pub use crate::engine::read::batches::Batches;
pub use crate::format::consumer_table::{ConsumerTable, ConsumerTableError};
pub use crate::format::history::{Comparison, Epoch, EpochReason, History};
pub use crate::shard::ShardId;
pub use follower::{Follower, Progress};
#[cfg(feature = "machine")]
pub(crate) use protocol::check_name;
pub use router::ShardRouter;
#[cfg(feature = "sim")]
pub use shipper::SimSession;
pub use shipper::WalShipper;
pub use stream::StreamTransport;
pub use transport::{InProcessTransport, Transport};
