//! The commands that work on a log. Each has its own file or folder and imports no other command.

pub(crate) mod append;
pub(crate) mod backup;
pub(crate) mod checkpoint;
pub(crate) mod dump;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod recover;
pub(crate) mod salvage;
pub(crate) mod shell_files;
pub(crate) mod stat;
pub(crate) mod tail;
pub(crate) mod truncate;
pub(crate) mod verify;
