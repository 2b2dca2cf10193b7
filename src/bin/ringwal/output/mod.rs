//! Standard streams, record formats, JSON, progress bars and exit codes.

pub(crate) mod advice;
pub(crate) mod consumers;
pub(crate) mod damage;
pub(crate) mod diverged;
pub(crate) mod exit;
pub(crate) mod export_file;
pub(crate) mod export_line;
pub(crate) mod health;
pub(crate) mod intake;
pub(crate) mod json;
pub(crate) mod losses;
pub(crate) mod machine;
pub(crate) mod new_dir;
pub(crate) mod progress;
pub(crate) mod reading;
pub(crate) mod records;
pub(crate) mod relay;
pub(crate) mod selection;
pub(crate) mod shards;
pub(crate) mod shortage;
pub(crate) mod stdio;
pub(crate) mod stopping;
pub(crate) mod times;
pub(crate) mod usage;
pub(crate) mod view;
pub(crate) mod whole_records;
