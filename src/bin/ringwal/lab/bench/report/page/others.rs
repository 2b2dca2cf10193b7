//! The sections on sustained ingest, recovery and aged logs.

use crate::lab::bench::aged::results::AGED_RATIOS;
use crate::lab::bench::recovery::RECOVERY_FIGURES;
use crate::lab::bench::report::results::Results;
use crate::lab::bench::report::table::ingest_row;
use crate::lab::html::{Content, Section, Table};
use crate::lab::measure::ingest::Ingested;
use crate::lab::measure::machine::cache_drop::CacheDrop;
use crate::lab::report::quantity::Bytes;
use crate::lab::report::rows::{number, range};

/// The sections that the run has results for.
pub(crate) fn sections(results: &Results, cache_drop: CacheDrop) -> Vec<Section> {
    let sections = [ingests(results), recoveries(results, cache_drop), ages(results)];
    sections.into_iter().flatten().collect()
}

fn ingests(results: &Results) -> Option<Section> {
    let first = results.ingests.first()?;
    let finding = format!(
        "Sustained ingest of {} records reaches {} MiB/s, {} times a raw write and sync",
        Bytes(first.case.size as f64),
        number(first.median(Ingested::mib_per_second), 0),
        number(first.median(Ingested::ratio), 2),
    );
    let heading = ingest_row(first).into_iter().map(|(name, _)| name.to_owned()).collect();
    let cells = |result| ingest_row(result).into_iter().map(|(_, cell)| cell).collect();
    let table = Table { heading, rows: results.ingests.iter().map(cells).collect() };
    let note = format!(
        "The log is truncated to its last {}. The raw writes have 4 MiB each. Latencies are in \
         microseconds.",
        Bytes(first.case.retained_bytes as f64)
    );
    Some(Section { finding, note, content: vec![Content::Table(table)] })
}

fn recoveries(results: &Results, cache_drop: CacheDrop) -> Option<Section> {
    let first = results.recoveries.first()?;
    let last = first.rounds.last()?;
    let finding = format!(
        "Opening and verifying a log of {} takes {:.2} s, which is {:.2} times the speed of a raw \
         read",
        Bytes(last.bytes as f64),
        first.median(|round| round.opened.as_secs_f64()).unwrap_or_default(),
        first.median(|round| round.ratio()).unwrap_or_default(),
    );
    let mut heading = vec!["record bytes".to_owned(), "records".to_owned()];
    heading.extend(RECOVERY_FIGURES.map(|(_, name, _)| name.replace('_', " ")));
    let rows = results.recoveries.iter().map(|result| {
        let records = result.rounds.last().map(|round| round.records as f64);
        let mut row = vec![result.size.to_string(), number(records, 0)];
        row.extend(RECOVERY_FIGURES.map(|(figure, ..)| number(result.median(figure), 3)));
        row
    });
    let table = Table { heading, rows: rows.collect() };
    let note = format!("Before each open, {cache_drop}.");
    Some(Section { finding, note, content: vec![Content::Table(table)] })
}

fn ages(results: &Results) -> Option<Section> {
    let result = results.ages.first()?;
    let oldest = result.rows.iter().max_by_key(|row| row.age)?;
    let (ratio, ..) = AGED_RATIOS[0];
    let finding = format!(
        "After appending {} times its live bytes, a log uses {} times the CPU time per append of \
         a young log",
        oldest.age,
        number(oldest.median(ratio), 2)
    );
    let mut heading = vec!["age".to_owned(), "record bytes".to_owned()];
    for (_, name, _) in AGED_RATIOS {
        heading.extend([name.replace('_', " "), "range".to_owned()]);
    }
    let rows = results.ages.iter().flat_map(|result| {
        result.rows.iter().map(|row| {
            let mut cells = vec![row.age.to_string(), result.plan.size.to_string()];
            for (ratio, ..) in AGED_RATIOS {
                cells.extend([number(row.median(ratio), 3), range(row.rounds.iter().map(ratio))]);
            }
            cells
        })
    });
    let table = Table { heading, rows: rows.collect() };
    let note = "All values are relative to a young log with the same live bytes.".to_owned();
    Some(Section { finding, note, content: vec![Content::Table(table)] })
}
