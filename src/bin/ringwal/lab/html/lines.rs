//! Line charts, with each curve labelled at its end.

use crate::lab::html::canvas::{Canvas, Drawn, FONT_SIZE, Side, draw, width_of};
use crate::lab::html::colors::ChartColor;
use crate::lab::html::scale::{Scale, nines_of};
use crate::lab::report::quantity::{count, micros};
use crate::output::exit::Failure;

#[derive(Clone, Debug)]
pub(crate) struct Lines {
    pub(crate) x: Axis,
    pub(crate) y: Axis,
    pub(crate) curves: Vec<Curve>,
    /// Vertical markers: their common label, and their x values.
    pub(crate) marks: Option<(&'static str, Vec<f64>)>,
}

/// An axis, with the formatter for its values.
#[derive(Clone, Debug)]
pub(crate) struct Axis {
    pub(crate) title: String,
    pub(crate) scale: Scale,
    /// Overrides the ticks of the scale.
    pub(crate) ticks: Option<Vec<f64>>,
    pub(crate) show: fn(f64) -> String,
}

#[derive(Clone, Debug)]
pub(crate) struct Curve {
    pub(crate) name: String,
    pub(crate) color: ChartColor,
    pub(crate) points: Vec<(f64, f64)>,
    /// Whether its points are marked.
    pub(crate) dots: bool,
}

/// The plot area, in pixels.
struct Plot {
    left: f64,
    right: f64,
    top: f64,
    bottom: f64,
}

const MARGIN: f64 = 8.0;
/// The minimum vertical distance between curve labels.
const NAMES_APART: f64 = 15.0;

impl Lines {
    /// A chart without marks, whose y-axis fits the curves.
    pub(crate) fn new(x: Axis, curves: Vec<Curve>, title: &str, show: fn(f64) -> String) -> Lines {
        let scale = Scale::of(curves.iter().flat_map(|curve| &curve.points).map(|point| point.1));
        Lines { x, y: Axis::new(title, scale, show), curves, marks: None }
    }

    /// A chart of latency by percentile, whose curves have quantiles as their x values.
    pub(crate) fn of_tails(title: &str, curves: Vec<Curve>) -> Lines {
        let last = curves.iter().flat_map(|it| &it.points).map(|it| it.0).fold(0.99, f64::max);
        let show = |quantile: f64| format!("{} %", (quantile * 1e6).round() / 1e4);
        let x = Axis::new(title, Scale::Tail { nines: nines_of(last) }, show);
        Lines::new(x, curves, "latency", micros)
    }

    /// Draws the chart with `size` in pixels. `label` is its text for screen readers.
    pub(crate) fn draw(&self, size: (f64, f64), label: &str) -> Result<String, Failure> {
        // The names of many curves need more height.
        let size = (size.0, size.1.max(self.curves.len() as f64 * NAMES_APART + 6.0 * FONT_SIZE));
        draw(size, label, |canvas| {
            let plot = self.plot(size);
            self.draw_y_axis(canvas, &plot)?;
            self.draw_x_axis(canvas, &plot, size)?;
            for curve in &self.curves {
                self.draw_curve(canvas, &plot, curve)?;
            }
            self.draw_names(canvas, &plot)
        })
    }

    fn plot(&self, (width, height): (f64, f64)) -> Plot {
        let widest = |texts: &mut dyn Iterator<Item = f64>| texts.fold(0.0, f64::max);
        let ticks = self.y.scale.ticks(Y_TICKS);
        let left = widest(&mut ticks.iter().map(|tick| width_of(&(self.y.show)(*tick))));
        let right = widest(&mut self.curves.iter().map(|curve| width_of(&curve.name)));
        Plot {
            left: left + MARGIN,
            right: width - right - 2.0 * MARGIN,
            top: 2.2 * FONT_SIZE,
            bottom: height - 3.4 * FONT_SIZE,
        }
    }

    fn draw_y_axis(&self, canvas: &mut Canvas<'_>, plot: &Plot) -> Drawn {
        canvas.label(&self.y.title, (0.0, FONT_SIZE / 2.0 + 1.0), Side::Left)?;
        for tick in self.y.scale.ticks(Y_TICKS) {
            let y = plot.y(&self.y, tick);
            canvas.line(&[(plot.left, y), (plot.right, y)], ChartColor::Grid, 1.0)?;
            canvas.label(&(self.y.show)(tick), (plot.left - MARGIN, y), Side::Right)?;
        }
        Ok(())
    }

    fn draw_x_axis(
        &self,
        canvas: &mut Canvas<'_>,
        plot: &Plot,
        (width, height): (f64, f64),
    ) -> Drawn {
        let ticks = self.x.ticks.clone().unwrap_or_else(|| self.x.scale.ticks(X_TICKS));
        let mut free_from = f64::NEG_INFINITY;
        for tick in ticks {
            let (x, text) = (plot.x(&self.x, tick), (self.x.show)(tick));
            let half = width_of(&text) / 2.0;
            canvas.line(&[(x, plot.bottom), (x, plot.bottom + 4.0)], ChartColor::Neutral, 1.0)?;
            // Skip labels that would overlap.
            if x - half >= free_from {
                canvas.label(&text, (x, plot.bottom + 1.2 * FONT_SIZE), Side::Middle)?;
                free_from = x + half + MARGIN;
            }
        }
        let middle =
            f64::midpoint(plot.left, plot.right).min(width - width_of(&self.x.title) / 2.0);
        canvas.label(&self.x.title, (middle, height - 0.6 * FONT_SIZE), Side::Middle)?;
        if let Some((name, marks)) = &self.marks {
            for mark in marks {
                let x = plot.x(&self.x, *mark);
                canvas.line(&[(x, plot.top), (x, plot.bottom)], ChartColor::Neutral, 1.0)?;
                canvas.tip((x, plot.top), 6.0, &format!("{name} at {}", (self.x.show)(*mark)));
            }
            if let Some(first) = marks.first() {
                let x = plot.x(&self.x, *first).min(plot.right - width_of(name));
                canvas.label(name, (x + 4.0, plot.top + FONT_SIZE / 2.0), Side::Left)?;
            }
        }
        Ok(())
    }

