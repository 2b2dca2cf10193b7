//! The catalog: which segments a reader can see, and their open files.
//!
//! | file | job |
//! |---|---|
//! | `segments` | the list of segments, of an open log or of a directory |
//! | `file_cache` | open segment files, and reads of single records |
//! | `borrowed` | a file that a reader uses without keeping it open |
//! | `state_watch` | detects truncations by another process |

pub(crate) mod borrowed;
pub(crate) mod file_cache;
pub(crate) mod segments;
pub(crate) mod state_watch;
