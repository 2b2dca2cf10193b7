//! A progress bar, shown only if standard error is a terminal.

use std::fmt;

use indicatif::{ProgressBar, ProgressState, ProgressStyle};

use crate::output::stdio::{stderr_is_terminal, stdout_is_terminal};

#[derive(Debug)]
pub(crate) struct Progress(Option<ProgressBar>);

impl Progress {
    /// Counts records, toward `total` if it is known. The bar is hidden if acknowledgements go to a
    /// terminal, because it would garble them.
    pub(crate) fn new(total: Option<u64>, acks: bool) -> Progress {
        if !stderr_is_terminal() || (acks && stdout_is_terminal()) {
            return Progress(None);
        }
        let (bar, template) = match total {
            Some(total) => (
                ProgressBar::new(total),
                "{bar:30} {pos}/{len} records, {rate} records/s, {eta} left",
            ),
            None => (ProgressBar::new_spinner(), "{spinner} {pos} records, {rate} records/s"),
        };
        // An invalid template only affects the bar's appearance.
        let style = ProgressStyle::with_template(template);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        let style = style.with_key("rate", |state: &ProgressState, out: &mut dyn fmt::Write| {
            // A formatting error only affects the bar's appearance.
            let _ = write!(out, "{:.0}", state.per_sec());
        });
        Progress(Some(bar.with_style(style)))
    }

    /// Progress toward `total` measurements.
    pub(crate) fn of_measurements(total: u64) -> Progress {
        Progress::of(total, "{bar:30} {pos}/{len} measured, {eta} left")
    }

    /// Progress toward `total` bytes.
    pub(crate) fn of_bytes(total: u64) -> Progress {
        Progress::of(total, "{bar:30} {binary_bytes}/{binary_total_bytes}, {eta} left")
    }

    /// Progress through segments, whose total comes with [`set`](Self::set).
    pub(crate) fn of_segments() -> Progress {
        Progress::of(1, "{bar:30} {percent}% of the segments searched")
    }

    fn of(total: u64, template: &str) -> Progress {
        if !stderr_is_terminal() {
            return Progress(None);
        }
        let style = ProgressStyle::with_template(template);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = ProgressBar::new(total).with_style(style);
        bar.tick();
        Progress(Some(bar))
    }

    /// Adds records, measurements or bytes.
    pub(crate) fn add(&self, records: u64) {
        if let Some(bar) = &self.0 {
            bar.inc(records);
        }
    }

    /// Shows `done` of `total`.
    pub(crate) fn set(&self, done: u64, total: u64) {
        if let Some(bar) = &self.0 {
            bar.update(|state| {
                state.set_len(total);
                state.set_pos(done);
            });
        }
    }

    /// Removes the bar, so that the next output starts at the beginning of the line.
    pub(crate) fn clear(&self) {
        if let Some(bar) = &self.0 {
            bar.finish_and_clear();
        }
    }
}
