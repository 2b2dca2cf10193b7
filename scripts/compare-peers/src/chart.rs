//! Draws the throughput, with a panel of bars for each case.
//!
//! Each panel has its own scale, because the cases differ by a factor of more than 100.

use std::path::Path;

use anyhow::Result;
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::results::{Comparison, Row};

const COLUMNS: usize = 3;
const OWN: RGBColor = RGBColor(0, 90, 170);
const OTHER: RGBColor = RGBColor(168, 168, 168);

pub fn draw(path: &Path, comparisons: &[Comparison]) -> Result<()> {
    let lines = comparisons.len().div_ceil(COLUMNS);
    let root = SVGBackend::new(path, (840, 40 + 120 * lines as u32)).into_drawing_area();
    root.fill(&WHITE)?;
    let title = "Durable appends per second (medians; each panel has its own scale)";
    let panels = root.titled(title, ("sans-serif", 22))?.split_evenly((lines, COLUMNS));
    for (area, comparison) in panels.iter().zip(comparisons) {
        draw_panel(area, comparison)?;
    }
    Ok(root.present()?)
}

fn draw_panel(area: &DrawingArea<SVGBackend, Shift>, comparison: &Comparison) -> Result<()> {
    let highest = comparison.rows.iter().map(Row::per_second).fold(0.0, f64::max);
    // The names are left of 0, and the longest bar ends at 1. Four bars fit.
    let mut chart = ChartBuilder::on(area)
        .caption(comparison.case.to_string(), ("sans-serif", 18, FontStyle::Bold))
        .margin(6)
        .build_cartesian_2d(-0.7..1.45, 4.0..0.0)?;
    let font = |side| TextStyle::from(("sans-serif", 17)).pos(Pos::new(side, VPos::Center));
    for (nth, row) in comparison.rows.iter().enumerate() {
        let middle = nth as f64 + 0.5;
        let end = row.per_second() / highest;
        let color = if nth == 0 { OWN } else { OTHER };
        let corners = [(0.0, middle - 0.4), (end, middle + 0.4)];
        chart.draw_series([Rectangle::new(corners, color.filled())])?;
        chart.draw_series([
            Text::new(row.name.to_owned(), (-0.04, middle), font(HPos::Right)),
            Text::new(row.rate_text(), (end + 0.04, middle), font(HPos::Left)),
        ])?;
    }
    Ok(())
}
