//! The HTML reports of `probe`, `bench` and `soak`: they match their data, make no network
//! requests, and escape external text. Chromium renders them if it is installed.

mod browser;

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::command::{assert_exit, memory_dir, run, stderr};
use crate::lab::{self, NAME, Run};
use serde_json::{Value, json};

/// A page with its data.
struct Page {
    html: String,
    data: Value,
}

impl Page {
    fn new(html: &str) -> Page {
        Page { html: html.to_owned(), data: lab::data_of(html) }
    }

    /// Runs a command that writes a page.
    fn of(line: &str) -> Page {
        Page::new(&Run::of(line).html)
    }

    /// Asserts the properties that every page must have.
    #[track_caller]
    fn assert_sound(&self) {
        let before_data = self.html.split("<script").next().unwrap();
        for asks in
            ["http:", "https:", "src=", "href=", "url(", "@import", "<link", "<img", "<iframe"]
        {
            assert!(!before_data.contains(asks), "{asks}");
        }
        let script = self.html.rsplit_once("<script>").unwrap().1;
        for asks in ["fetch", "XMLHttp", "import", "http", "WebSocket", "eval"] {
            assert!(!script.contains(asks), "{asks}");
        }
        assert!(!self.html.contains("<b onload"), "a name became an element");
        assert!(before_data.contains("a &lt;b onload="), "the command is not shown");
        assert_well_formed(before_data);
        let findings: Vec<&str> = between(before_data, "<h2>", "</h2>").collect();
        assert!(findings.len() > 1 && findings.iter().all(|it| it.len() > 10), "{findings:?}");
        assert!(findings.iter().all(|it| !it.contains("NaN") && !it.contains("inf")));
    }

    /// Whether a table cell shows `number`, allowing for rounding.
    fn has(&self, number: f64) -> bool {
        let cells = between(&self.html, "<td>", "</td>");
        // A rate has a `*` if the kernel has merged writes.
        let shown = cells.filter_map(|cell| cell.replace([',', '*'], "").parse::<f64>().ok());
        shown.into_iter().any(|shown| (shown - number).abs() <= 1.0)
    }
}

fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).filter_map(move |rest| Some(rest.split_once(end)?.0))
}

/// Panics unless every element of a body is closed, in order.
#[track_caller]
fn assert_well_formed(html: &str) {
    const EMPTY: [&str; 2] = ["meta", "!doctype"];
    let mut open = Vec::new();
    for tag in html.split('<').skip(1) {
        let name = tag.split(|c: char| c.is_whitespace() || c == '>').next().unwrap();
        let inside = tag.split('>').next().unwrap();
        match name.strip_prefix('/') {
            Some(name) => assert_eq!(open.pop(), Some(name), "{inside}"),
            None if inside.ends_with('/') || EMPTY.contains(&name) => {}
            None => open.push(name),
        }
    }
    assert_eq!(open, ["html", "body"], "the scripts and the end follow");
}

#[test]
fn a_page_lists_the_options_of_its_run_also_those_that_were_not_given() {
    let page = Page::new(&lab::SOAK.html);
    let options = between(&page.html, "<dt>options</dt><dd>", "</dd>").next().unwrap();
    assert!(
        options.contains("--operations 500") && options.contains("--compact-every 70"),
        "{options}"
    );
    assert!(options.contains("--backend auto") && !options.contains("--kill"), "{options}");
}

#[test]
fn the_page_of_a_benchmark_shows_its_data() {
    let page = Page::new(&lab::BENCH.html);
    page.assert_sound();
    let written = &lab::BENCH.json;
    assert_eq!(&page.data, written);
    for case in written["cases"].as_array().unwrap() {
        for medians in ["medians", "by_hand_medians"] {
            let rate = case[medians]["acked_per_second"].as_f64().unwrap();
            assert!(page.has(rate), "{rate} of {case}");
        }
        let timeline = case["rounds"][0]["timeline"].as_array().unwrap();
        assert!(timeline.len() > 1, "{case}");
    }
    for curve in ["log", "baseline WAL", "sync each", "ideal batch"] {
        assert!(page.html.contains(&format!(">\n{curve}\n</text>")), "{curve}");
    }
    browser::assert_shown("the_page_of_a_benchmark", &page.html);
}

