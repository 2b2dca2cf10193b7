//! The reports of a run: printed lines, the time series, its bounds, its plot and its page.

pub(crate) mod bounds;
pub(crate) mod lines;
pub(crate) mod page;
pub(crate) mod plot;
pub(crate) mod time_series;
