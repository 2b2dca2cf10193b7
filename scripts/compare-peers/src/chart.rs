//! Draws the results as a bar chart, with one group of bars for each case.

use std::path::Path;

use anyhow::Result;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::load::Sample;
use crate::{Case, Row, spread};

/// Blue for ringwal. The three differ in lightness as well.
const COLORS: [RGBColor; 3] =
    [RGBColor(0, 90, 170), RGBColor(235, 160, 40), RGBColor(140, 140, 140)];
const BAR_WIDTH: f64 = 0.27;

fn thousands(row: &Row) -> f64 {
    spread(row.rounds.iter().map(Sample::per_second))[1] / 1000.0
}

fn label(case: Case) -> String {
    let threads = if case.appenders == 1 { "thread" } else { "threads" };
    let size = match case.size {
        size if size % 1024 == 0 => format!("{} KiB", size / 1024),
        size => format!("{size} B"),
    };
    let busy = if case.busy_loops > 0 { ", busy" } else { "" };
    format!("{} {threads}, {size}{busy}", case.appenders)
}

pub fn draw(path: &Path, results: &[(Case, Vec<Row>)]) -> Result<()> {
    let root = SVGBackend::new(path, (760, 340)).into_drawing_area();
    root.fill(&WHITE)?;
    let highest = results.iter().flat_map(|(_, rows)| rows).map(thousands).fold(1.0, f64::max);
    let mut chart = ChartBuilder::on(&root)
        .caption("Durable appends per second (median of interleaved rounds)", ("sans-serif", 20))
        .margin(12)
        .margin_bottom(36)
        .build_cartesian_2d(0.0..results.len() as f64, 0.0..highest * 1.1)?;
    let font = |side| TextStyle::from(("sans-serif", 16)).pos(Pos::new(HPos::Center, side));
    for (nth, color) in COLORS.into_iter().enumerate() {
        let bars = results.iter().enumerate().map(|(group, (_, rows))| {
            (group as f64 + 0.5 + (nth as f64 - 1.5) * BAR_WIDTH, thousands(&rows[nth]))
        });
        let bar =
            |(left, top)| Rectangle::new([(left, 0.0), (left + BAR_WIDTH, top)], color.filled());
        chart
            .draw_series(bars.clone().map(bar))?
            .label(results[0].1[nth].name)
            .legend(move |(x, y)| Rectangle::new([(x, y - 6), (x + 16, y + 6)], color.filled()));
        chart.draw_series(bars.map(|(left, top)| {
            let text = if top < 10.0 { format!("{top:.1}k") } else { format!("{top:.0}k") };
            Text::new(text, (left + BAR_WIDTH / 2.0, top), font(VPos::Bottom))
        }))?;
    }
    for (group, &(case, _)) in results.iter().enumerate() {
        let (x, y) = chart.backend_coord(&(group as f64 + 0.5, 0.0));
        root.draw_text(&label(case), &font(VPos::Top), (x, y + 8))?;
    }
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::UpperLeft).label_font(("sans-serif", 16)).draw()?;
    Ok(root.present()?)
}