#[test]
fn the_page_of_a_paced_load_leads_with_latency_and_compares_no_case_with_itself() {
    let args = "bench --mode arrivals --rate 1000 --size 100 --secs 20ms --rounds 1 --floors false \
                --prepare 1MB";
    let page = Page::of(args);
    page.assert_sound();
    let title = between(&page.html, "<h1>", "</h1>").next().unwrap();
    assert!(title.contains("p99 latency"), "{title}");
    let samples = page.data["cases"][0]["rounds"][0]["samples"].as_u64().unwrap();
    assert_eq!(title.starts_with('~'), samples < 1000, "{title}");
    let findings = Vec::from_iter(between(&page.html, "<h2>", "</h2>"));
    let position = |text| findings.iter().position(|it| it.contains(text)).unwrap();
    assert!(position("latency") < position("Throughput"), "{findings:?}");
    assert!(findings.iter().all(|it| !it.contains("; with")), "{findings:?}");
}

#[test]
fn the_page_of_a_probe_shows_its_verdict() {
    assert_verdict_is_shown(&Page::new(&lab::PROBE.html));
    let page = Page::new(&lab::JSON_PROBE.html);
    assert_verdict_is_shown(&page);
    assert_eq!(page.data, lab::JSON_PROBE.json);
    browser::assert_shown("the_page_of_a_probe", &page.html);
}

#[test]
fn the_page_of_several_disks_has_one_table_and_one_chart_in_which_names_stay_text() {
    let run = &*lab::SEVERAL;
    let page = Page::new(&run.html);
    page.assert_sound();
    let shown = page.html.split("<script").next().unwrap();
    assert!(!shown.contains(['\u{1b}', '\u{202e}']) && !shown.contains("<details"));
    assert_eq!((shown.matches("<table>").count(), shown.matches("<figure>").count()), (1, 1));
    let grades = between(shown, "<tr><td>raft</td>", "</tr>").next().unwrap();
    let disks = page.data.as_array().unwrap();
    let expected = disks.iter().map(|disk| disk["verdict"]["uses"][0]["grade"].as_str().unwrap());
    assert!(between(grades, "<td>", "</td>").eq(expected), "{grades}");
    for number in 1..=disks.len() {
        let is_its =
            |label: &str| label.trim_start_matches(['\n', '~']).starts_with(&format!("{number}: "));
        let labels = between(shown, "<text", "</text>").filter_map(|text| text.split_once('>'));
        assert_eq!(labels.filter(|label| is_its(label.1)).count(), 2, "wide and narrow");
    }
    browser::assert_shown("the_page_of_several_disks", &page.html);
}

fn assert_verdict_is_shown(page: &Page) {
    page.assert_sound();
    let verdict = &page.data["verdict"];
    if page.data["io"]["filesystem"] == "tmpfs" {
        assert!(verdict["warnings"][0].as_str().unwrap().starts_with("tmpfs keeps files"));
    }
    let title = between(&page.html, "<h1>", "</h1>").next().unwrap();
    assert_eq!(title.replace("&#39;", "'"), verdict["summary"].as_str().unwrap());
    for judged in verdict["uses"].as_array().unwrap() {
        let grade = format!("<p class=\"grade\">{}</p>", judged["grade"].as_str().unwrap());
        assert!(page.html.contains(&grade), "{judged}");
    }
    for write in page.data["writes"].as_array().unwrap() {
        let rate = write["per_second"].as_f64().unwrap();
        assert!(page.has(rate), "{write}");
    }
}

#[test]
fn the_page_of_a_soak_shows_its_rows() {
    let page = Page::new(&lab::SOAK.html);
    page.assert_sound();
    let rows = page.data["rows"].as_array().unwrap();
    assert_eq!(page.data["columns"].as_array().unwrap().len(), rows[0].as_array().unwrap().len());
    let title = between(&page.html, "<h1>", "</h1>").next().unwrap();
    assert!(title.starts_with("500 operations in "), "{title}");
    browser::assert_shown("the_page_of_a_soak", &page.html);
}

