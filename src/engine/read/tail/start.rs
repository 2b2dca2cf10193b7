//! The record at which a tail begins.

use crate::error::{Error, Result};
use crate::seq::Seq;

/// Where a [`Tail`](crate::Tail) begins.
///
/// ```
/// use ringwal::{Log, Seq, TailFrom};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// for word in ["a", "b", "c"] {
///     log.append(word)?;
/// }
/// log.checkpoint(Seq::new(1), "")?;
/// let begins = |from: TailFrom| log.tail(from).map(|tail| tail.next_seq().get());
/// assert_eq!((begins(TailFrom::First)?, begins(TailFrom::Checkpoint)?), (1, 2));
/// assert_eq!((begins(TailFrom::END)?, begins(TailFrom::Last(2))?), (4, 2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailFrom {
    /// At the first record that is not truncated.
    First,
    /// After the last checkpoint, or at the first record if there is none. If records after the
    /// checkpoint were freed, the tail fails with [`Error::Truncated`].
    Checkpoint,
    /// At the last N durable records.
    Last(
        /// The number of records, N.
        u64,
    ),
    /// At this record, which need not exist yet.
    Seq(
        /// Its sequence number.
        Seq,
    ),
}

impl TailFrom {
    /// After the last durable record, so the tail returns only new records.
    pub const END: TailFrom = TailFrom::Last(0);
}

impl From<Seq> for TailFrom {
    fn from(seq: Seq) -> TailFrom {
        TailFrom::Seq(seq)
    }
}

/// Resolves `from` to a sequence number.
pub(super) fn begin(
    from: TailFrom,
    first: Seq,
    checkpoint: Option<Seq>,
    durable: Seq,
) -> Result<Seq> {
    match from {
        TailFrom::First => Ok(first),
        TailFrom::Checkpoint => {
            begin(checkpoint.map_or(first, Seq::next).into(), first, None, durable)
        }
        TailFrom::Last(count) => {
            Ok(Seq::new(durable.next().get().saturating_sub(count)).max(first))
        }
        TailFrom::Seq(seq) if seq < first => Err(Error::Truncated { seq, first_seq: first }),
        TailFrom::Seq(seq) => Ok(seq),
    }
}
