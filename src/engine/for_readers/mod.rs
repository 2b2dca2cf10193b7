//! What an open log keeps in memory for its readers. No acknowledgement depends on it.
//!
//! | file | job |
//! |---|---|
//! | `sparse_index` | where the batches are that were looked up |
//! | `batch_cache` | the newest records of streams, including those that are not written yet |
//! | `last_frames` | the batches that the tails of this process have yet to read |
//! | `proof` | how far the files prove that records are durable, and the requests for more |
//! | `truncations` | the cuts since a reader was created |

pub(crate) mod batch_cache;
pub(crate) mod last_frames;
pub(crate) mod proof;
pub(crate) mod sparse_index;
pub(crate) mod truncations;
