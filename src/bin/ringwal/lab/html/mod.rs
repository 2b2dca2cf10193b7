//! A self-contained HTML report, which loads nothing from the network and needs no script.
//!
//! ```text
//! title ─ lead ─ sections (finding, charts, table) ─ machine facts ─ the data as JSON
//! ```
//!
//! 1. Each section's heading states its finding, computed from the data.
//! 2. All external text is escaped ([`escape`]).
//! 3. The script is optional. It adds styled tooltips and lets the reader hide curves.

pub(crate) mod bars;
mod canvas;
pub(crate) mod colors;
mod escape;
pub(crate) mod lines;
pub(crate) mod scale;

use std::fmt::Write as _;
use std::time::SystemTime;

use serde_json::Value;

use crate::lab::html::bars::Bars;
use crate::lab::html::colors::ChartColor;
use crate::lab::html::escape::{Data, Escaped, Heading, Prose};
use crate::lab::html::lines::Lines;
use crate::lab::process::command_line;
use crate::lab::report::options::options_in;
use crate::lab::report::quantity::Date;
use crate::output::exit::Failure;

/// A page. All strings are plain text, not HTML.
pub(crate) struct Page {
    /// The command that generated the page.
    pub(crate) command: &'static str,
    /// The most important finding.
    pub(crate) title: String,
    pub(crate) lead: String,
    pub(crate) sections: Vec<Section>,
    /// Machine, disk, options: names and values.
    pub(crate) facts: Vec<(String, String)>,
    pub(crate) data: Value,
}

pub(crate) struct Section {
    /// The heading.
    pub(crate) finding: String,
    /// How to read the section.
    pub(crate) note: String,
    pub(crate) content: Vec<Content>,
}