/// The JSON of a run with four cases, with throughput scaled by `times`.
fn results(times: f64) -> Value {
    // In the last round, nothing was acknowledged.
    let rounds = [100.0, 110.0, 90.0, 0.0].map(|rate| json!({ "acked_per_second": rate * times }));
    let case = |threads: u64| {
        json!({
            "mode": "blocking", "threads": threads, "size": 100, "segments": "prepared",
            "window": 1, "think_micros": 0, "burst": 1, "rounds": rounds,
        })
    };
    let cases = [1, 2, 3, 4].map(case);
    json!({ "command": ["ringwal", NAME], "cases": cases, "floors": [] })
}

fn compare(first: &Path, second: &Path, html: &Path) -> std::process::Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.args(["bench", "--compare"]).args([first, second]).arg("--html").arg(html);
    command.output().unwrap()
}

#[test]
fn two_runs_are_compared_and_noise_is_called_noise() {
    let parent = memory_dir();
    let file = |name: &str| parent.path().join(name);
    let one = results(1.0);
    fs::write(file("one.json"), one.to_string()).unwrap();
    fs::write(file("fast.json"), results(2.0).to_string()).unwrap();

    for (second, same, words) in [
        ("one.json", true, "Throughput (appends/s): all differences are noise"),
        ("fast.json", false, "Throughput (appends/s): fast.json is higher in 4 of 4 cases"),
    ] {
        let html = file(&format!("{NAME}.html"));
        let output = compare(&file("one.json"), &file(second), &html);
        assert_exit(&output, 0);
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains(words) && text.contains("would differ by chance"), "{text}");
        assert_eq!(text.contains("higher\n"), !same, "{text}");
        let page = Page::new(&fs::read_to_string(html).unwrap());
        page.assert_sound();
        assert_eq!(page.data["first"], one);
    }

    fs::write(file("other.json"), "{}").unwrap();
    let output = compare(&file("one.json"), &file("other.json"), &file("none.html"));
    assert_exit(&output, 2);
    assert!(stderr(&output).contains("other.json is not a result of `ringwal bench --json`"));
    assert!(!file("none.html").exists());
}

#[test]
fn the_page_of_a_benchmark_and_a_comparison_show_the_warnings_of_the_terminal() {
    let dir = memory_dir();
    let (json, html) = (dir.path().join("run.json"), dir.path().join("run.html"));
    // A single batch is larger than the prepared space.
    let args = "bench --secs 0.001 --rounds 1 --floors false --threads 1 --size 1000 --mode batch \
                --window 70 --think-us 20000 --prepare 64KiB";
    let mut args: Vec<&str> = args.split_whitespace().collect();
    args.extend(["--json", json.to_str().unwrap(), "--html", html.to_str().unwrap()]);
    let assert_warned = |output: std::process::Output| {
        assert_exit(&output, 0);
        let text = String::from_utf8(output.stdout).unwrap();
        let warning = text.lines().find(|line| line.starts_with("OUTGROWN")).expect(&text);
        let page = fs::read_to_string(&html).unwrap();
        assert!(page.contains(warning), "{warning}");
        page
    };
    let page = assert_warned(run(&args, dir.path()));
    assert!(page.contains("<th>outgrown</th>") && page.contains("<td>YES</td>"));
    assert_warned(compare(&json, &json, &html));
}

#[test]
fn a_comparison_names_the_run_and_the_case_of_each_warning() {
    let dir = memory_dir();
    let [first, second, html] = ["a.json", "b.json", "c.html"].map(|name| dir.path().join(name));
    let (mut outgrown, mut unexplained) = (results(1.0), results(1.0));
    outgrown["cases"][1]["rounds"][2]["outgrown"] = json!(true);
    unexplained["cases"][2]["unexplained"] = json!(true);
    unexplained["cpu_warnings"] = json!(["The machine was busy"]);
    fs::write(&first, outgrown.to_string()).unwrap();
    fs::write(&second, unexplained.to_string()).unwrap();
    let text = String::from_utf8(compare(&first, &second, &html).stdout).unwrap();
    for report in [text, fs::read_to_string(&html).unwrap()] {
        for (warning, subject) in [
            ("OUTGROWN", " in a.json (blocking, 2 x 100 B, prepared): "),
            ("UNEXPLAINED", " in b.json (blocking, 3 x 100 B, prepared): "),
            ("In b.json: ", "The machine was busy"),
        ] {
            assert_eq!(report.matches(warning).count(), 1, "{warning}");
            assert!(report.contains(&format!("{warning}{subject}")), "{warning}");
        }
    }
}

