//! The manifest of a log: its `state` file and the values stored in it.
//!
//! | file | job |
//! |---|---|
//! | `state_file` | loads and atomically replaces the file |
//! | `known_slots` | notices a second writer by the state that it has stored |
//! | `cuts_file` | loads and replaces the cuts for which `state` has no space |
//! | `history_file` | loads and extends the history that `state` names |
//! | `small_file` | reads a file that the log can do without, past bad blocks |
//! | `unsynced_file` | tells another process what is durable elsewhere |
//! | `step_writer` | stores a step of the wall clock in both files |
//! | `log_clock` | measures the age of a record in log time |
//! | `checkpoint` | the user's checkpoint |
//! | `identity` | the log's kind and label |
//! | `summary` | what a copy takes from `state`: the log's identity and its retention point |

pub(crate) mod checkpoint;
pub(crate) mod cuts_file;
pub(crate) mod history_file;
pub(crate) mod identity;
pub(crate) mod known_slots;
pub(crate) mod log_clock;
pub(crate) mod small_file;
pub(crate) mod state_file;
pub(crate) mod step_writer;
pub(crate) mod summary;
pub(crate) mod unsynced_file;
