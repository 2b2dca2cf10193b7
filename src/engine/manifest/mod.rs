//! The manifest of a log: its `state` file and the values stored in it.
//!
//! | file | job |
//! |---|---|
//! | `state_file` | loads and atomically replaces the file |
//! | `history_file` | loads and extends the history that `state` names |
//! | `step_writer` | stores a step of the wall clock in both files |
//! | `checkpoint` | the user's checkpoint |
//! | `identity` | the log's kind and label |

pub(crate) mod checkpoint;
pub(crate) mod history_file;
pub(crate) mod identity;
pub(crate) mod log_clock;
pub(crate) mod state_file;
pub(crate) mod step_writer;
pub(crate) mod summary;
