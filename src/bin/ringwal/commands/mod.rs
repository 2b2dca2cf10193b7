//! The commands that operate on a log. No command imports another.

pub(crate) mod append;
pub(crate) mod backup;
pub(crate) mod checkpoint;
pub(crate) mod consumers;
pub(crate) mod demote;
pub(crate) mod dump;
pub(crate) mod export;
pub(crate) mod follow;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod promote;
pub(crate) mod recover;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod salvage;
pub(crate) mod shell_files;
pub(crate) mod ship;
pub(crate) mod stat;
pub(crate) mod tail;
pub(crate) mod truncate;
pub(crate) mod verify;