#[test]
fn a_comparison_has_the_mean_and_names_the_options_that_differ() {
    let dir = memory_dir();
    let [first, second, html] = ["a.json", "b.json", "c.html"].map(|name| dir.path().join(name));
    let synced = &lab::BENCH.json;
    fs::write(&first, synced.to_string()).unwrap();
    for (more, warning) in [
        ("--durability=synced", None),
        ("--durability=written", Some("differ: only b.json has --durability written")),
        ("--of-another-release", Some("were not compared")),
    ] {
        let mut other = synced.clone();
        other["command"].as_array_mut().unwrap().push(json!(more));
        fs::write(&second, other.to_string()).unwrap();
        let output = compare(&first, &second, &html);
        assert_exit(&output, 0);
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("\nMean latency: all differences are noise\n"), "{text}");
        assert_eq!(text.contains("\nthe options "), warning.is_some(), "{text}");
        if let Some(warning) = warning {
            assert!(text.contains(warning), "{text}");
            assert!(fs::read_to_string(&html).unwrap().contains(warning), "{warning}");
        }
    }
}

#[test]
fn the_page_of_a_soak_names_the_seed_and_the_backend_like_the_terminal() {
    let page = Page::of("soak --operations 10 --backend std");
    let seed = between(&page.html, "<dt>seed</dt><dd>", "</dd>").next().unwrap();
    assert!(seed.parse::<u64>().is_ok(), "{seed}");
    assert!(page.html.contains("<dt>backend</dt><dd>std"));
}

#[test]
fn the_page_of_a_benchmark_does_not_call_unsynced_appends_durable() {
    let args = "bench --secs 0.001 --rounds 1 --floors false --threads 1 --size 100 \
                --segment-bytes 1MiB --durability written --beside-std";
    // On a disk, because appends to a file system in memory are never called durable.
    let page = Page::new(&Run::in_dir(&tempfile::tempdir().unwrap(), args).html);
    let title = between(&page.html, "<h1>", "</h1>").next().unwrap();
    assert!(title.contains(" acknowledged appends/s"), "{title}");
    let on_std = &page.data["cases"][0]["rounds"][0]["on_std"];
    assert!(page.html.contains("<td>log on std"));
    assert!(page.has(on_std["acked_per_second"].as_f64().unwrap()));
}

