//! Parts of the lab's reports: number formats, table rows, options and result files.

pub(crate) mod options;
pub(crate) mod quantity;
pub(crate) mod result_file;
pub(crate) mod rows;
