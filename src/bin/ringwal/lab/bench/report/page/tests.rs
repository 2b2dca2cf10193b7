use super::*;

use std::time::Duration;

use crate::lab::bench::args::tests::parse;
use crate::lab::bench::report::results::{CaseRound, WalRound};
use crate::lab::html::{Chart, Content};
use crate::lab::measure::sample::tests::sample;

/// One case with three uneven rounds. The median of its ratios to the baseline is 1, the ratio of
/// its medians is 2/3. Only the last round has engine metrics above zero.
fn uneven_rounds() -> Results {
    let dir = tempfile::tempdir().unwrap();
    let log = ringwal::Log::open(dir.path().join("log")).unwrap();
    let round = |(records, baseline, millis): (u64, u64, u64)| {
        let mut own = sample(records, None);
        own.latencies.record(Duration::from_millis(millis));
        if millis == 151 {
            log.append("record").unwrap();
            log.close().unwrap();
        }
        CaseRound {
            sample: own,
            compared: records,
            backend: log.backend().clone(),
            metrics: log.metrics(),
            to_baseline: None,
            to_batch_bound: None,
            to_wal: Some(records as f64 / baseline as f64),
            to_prepared: None,
            to_std: None,
            first_append_flushes: None,
            unexplained: None,
            outgrown_to: None,
            wal: Some(WalRound {
                sample: sample(baseline, None),
                compared: baseline,
                unexplained: None,
            }),
            on_std: None,
        }
    };
    let rounds = [(1000, 1000, 10), (2000, 4000, 86), (9000, 3000, 151)].map(round).into();
    let case = parse(&[]).cases().unwrap()[0];
    Results { cases: vec![CaseResult { case, rounds }], ..Results::default() }
}

#[test]
fn tail_latencies_are_medians_over_rounds_as_in_the_table() {
    let results = uneven_rounds();
    let tails = &appends::sections(&results, &loads(&results.cases))[2];
    assert!(tails.finding.ends_with("p99.9 latency is ~86 ms"), "{}", tails.finding);
    let Content::Charts(charts) = &tails.content[0] else { panic!("no charts") };
    let Chart::Lines(lines) = &charts[0].1 else { panic!("no curves") };
    let p50 = results.cases[0].median(Figure::P50).unwrap();
    let points = &lines.curves.last().unwrap().points;
    assert!(points.contains(&(0.5, p50)) && points.contains(&(0.9, p50)), "{points:?}");
}

#[test]
fn the_round_with_the_fewest_samples_decides_which_percentiles_are_marked_and_drawn() {
    for (fewest, p99, p999, drawn) in
        [(999, true, true, 0.99), (1_000, false, true, 0.99), (10_000, false, false, 0.999)]
    {
        let mut results = uneven_rounds();
        for (round, samples) in results.cases[0].rounds.iter_mut().zip([20_000, fewest, 20_000]) {
            (1..samples).for_each(|_| round.sample.latencies.record(Duration::from_millis(1)));
        }
        let sections = appends::sections(&results, &loads(&results.cases));
        assert_eq!([1, 2].map(|at| sections[at].finding.contains('~')), [p99, p999], "{fewest}");
        let Some(Content::Table(table)) = sections[0].content.last() else { panic!("no table") };
        let marks = Vec::from_iter(table.rows[0][4..8].iter().map(|cell| cell.starts_with('~')));
        assert_eq!(marks, [false, p99, p999, false], "{fewest}");
        let Content::Charts(charts) = &sections[2].content[0] else { panic!("no charts") };
        let Chart::Lines(lines) = &charts[0].1 else { panic!("no curves") };
        let curve = lines.curves.last().unwrap();
        assert_eq!((curve.name == "~log", curve.points.last().unwrap().0), (p99, drawn));
    }
}

#[test]
fn throughput_ratios_are_medians_over_rounds_as_in_the_table() {
    let results = uneven_rounds();
    assert!(title(&results, true).contains(" 1.00 times"), "{}", title(&results, true));
    let rates = &appends::sections(&results, &loads(&results.cases))[0];
    assert!(rates.finding.contains(" is 1.00 times"), "{}", rates.finding);
}

#[test]
fn stage_times_are_medians_over_rounds() {
    let results = uneven_rounds();
    let stages = &appends::sections(&results, &loads(&results.cases))[3];
    assert!(stages.finding.contains(" spends 0 % "), "{}", stages.finding);
}

#[test]
fn a_small_ratio_to_the_raw_baseline_is_not_rounded_to_zero() {
    let mut results = uneven_rounds();
    results.cases[0].rounds.iter_mut().for_each(|round| round.to_baseline = Some(0.4));
    let rates = &appends::sections(&results, &loads(&results.cases))[0];
    assert!(rates.finding.contains("up to 0.40 times"), "{}", rates.finding);
}

#[test]
fn the_table_distinguishes_cases_that_differ_in_think_time() {
    let mut results = uneven_rounds();
    let mut thinking = uneven_rounds().cases.remove(0);
    thinking.case.think = Duration::from_micros(300);
    results.cases.push(thinking);
    let rates = &appends::sections(&results, &loads(&results.cases))[0];
    let Some(Content::Table(table)) = rates.content.last() else { panic!("no table") };
    assert_ne!(table.rows[0], table.rows[2]);
}

#[test]
fn a_finding_about_one_of_several_loads_names_it() {
    let mut results = uneven_rounds();
    let mut larger = uneven_rounds().cases.remove(0);
    larger.case.size = 1024;
    results.cases.push(larger);
    for section in &appends::sections(&results, &loads(&results.cases))[1..] {
        assert!(section.finding.starts_with("100 B records. "), "{}", section.finding);
    }
}

#[test]
fn one_number_of_appenders_gives_no_chart_of_one_point() {
    let results = uneven_rounds();
    let sections = appends::sections(&results, &loads(&results.cases));
    for content in sections.iter().flat_map(|section| &section.content) {
        let Content::Charts(charts) = content else { continue };
        let points = match &charts[0].1 {
            Chart::Lines(lines) => lines.curves.last().unwrap().points.len(),
            Chart::Bars(bars) => bars.rows.iter().map(|row| row.spans.len()).sum(),
        };
        assert!(points > 1, "{points} points");
    }
}

#[test]
fn the_headline_is_a_latency_only_if_every_load_is_paced() {
    let mut results = uneven_rounds();
    results.cases[0].case.think = Duration::from_micros(300);
    assert!(title(&results, true).starts_with("~86 ms p99 latency"), "{}", title(&results, true));
    results.cases.append(&mut uneven_rounds().cases);
    assert!(!title(&results, true).contains("latency"), "{}", title(&results, true));
}
