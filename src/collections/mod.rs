//! Collections whose memory follows their length.
//!
//! The standard collections never shrink by themselves, and they grow by moving all their items,
//! which stops every thread that waits for their lock. These are made of pages of bounded size.

// | file | purpose |
// |---|---|
// | `map` | a hash map, which can also be scanned a page at a time |
// | `queue` | a FIFO queue; shrinking a standard one |

mod map;
mod queue;

pub(crate) use map::{Cursor, PagedMap};
pub(crate) use queue::{PagedQueue, shrink_queue};