/// Compares `first` with `second`, and returns the terminal report.
fn compared(first: &Value, second: &Value) -> String {
    let dir = memory_dir();
    let [one, other, html] = ["a.json", "b.json", "c.html"].map(|name| dir.path().join(name));
    fs::write(&one, first.to_string()).unwrap();
    fs::write(&other, second.to_string()).unwrap();
    let output = compare(&one, &other, &html);
    assert_exit(&output, 0);
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_comparison_states_changes_in_percent_under_the_names_of_its_files() {
    for (times, change) in [(0.17, " -83% "), (2.5, " +150% "), (1.003, " +0.3% "), (1.0, " 0% ")] {
        let text = compared(&results(1.0), &results(times));
        let heading = text.lines().find(|line| line.starts_with("case ")).unwrap();
        let heading = Vec::from_iter(heading.split_whitespace());
        assert_eq!(heading[1..3], ["a.json", "b.json"], "{text}");
        assert_eq!(text.matches(change).count(), 4, "{text}");
        assert!(!text.contains("first") && !text.contains("second"), "{text}");
    }
}

#[test]
fn files_of_the_same_name_are_told_apart_by_their_paths() {
    let dir = memory_dir();
    let [old, new] = [("old", 1.0), ("new", 0.17)].map(|(name, times)| {
        fs::create_dir(dir.path().join(name)).unwrap();
        let path = dir.path().join(name).join("run.json");
        fs::write(&path, results(times).to_string()).unwrap();
        path
    });
    let html = dir.path().join("page.html");
    let text = String::from_utf8(compare(&old, &new, &html).stdout).unwrap();
    for report in [text, fs::read_to_string(html).unwrap()] {
        assert!(report.contains(&format!("{} is lower in 4", new.display())), "{report}");
        assert!(report.contains("-83%") && !report.contains("0.17"), "{report}");
    }
}

#[test]
fn a_comparison_marks_a_p99_of_few_samples_also_in_a_file_that_counts_only_records() {
    let run = |round: Value| {
        let mut run = results(1.0);
        run["cases"] = json!([{ "mode": "async", "rounds": [round] }]);
        run
    };
    let enough = run(json!({ "p99_micros": 300, "records": 16_000, "samples": 1_000 }));
    assert!(!compared(&enough, &enough).contains('~'));
    for few in [
        json!({ "p99_micros": 700, "records": 16_000, "samples": 50 }),
        json!({ "p99_micros": 700, "records": 50 }),
    ] {
        let text = compared(&enough, &run(few));
        assert!(text.contains(" 300 us ") && text.contains(" ~700 us "), "{text}");
        assert!(text.contains("the smallest count is 50"), "{text}");
    }
}

#[test]
fn a_comparison_escapes_and_shortens_the_text_of_its_files() {
    for mode in ["\u{1b}[2J\n\u{202e}".to_owned(), "x".repeat(70_000)] {
        let mut run = results(1.0);
        run["cases"][0]["mode"] = json!(mode);
        let text = compared(&run, &run);
        assert!(!text.contains(['\u{1b}', '\u{202e}']) && text.len() < 2000, "{text:?}");
    }
}

#[test]
fn a_comparison_reports_the_cases_that_it_leaves_out() {
    let mut other = results(1.0);
    other["cases"][3]["threads"] = json!(5);
    let text = compared(&results(1.0), &other);
    assert!(text.contains("only in a.json: blocking, 4 x 100 B, prepared\n"), "{text}");
    assert!(text.contains("only in b.json: blocking, 5 x 100 B, prepared\n"), "{text}");
}

#[test]
fn a_comparison_of_single_rounds_predicts_no_false_difference() {
    let mut run = results(1.0);
    for case in run["cases"].as_array_mut().unwrap() {
        case["rounds"].as_array_mut().unwrap().truncate(1);
    }
    let text = compared(&run, &run);
    assert!(text.contains(" 0.00 of 4 cases would differ"), "{text}");
}

#[test]
fn a_file_to_compare_that_is_too_large_or_cut_short_is_refused_with_the_cause() {
    let dir = memory_dir();
    let [large, cut, html] = ["a.json", "b.json", "c.html"].map(|name| dir.path().join(name));
    fs::File::create(&large).unwrap().set_len((64 << 20) + 1).unwrap();
    fs::write(&cut, "{\"cases\": [").unwrap();
    for (file, cause) in [(&large, "larger than 64 MiB"), (&cut, "EOF while parsing")] {
        let output = compare(file, file, &html);
        assert_exit(&output, 2);
        assert!(stderr(&output).contains(cause), "{}", stderr(&output));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn every_report_warns_of_a_mount_whose_syncs_are_not_durable() {
    const WARNING: &str = "tmpfs keeps files in memory";
    let dir = memory_dir();
    if !dir.path().starts_with("/dev/shm") {
        return support::skipped!("every_report_warns_of_a_mount: /dev/shm is not available");
    }
    if support::backend_in(dir.path(), ringwal::BackendKind::Std).copy_on_write {
        return support::skipped!("every_report_warns_of_a_mount: /dev/shm is not a tmpfs");
    }
    let (json, html) = (dir.path().join("run.json"), dir.path().join("run.html"));
    let args = "bench --secs 1ms --rounds 1 --floors false --threads 1 --size 100 --prepare 1MB";
    let mut args = Vec::from_iter(args.split(' '));
    args.extend(["--json", json.to_str().unwrap(), "--html", html.to_str().unwrap()]);
    let assert_warned = |output: std::process::Output| {
        assert!(String::from_utf8(output.stdout).unwrap().contains(WARNING));
        let page = fs::read_to_string(&html).unwrap();
        let visible = page.split("<script").next().unwrap();
        assert!(visible.contains(WARNING) && !visible.contains("durable appends"));
    };
    assert_warned(run(&args, dir.path()));
    assert_warned(compare(&json, &json, &html));
    let soak = Page::new(&lab::SOAK.html);
    assert!(soak.html.contains(WARNING));
}
