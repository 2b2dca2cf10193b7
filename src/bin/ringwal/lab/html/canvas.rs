//! A drawing area in CSS pixels, on the SVG backend of plotters, with tips for its marks.

use std::fmt::Write as _;

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::lab::html::colors::ChartColor;
use crate::lab::html::escape::Escaped;
use crate::output::exit::Failure;

/// plotters places marks at whole units, so there are several to a pixel.
const UNITS: f64 = 4.0;
/// plotters takes the height of a line for the size of its letters.
const LINE_HEIGHT: f64 = 1.24;
/// The size of all letters in charts.
pub(crate) const LETTERS: f64 = 12.0;
/// The mean width of a letter.
const LETTER_WIDTH: f64 = 6.4;

/// The side of a text that is at its place.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Left,
    Middle,
    Right,
}

/// An SVG that is being drawn.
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

/// Draws an SVG of so many pixels, whose content `draw` makes. `label` is read out in its place.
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
    // The size is that of the page, and inside of HTML it needs no namespace.
    Ok(format!(
        "<svg viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{}\">{content}{tips}\
         </svg>",
        Escaped(label)
    ))
}

/// The width of a text in pixels, about.
pub(crate) fn width_of(text: &str) -> f64 {
    text.chars().count() as f64 * LETTER_WIDTH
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

    /// A text whose `side` is at a place; its middle has the height of the place.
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
        let size = (LETTERS * UNITS * LINE_HEIGHT).round() as i32;
        let font = ("sans-serif", size).into_font().color(&color.rgb());
        let style = font.pos(Pos::new(side, VPos::Center));
        self.area.draw(&Text::new(text.to_owned(), units(at), style)).map_err(failed)
    }

    /// A text in the colour of axis labels.
    pub(crate) fn label(&mut self, text: &str, at: (f64, f64), side: Side) -> Drawn {
        self.text(text, at, side, ChartColor::Muted)
    }

    /// A text that shows up when something points at a place.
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