    fn draw_curve(&self, canvas: &mut Canvas<'_>, plot: &Plot, curve: &Curve) -> Drawn {
        let place = |&(x, y): &(f64, f64)| (plot.x(&self.x, x), plot.y(&self.y, y));
        let places: Vec<_> = curve.points.iter().map(place).collect();
        if places.len() > 1 {
            let width = if curve.color == ChartColor::Limit { 1.5 } else { 2.25 };
            canvas.line(&places, curve.color, width)?;
        }
        // A single point is invisible without a dot.
        let dots = curve.dots || places.len() == 1;
        for (at, (x, y)) in places.into_iter().zip(&curve.points) {
            if dots {
                canvas.dot(at, 3.25, curve.color)?;
            }
            let (x, y) = ((self.x.show)(*x), (self.y.show)(*y));
            canvas.tip(at, 9.0, &format!("{}, {x} {}: {y}", curve.name, self.x.title));
        }
        Ok(())
    }

    /// Labels the ends of the curves, avoiding overlaps.
    fn draw_names(&self, canvas: &mut Canvas<'_>, plot: &Plot) -> Drawn {
        let end = |curve: &&Curve| Some(plot.y(&self.y, curve.points.last()?.1));
        let mut named: Vec<(f64, &Curve)> =
            self.curves.iter().filter_map(|curve| Some((end(&curve)?, curve))).collect();
        named.sort_by(|one, other| one.0.total_cmp(&other.0));
        let heights: Vec<f64> = named.iter().map(|it| it.0).collect();
        for (y, (_, curve)) in apart(&heights, (plot.top, plot.bottom)).into_iter().zip(named) {
            canvas.text(&curve.name, (plot.right + MARGIN, y), Side::Left, curve.color)?;
        }
        Ok(())
    }
}

impl Axis {
    pub(crate) fn new(title: &str, scale: Scale, show: fn(f64) -> String) -> Axis {
        Axis { title: title.to_owned(), scale, ticks: None, show }
    }

    /// A logarithmic axis from `least`, with a label at each of the `counts`.
    pub(crate) fn of_counts(title: &str, least: f64, counts: Vec<f64>) -> Axis {
        let scale = Scale::log(least, counts.iter().copied().fold(1.0, f64::max));
        Axis { ticks: Some(counts), ..Axis::new(title, scale, count) }
    }
}

impl Plot {
    fn x(&self, axis: &Axis, value: f64) -> f64 {
        self.left + MARGIN + axis.scale.at(value) * (self.right - self.left - MARGIN)
    }

    fn y(&self, axis: &Axis, value: f64) -> f64 {
        self.bottom - axis.scale.at(value) * (self.bottom - self.top)
    }
}

/// Spreads sorted label positions apart, keeping them between `top` and `bottom`.
fn apart(heights: &[f64], (top, bottom): (f64, f64)) -> Vec<f64> {
    let mut placed: Vec<f64> = heights.to_vec();
    for at in 1..placed.len() {
        placed[at] = placed[at].max(placed[at - 1] + NAMES_APART);
    }
    let mut limit = bottom;
    for height in placed.iter_mut().rev() {
        *height = height.min(limit).max(top);
        limit = *height - NAMES_APART;
    }
    placed
}

const X_TICKS: usize = 6;
const Y_TICKS: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_near_their_curves_and_do_not_touch() {
        let placed = apart(&[10.0, 12.0, 90.0, 99.0], (0.0, 100.0));
        assert_eq!(placed, [10.0, 25.0, 85.0, 100.0]);
        assert!(apart(&[], (0.0, 1.0)).is_empty());
    }

    #[test]
    fn a_chart_has_its_names_ticks_and_tips_whatever_there_is_to_draw() {
        let axis = |title: &str, scale| {
            let show = |value: f64| format!("{value:.0}");
            Axis { title: title.to_owned(), scale, ticks: None, show }
        };
        for points in [vec![], vec![(1.0, 5.0)], vec![(1.0, 5.0), (16.0, 4000.0)]] {
            let values = points.iter().map(|point: &(f64, f64)| point.1);
            let y = axis("a second", Scale::of(values));
            let curve = Curve {
                name: "<log>".into(),
                color: ChartColor::Log,
                points: points.clone(),
                dots: true,
            };
            let x = axis("threads", Scale::log(1.0, 16.0));
            let chart = Lines { x, y, curves: vec![curve], marks: Some(("end", vec![2.0])) };
            let svg = chart.draw((360.0, 240.0), "a \"label\"").unwrap();
            assert_eq!(svg.matches("class=\"tip\"").count(), points.len() + 1);
            assert_eq!(svg.contains("&lt;log&gt;"), !points.is_empty(), "{svg}");
            assert!(svg.starts_with("<svg viewBox") && svg.ends_with("</svg>"));
            assert!(svg.contains("a &quot;label&quot;") && !svg.contains("http"), "{svg}");
        }
    }
}
