//! Horizontal bar charts: named rows of ranges, dots or stacked bars on one axis.

use crate::lab::html::canvas::{Canvas, Drawn, FONT_SIZE, Side, draw, width_of};
use crate::lab::html::colors::ChartColor;
use crate::lab::html::lines::Axis;
use crate::output::exit::Failure;

#[derive(Clone, Debug)]
pub(crate) struct Bars {
    pub(crate) x: Axis,
    pub(crate) rows: Vec<Row>,
    /// Labelled reference lines.
    pub(crate) limits: Vec<(f64, String)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) spans: Vec<Span>,
    pub(crate) dots: Vec<(f64, ChartColor, String)>,
    /// The label at the right end.
    pub(crate) note: String,
}

/// One bar of a row.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) from: f64,
    pub(crate) to: f64,
    pub(crate) color: ChartColor,
    /// Half of its height, in pixels.
    pub(crate) half: f64,
    pub(crate) tip: String,
}

const ROW_HEIGHT: f64 = 26.0;
/// If the names need more than this share of the width, they go above their rows.
const NAMES_SHARE: f64 = 0.35;
const MARGIN: f64 = 8.0;

impl Bars {
    /// Draws the chart `width` pixels wide. The number of rows determines the height.
    pub(crate) fn draw(&self, width: f64, label: &str) -> Result<String, Failure> {
        let widest = |of: fn(&Row) -> &str| {
            self.rows.iter().map(|row| width_of(of(row))).fold(0.0, f64::max)
        };
        let stacked = widest(|row| &row.name) > width * NAMES_SHARE;
        let row_height = if stacked { ROW_HEIGHT * 1.6 } else { ROW_HEIGHT };
        let top = if self.limits.is_empty() { 0.5 * FONT_SIZE } else { 1.8 * FONT_SIZE };
        let bottom = top + row_height * self.rows.len() as f64;
        let left = if stacked { MARGIN } else { widest(|row| &row.name) + 2.0 * MARGIN };
        let right = width - widest(|row| &row.note) - 2.0 * MARGIN;
        let at = |value: f64| left + self.x.scale.at(value) * (right - left);
        draw((width, bottom + 3.2 * FONT_SIZE), label, |canvas| {
            self.draw_axis(canvas, (top, bottom), &at)?;
            for (place, row) in (0..).zip(&self.rows) {
                let middle = top + row_height * (f64::from(place) + 0.5);
                let (name, y) = if stacked {
                    ((0.0, middle - 0.8 * FONT_SIZE), middle + 0.5 * FONT_SIZE)
                } else {
                    ((0.0, middle), middle)
                };
                canvas.text(&row.name, name, Side::Left, ChartColor::Text)?;
                row.draw(canvas, y, &at)?;
                canvas.label(&row.note, (width, y), Side::Right)?;
            }
            Ok(())
        })
    }

    fn draw_axis(
        &self,
        canvas: &mut Canvas<'_>,
        (top, bottom): (f64, f64),
        at: &dyn Fn(f64) -> f64,
    ) -> Drawn {
        let ticks = self.x.ticks.clone().unwrap_or_else(|| self.x.scale.ticks(TICKS));
        let mut free_from = f64::NEG_INFINITY;
        for tick in ticks {
            let (x, text) = (at(tick), (self.x.show)(tick));
            canvas.line(&[(x, top), (x, bottom)], ChartColor::Grid, 1.0)?;
            let half = width_of(&text) / 2.0;
            if x - half >= free_from {
                canvas.label(&text, (x, bottom + 0.9 * FONT_SIZE), Side::Middle)?;
                free_from = x + half + MARGIN;
            }
        }
        let middle = f64::midpoint(at(0.0), at(f64::MAX));
        canvas.label(&self.x.title, (middle, bottom + 2.3 * FONT_SIZE), Side::Middle)?;
        for (value, name) in &self.limits {
            let x = at(*value);
            canvas.line(&[(x, top), (x, bottom)], ChartColor::Limit, 1.5)?;
            canvas.text(name, (x, 0.6 * FONT_SIZE), Side::Middle, ChartColor::Limit)?;
        }
        Ok(())
    }
}

impl Row {
    fn draw(&self, canvas: &mut Canvas<'_>, y: f64, at: &dyn Fn(f64) -> f64) -> Drawn {
        for Span { from, to, color, half, tip } in &self.spans {
            // Keep short spans visible.
            let (from, to) = (at(*from), at(*to).max(at(*from) + 1.0));
            canvas.bar((from, y - half), (to, y + half), *color)?;
            canvas.tip((f64::midpoint(from, to), y), (to - from).clamp(8.0, 14.0) / 2.0 + 2.0, tip);
        }
        for (value, color, tip) in &self.dots {
            let x = at(*value);
            canvas.dot((x, y), 4.5, *color)?;
            canvas.tip((x, y), 9.0, tip);
        }
        Ok(())
    }
}

const TICKS: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::html::scale::Scale;

    #[test]
    fn each_row_has_its_name_note_and_tips_in_both_widths() {
        let show = |value: f64| format!("{value:.0}");
        let x = Axis {
            title: "microseconds".into(),
            scale: Scale::log(1.0, 1000.0),
            ticks: None,
            show,
        };
        let span =
            Span { from: 5.0, to: 5.0, color: ChartColor::Log, half: 3.0, tip: "here".into() };
        let row = |name: &str| Row {
            name: name.into(),
            spans: vec![span.clone()],
            dots: vec![(5.0, ChartColor::Log, "p50".into())],
            note: "the end".into(),
        };
        let limits = vec![(10.0, "limit".to_owned())];
        let bars = Bars { x, rows: vec![row("one"), row("other")], limits };
        for width in [340.0, 900.0] {
            let svg = bars.draw(width, "rows").unwrap();
            for (part, count) in
                [(">\none\n<", 1), ("other", 1), ("the end", 2), ("class=\"tip\"", 4)]
            {
                assert_eq!(svg.matches(part).count(), count, "{part}");
            }
        }
    }
}
