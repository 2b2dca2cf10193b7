//! A stall that outlasts the measurement counts for every record that it delays.
//!
//! The assertions are lower bounds, which a busy machine can only exceed.

use std::fs;

use serde_json::Value;

use crate::command::{assert_exit, memory_dir};
use crate::lab;

const STALL_MICROS: f64 = 1e6;

/// Stalls the first sync of the measurement, and slows the next ones, so that they end after it.
///
/// `bench` reads `/proc/stat` once when it starts, and again when a measurement begins.
const STALL: &str = r#"
    #define _GNU_SOURCE
    #include <dlfcn.h>
    #include <stdarg.h>
    #include <stdio.h>
    #include <string.h>
    #include <unistd.h>

    static _Atomic int marks, syncs;

    int open64(const char *path, int flags, ...) {
        va_list rest;
        va_start(rest, flags);
        int mode = va_arg(rest, int);
        va_end(rest);
        marks += strcmp(path, "/proc/stat") == 0;
        int (*next)(const char *, int, ...) = dlsym(RTLD_NEXT, "open64");
        return next(path, flags, mode);
    }

    int fdatasync(int fd) {
        int nth = marks >= 2 ? ++syncs : 0;
        if (nth == 1) fputs("injected\n", stderr);
        usleep(nth == 1 ? 1000000 : nth == 2 || nth == 3 ? 50000 : 1000);
        int (*next)(int) = dlsym(RTLD_NEXT, "fdatasync");
        return next(fd);
    }
"#;

/// The only case of a run with a stall.
fn stalled(load: &str) -> Option<Value> {
    let dir = memory_dir();
    let line = format!(
        "bench --secs 0.5 --turn-ms 500 --rounds 1 --size 100 --floors false --by-hand false \
         --backend std --strategy write-then-sync --depth 1 --prepare 4MiB --json run.json {load}"
    );
    let args = Vec::from_iter(line.split(' '));
    let output = lab::run_injected(&format!("a stall with {load}"), STALL, &args, dir.path())?;
    assert_exit(&output, 0);
    let results = fs::read(dir.path().join("run.json")).unwrap();
    Some(serde_json::from_slice::<Value>(&results).unwrap()["cases"][0].take())
}

#[test]
fn every_arrival_that_was_due_in_a_stall_counts_but_not_as_acknowledged() {
    // With the small window, most of them are not even sent when the measurement ends.
    for window in [100_000, 4] {
        let load = format!("--mode arrivals --rate 1000 --window {window}");
        let Some(case) = stalled(&load) else { return };
        let figure = |name: &str| case["rounds"][0][name].as_f64().unwrap();
        // A thousand records wait for half of the stall on average.
        let waited = figure("mean_micros") * figure("samples");
        assert!(waited > 0.7 * 1000.0 * STALL_MICROS / 2.0, "{case}");
        if window == 4 {
            assert!(figure("records") < figure("samples") && case["overloaded"] == true, "{case}");
        }
    }
}

#[test]
fn a_stall_counts_for_every_append_that_was_in_flight() {
    // Small batches leave most of the appends for later syncs. Some windows time only one record.
    for (load, timed) in [
        ("--mode blocking --threads 8", 8.0),
        ("--mode tasks --threads 8", 8.0),
        ("--mode batch --threads 8 --window 2", 8.0),
        ("--mode async --threads 1 --window 64", 4.0),
        ("--mode async --threads 8 --window 2", 8.0),
    ] {
        let Some(case) = stalled(&format!("{load} --batch-records 2")) else { return };
        let figure = |name: &str| case["rounds"][0][name].as_f64().unwrap();
        let waited = figure("mean_micros") * figure("samples");
        assert!(waited > 0.7 * timed * STALL_MICROS, "{load}: {case}");
    }
}
