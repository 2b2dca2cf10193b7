//! The HTML report of `bench`.

mod appends;
mod loads;
mod others;

use serde_json::Value;

use crate::lab::bench::args::BenchArgs;
use crate::lab::bench::report::results::{CaseResult, Environment, Results};
use crate::lab::bench::report::table::{WriteOuts, p99_to_wal};
use crate::lab::html::{Page, Section, run_facts, with_options};
use crate::lab::measure::machine::facts::Facts;
use crate::lab::measure::rough::cell;
use crate::lab::measure::sample::Figure;
use crate::lab::report::quantity::{Bytes, Count, micros};

use loads::{describe_appenders, loads};

/// Builds the page. `facts` describe the machine, the disk and the mount.
pub(crate) fn page(
    results: &Results,
    environment: &Environment<'_>,
    mut facts: Facts,
    data: Value,
) -> Page {
    let loads = loads(&results.cases);
    let mut sections = Vec::from_iter(Section::warnings(results.warnings(environment)));
    if !loads.is_empty() {
        sections.extend(appends::sections(results, &loads));
    }
    sections.extend(others::sections(results, environment.cache_drop));
    let rounds = match data["rounds"].as_u64() {
        Some(1) => "One round".to_owned(),
        _ if results.is_partial => format!("Medians of up to {} rounds", data["rounds"]),
        _ => format!("Medians of {} rounds", data["rounds"]),
    };
    let lead = format!(
        "{rounds} of {} s. Every acknowledged record was read back and verified.",
        data["seconds"]
    );
    facts.push(("write-outs", WriteOuts(environment.device).to_string()));
    let facts = run_facts(with_options::<BenchArgs>(facts), std::time::SystemTime::now());
    let title = title(results, environment.is_synced && environment.mount_warnings.is_empty());
    let title = if results.is_partial { format!("Partial run: {title}") } else { title };
    Page { command: "ringwal bench", title, lead, sections, facts, data }
}

/// The headline: the log's peak throughput, compared with the baseline WAL. If all loads are paced,
/// the throughput is an input, so it is the latency under the heaviest one.
fn title(results: &Results, is_durable: bool) -> String {
    let rate = |case: &CaseResult| case.median(Figure::PerSecond);
    let is_paced = results.cases.iter().all(|it| it.case.is_paced());
    let cases = results.cases.iter().filter(|it| it.case.is_paced() == is_paced);
    let rated = cases.filter_map(|case| Some((rate(case)?, case)));
    let Some((rate, best)) = rated.max_by(|one, other| one.0.total_cmp(&other.0)) else {
        let title =
            if results.ingests.is_empty() { "Recovery and aging" } else { "Sustained ingest" };
        return title.to_owned();
    };
    let (appenders, size) = (describe_appenders(&best.case), Bytes(best.case.size as f64));
    let to_wal = best.ratio(|round| round.to_wal).map(|it| format!("{it:.2}"));
    let ratio = if is_paced { p99_to_wal(best, 2) } else { to_wal };
    let versus = ratio.map_or_else(String::new, |it| format!(", {it} times the baseline WAL"));
    let kind = if is_durable && !best.is_unexplained() { "durable" } else { "acknowledged" };
    let load = format!("{} {kind} appends/s with {appenders} and {size} records", Count(rate));
    if is_paced {
        let p99 = cell(&best.samples(), Figure::P99, micros);
        return format!("{p99} p99 latency{versus}, at {load}");
    }
    format!("{load}{versus}")
}

#[cfg(test)]
mod tests;
