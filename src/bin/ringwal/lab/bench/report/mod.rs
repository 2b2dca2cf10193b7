//! The reports of `bench`: terminal tables, JSON and the HTML page.

pub(crate) mod aged;
pub(crate) mod changed_options;
mod columns;
pub(crate) mod json;
pub(crate) mod page;
pub(crate) mod results;
pub(crate) mod table;
