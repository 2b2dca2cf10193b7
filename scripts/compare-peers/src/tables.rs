//! Formats the results as two Markdown tables, with a line for each case and a column for each log.

use crate::results::{Comparison, Row, Spread};

pub fn markdown(comparisons: &[Comparison], rounds: u32) -> String {
    let ratios = table(comparisons, |comparison, row| {
        if row.name == comparison.rows[0].name {
            return format!("{}/s", row.rate_text());
        }
        let Spread { low, median, high } = comparison.ratio(row);
        format!("{median:.2} ({low:.2}–{high:.2})")
    });
    let rates = table(comparisons, |_, row| format!("{}, {}", row.rate_text(), row.p99_text()));
    format!(
        "ringwal's throughput, and its ratio to each other log's (median and range of {rounds} \
         rounds):\n\n{ratios}\nAppends per second and p99 latency (medians):\n\n{rates}"
    )
}

fn table(comparisons: &[Comparison], cell: impl Fn(&Comparison, &Row) -> String) -> String {
    let mut names = Vec::new();
    for row in comparisons.iter().flat_map(|comparison| &comparison.rows) {
        if !names.contains(&row.name) {
            names.push(row.name);
        }
    }
    let mut text =
        format!("| load | {} |\n|---|{}\n", names.join(" | "), "---|".repeat(names.len()));
    for comparison in comparisons {
        text += &format!("| {} |", comparison.case);
        for &name in &names {
            text += &match comparison.rows.iter().find(|row| row.name == name) {
                Some(row) => format!(" {} |", cell(comparison, row)),
                None => " |".to_owned(),
            };
        }
        text += "\n";
    }
    text
}