pub(crate) enum Content {
    Cards(Vec<Card>),
    /// A colour legend.
    Keys(Vec<(ChartColor, &'static str)>),
    /// A row of titled charts.
    Charts(Vec<(String, Chart)>),
    /// A collapsed table with the data of the charts.
    Table(Table),
    OpenTable(Table),
    List(Vec<(String, String)>),
}

pub(crate) struct Card {
    pub(crate) color: ChartColor,
    pub(crate) label: String,
    pub(crate) title: String,
    pub(crate) text: String,
    pub(crate) small: String,
}

pub(crate) enum Chart {
    Lines(Lines),
    Bars(Bars),
}

pub(crate) struct Table {
    pub(crate) heading: Vec<String>,
    pub(crate) rows: Vec<Vec<String>>,
}

/// The width of the content, in pixels.
const WIDTH: f64 = 1080.0;
const GAP: f64 = 32.0;
/// The width of a chart on a phone.
const NARROW: f64 = 340.0;

const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("script.js");

impl Page {
    /// The page as HTML.
    pub(crate) fn html(&self) -> Result<String, Failure> {
        let mut html = String::with_capacity(1 << 18);
        let (title, command) = (Escaped(&self.title), self.command);
        // Writing to a string cannot fail, here and below.
        let _ = write!(
            html,
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
             <meta name=\"color-scheme\" content=\"light dark\">\n\
             <title>{title} ({command})</title>\n<style>\n{}{STYLE}</style>\n</head>\n<body>\n\
             <header><p class=\"command\">{command}</p><h1>{}</h1><p class=\"lead\">{}</p>\
             </header>\n<main>\n",
            colors::style(),
            Heading(&self.title),
            Escaped(&self.lead),
        );
        for section in &self.sections {
            section.write(&mut html)?;
        }
        html += "<section class=\"facts\"><h2>Machine and run</h2>\n";
        write_list(&mut html, &self.facts, fact_html);
        let _ = write!(
            html,
            "</section>\n</main>\n<footer>Made by ringwal {}. All of the data is in this page, as \
             JSON in the element <code>#data</code>.</footer>\n\
             <script type=\"application/json\" id=\"data\">{}</script>\n\
             <script>\n{SCRIPT}</script>\n</body>\n</html>\n",
            env!("CARGO_PKG_VERSION"),
            Data(&self.data)
        );
        Ok(html)
    }
}

impl Section {
    /// A section that lists warnings; `None` if there are none.
    pub(crate) fn warnings(warnings: Vec<String>) -> Option<Section> {
        let list: Vec<_> = warnings.into_iter().map(|it| ("Warning".to_owned(), it)).collect();
        (!list.is_empty()).then(|| Section {
            finding: "Warnings about these results".to_owned(),
            note: String::new(),
            content: vec![Content::List(list)],
        })
    }

    fn write(&self, html: &mut String) -> Result<(), Failure> {
        let _ = writeln!(html, "<section><h2>{}</h2>", Heading(&self.finding));
        if !self.note.is_empty() {
            let _ = writeln!(html, "<p class=\"note\">{}</p>", Prose(&self.note));
        }
        for content in &self.content {
            match content {
                Content::Cards(cards) => write_cards(html, cards),
                Content::Keys(keys) => write_keys(html, keys),
                Content::Charts(charts) => write_charts(html, charts)?,
                Content::Table(table) => {
                    *html += "<details><summary>The figures</summary>";
                    table.write(html);
                    *html += "</details>\n";
                }
                Content::OpenTable(table) => table.write(html),
                Content::List(list) => write_list(html, list, |it| Prose(it).to_string()),
            }
        }
        *html += "</section>\n";
        Ok(())
    }
}

impl Table {
    pub(crate) fn new<'a>(
        heading: impl IntoIterator<Item = &'a str>,
        rows: Vec<Vec<String>>,
    ) -> Table {
        Table { heading: heading.into_iter().map(str::to_owned).collect(), rows }
    }

    fn write(&self, html: &mut String) {
        *html += "<div class=\"scroll\"><table><thead><tr>";
        for name in &self.heading {
            let _ = write!(html, "<th>{}</th>", Escaped(name));
        }
        *html += "</tr></thead><tbody>\n";
        for row in &self.rows {
            *html += "<tr>";
            for cell in row {
                let _ = write!(html, "<td>{}</td>", Escaped(cell));
            }
            *html += "</tr>\n";
        }
        *html += "</tbody></table></div>";
    }
}

impl Chart {
    /// The chart as SVG.
    fn draw(&self, width: f64, label: &str) -> Result<String, Failure> {
        match self {
            Chart::Lines(lines) => {
                // Wide charts are flatter.
                let height = (width * 0.68).clamp(232.0, 300.0);
                lines.draw((width, height), label)
            }
            Chart::Bars(bars) => bars.draw(width, label),
        }
    }
}

fn write_cards(html: &mut String, cards: &[Card]) {
    *html += "<div class=\"cards\">\n";
    for Card { color, label, title, text, small } in cards {
        let _ = writeln!(
            html,
            "<div class=\"card\" style=\"--ink:var(--{})\"><p class=\"grade\">{}</p><h3>{}</h3>\
             <p>{}</p><p class=\"small\">{}</p></div>",
            color.variable(),
            Escaped(label),
            Escaped(title),
            Escaped(text),
            Escaped(small)
        );
    }
    *html += "</div>\n";
}

fn write_keys(html: &mut String, keys: &[(ChartColor, &str)]) {
    *html += "<p class=\"keys\">";
    for (color, name) in keys {
        let (variable, name) = (color.variable(), Escaped(name));
        let _ = write!(html, "<span style=\"--ink:var(--{variable})\">{name}</span>");
    }
    *html += "</p>\n";
}

/// Facts with their labels.
type Facts = Vec<(&'static str, String)>;

/// Appends the command line and the date to `facts`.
pub(crate) fn run_facts(facts: Facts, at: SystemTime) -> Vec<(String, String)> {
    let command = command_line().join(" ");
    let run = [("command", command), ("date", Date(at).to_string())];
    facts.into_iter().chain(run).map(|(name, fact)| (name.to_owned(), fact)).collect()
}

/// Appends the effective options of the command `A` to `facts`, including defaults and values from
/// the environment.
pub(crate) fn with_options<A: clap::Args>(mut facts: Facts) -> Facts {
    if let Some(options) = options_in::<A>(&command_line()) {
        let words: Vec<String> = options.iter().map(ToString::to_string).collect();
        facts.push(("options", words.join(" ")));
    }
    facts
}

/// Writes a row of charts. Each is rendered for wide and for narrow windows, because scaling one
/// rendering would make its text unreadable.
fn write_charts(html: &mut String, charts: &[(String, Chart)]) -> Result<(), Failure> {
    let columns = charts.len().clamp(1, 3);
    let wide = (WIDTH - GAP * (columns - 1) as f64) / columns as f64;
    let _ = writeln!(html, "<div class=\"charts\" style=\"--columns:{columns}\">");
    for (title, chart) in charts {
        *html += "<figure>";
        if !title.is_empty() {
            let _ = write!(html, "<figcaption>{}</figcaption>", Escaped(title));
        }
        let label = if title.is_empty() { "a chart of the figures below" } else { title };
        if wide > NARROW {
            let _ = write!(html, "<div class=\"wide\">{}</div>", chart.draw(wide, label)?);
        }
        let class = if wide > NARROW { "narrow" } else { "only" };
        let _ = write!(html, "<div class=\"{class}\">{}</div>", chart.draw(NARROW, label)?);
        *html += "</figure>\n";
    }
    *html += "</div>\n";
    Ok(())
}

/// `show` returns a value as HTML.
fn write_list(html: &mut String, list: &[(String, String)], show: fn(&str) -> String) {
    *html += "<dl>\n";
    for (name, value) in list {
        let _ = writeln!(html, "<dt>{}</dt><dd>{}</dd>", Escaped(name), show(value));
    }
    *html += "</dl>\n";
}

/// A fact as HTML in which lines break before a command-line option, never between its dashes.
fn fact_html(fact: &str) -> String {
    let mut parts = fact.split(" --");
    let mut html = Escaped(parts.next().unwrap_or_default()).to_string();
    for option in parts {
        let _ = write!(html, " <span class=\"option\">--{}</span>", Escaped(option));
    }
    html
}
