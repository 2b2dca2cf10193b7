//! Draws the throughput as SVG, with a panel of bars for each case.
//!
//! Each panel has its own scale, because the cases differ by a factor of more than 100.

use crate::results::{Comparison, Row};

const COLUMNS: usize = 3;

/// Lengths in pixels.
const MARGIN: usize = 14;
const LINE: usize = 20;
const PANEL_WIDTH: usize = 270;
const NAME_WIDTH: usize = 84;
const BAR_WIDTH_MAX: f64 = 124.0;

pub fn svg(comparisons: &[Comparison]) -> String {
    let mut panels = String::new();
    let mut top = MARGIN + 2 * LINE;
    for abreast in comparisons.chunks(COLUMNS) {
        for (column, comparison) in abreast.iter().enumerate() {
            panels += &panel(comparison, MARGIN + column * PANEL_WIDTH, top);
        }
        let bars = abreast.iter().map(|comparison| comparison.rows.len()).fold(0, usize::max);
        top += (1 + bars) * LINE + MARGIN;
    }
    let width = MARGIN + COLUMNS * PANEL_WIDTH;
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{top}"
 viewBox="0 0 {width} {top}" font-family="sans-serif" font-size="14">
<rect width="100%" height="100%" fill="white"/>
<text x="{MARGIN}" y="30" font-size="18">Durable appends per second
<tspan dx="6" font-size="14">(medians; each panel has its own scale)</tspan></text>
{panels}</svg>
"#
    )
}

fn panel(comparison: &Comparison, left: usize, top: usize) -> String {
    let Comparison { case, rows } = comparison;
    let highest = rows.iter().map(Row::per_second).fold(0.0, f64::max);
    let mut lines = vec![
        format!(r#"<g transform="translate({left} {top})">"#),
        format!(r#"<text y="12" font-weight="bold">{case}</text>"#),
    ];
    for (nth, row) in rows.iter().enumerate() {
        let y = (1 + nth) * LINE;
        let baseline = y + 12;
        let width = (row.per_second() / highest * BAR_WIDTH_MAX).round() as usize;
        let color = if nth == 0 { "#005aaa" } else { "#a8a8a8" };
        let after_bar = NAME_WIDTH + width + 4;
        lines.extend([
            format!(r#"<text y="{baseline}">{}</text>"#, row.name),
            format!(
                r#"<rect x="{NAME_WIDTH}" y="{y}" width="{width}" height="15" fill="{color}"/>"#
            ),
            format!(r#"<text x="{after_bar}" y="{baseline}">{}</text>"#, row.rate_text()),
        ]);
    }
    lines.join("\n") + "\n</g>\n"
}
