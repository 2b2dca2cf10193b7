//! An SVG drawing area in CSS pixels, with tooltips, built on plotters.

use std::fmt::Write as _;

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::lab::html::colors::ChartColor;
use crate::lab::html::escape::Escaped;
use crate::output::exit::Failure;

/// SVG units per pixel. plotters rounds coordinates to whole units.
const UNITS: f64 = 4.0;
/// plotters treats the font size as a line height, so sizes are scaled by this factor.
const LINE_HEIGHT: f64 = 1.24;
/// The font size in charts.
pub(crate) const FONT_SIZE: f64 = 12.0;
/// The mean width of a character.
const CHAR_WIDTH: f64 = 6.4;

/// Horizontal text alignment.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Left,
    Middle,
    Right,
}

pub(crate) struct Canvas<'a> {
    area: DrawingArea<SVGBackend<'a>, Shift>,
    tips: String,
}

pub(crate) type Drawn = Result<(), Failure>;

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::Invariant(format!("a chart cannot be drawn: {error}"))
}

fn units((x, y): (f64, f64)) -> (i32, i32) {
    ((x * UNITS).round() as i32, (y * UNITS).round() as i32)
}

/// Renders an SVG of the given size in pixels. `label` is its text for screen readers.
pub(crate) fn draw(
    (width, height): (f64, f64),
    label: &str,
    draw: impl FnOnce(&mut Canvas<'_>) -> Drawn,
) -> Result<String, Failure> {
    let mut svg = String::new();
    let size = units((width, height));
    let tips = {
        let backend = SVGBackend::with_string(&mut svg, (size.0 as u32, size.1 as u32));
        let mut canvas = Canvas { area: backend.into_drawing_area(), tips: String::new() };
        draw(&mut canvas)?;
        canvas.area.present().map_err(failed)?;
        canvas.tips
    };
    let (_, content) = svg.split_once('>').ok_or_else(|| failed("it has no beginning"))?;
    let content = content.trim_end().trim_end_matches("</svg>");
    let (width, height) = size;
    // The page's CSS sets the size, and inline SVG needs no namespace.
    Ok(format!(
        "<svg viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{}\">{content}{tips}\
         </svg>",
        Escaped(label)
    ))
}

/// Estimates the width of a text in pixels.
pub(crate) fn width_of(text: &str) -> f64 {
    text.chars().count() as f64 * CHAR_WIDTH
}

impl Canvas<'_> {
    pub(crate) fn line(&mut self, points: &[(f64, f64)], color: ChartColor, width: f64) -> Drawn {
        let points: Vec<_> = points.iter().copied().map(units).collect();
        let style = color.rgb().stroke_width((width * UNITS) as u32);
        self.area.draw(&PathElement::new(points, style)).map_err(failed)
    }

    pub(crate) fn dot(&mut self, at: (f64, f64), radius: f64, color: ChartColor) -> Drawn {
        let dot = Circle::new(units(at), (radius * UNITS) as i32, color.rgb().filled());
        self.area.draw(&dot).map_err(failed)
    }

    pub(crate) fn bar(&mut self, from: (f64, f64), to: (f64, f64), color: ChartColor) -> Drawn {
        let bar = Rectangle::new([units(from), units(to)], color.rgb().filled());
        self.area.draw(&bar).map_err(failed)
    }

    /// Draws text aligned to `at` by `side`, and centred vertically.
    pub(crate) fn text(
        &mut self,
        text: &str,
        at: (f64, f64),
        side: Side,
        color: ChartColor,
    ) -> Drawn {
        let side = match side {
            Side::Left => HPos::Left,
            Side::Middle => HPos::Center,
            Side::Right => HPos::Right,
        };
        let size = (FONT_SIZE * UNITS * LINE_HEIGHT).round() as i32;
        let font = ("sans-serif", size).into_font().color(&color.rgb());
        let style = font.pos(Pos::new(side, VPos::Center));
        self.area.draw(&Text::new(text.to_owned(), units(at), style)).map_err(failed)
    }

    /// Draws text in the colour of axis labels.
    pub(crate) fn label(&mut self, text: &str, at: (f64, f64), side: Side) -> Drawn {
        self.text(text, at, side, ChartColor::Muted)
    }

    /// Adds a tooltip.
    pub(crate) fn tip(&mut self, at: (f64, f64), radius: f64, text: &str) {
        let (x, y) = units(at);
        let radius = radius * UNITS;
        // Writing to a string cannot fail.
        let _ = write!(
            self.tips,
            "<circle class=\"tip\" cx=\"{x}\" cy=\"{y}\" r=\"{radius:.0}\"><title>{}</title>\
             </circle>",
            Escaped(text)
        );
    }
}
