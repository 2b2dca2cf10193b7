//! Commands that start under a low limit on threads.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::fixture::{Fixture, PROGRAM};

/// The limit counts all threads of a user, so no other test may have this one.
const USER: u32 = 54_329;
/// With this many threads or fewer, no command has a runtime.
const TOO_FEW: u32 = 3;
/// With this many, every command works.
const ENOUGH: u32 = 100;

#[test]
fn a_command_that_lacks_threads_exits_1_and_names_the_limit() {
    const TEST: &str = "a_command_that_lacks_threads_exits_1_and_names_the_limit";
    let it = Fixture::archived();
    support::copy_tree(&it.path("archive"), &it.path("archive-fenced"));
    // The user may not reach the build's directory.
    fs::copy(PROGRAM, it.path("program")).unwrap();
    let is_root = it.path("").metadata().unwrap().uid() == 0;
    let give_away = |path: &_| chown(path, Some(USER), Some(USER)).is_ok();
    let run = |threads: u32, line: &str| {
        let mut command = Command::new("prlimit");
        command.arg(format!("--nproc={threads}")).arg("./program");
        command.args(line.replace("URL", &it.url).split(' '));
        command.current_dir(it.path("")).uid(USER).gid(USER).output()
    };
    if !is_root
        || !support::tree(&it.path("")).iter().all(give_away)
        || !run(ENOUGH, "--version").is_ok_and(|output| output.status.success())
    {
        return support::skipped!("{TEST}: it needs root and prlimit");
    }
    let ending = [
        "status URL",
        "verify URL",
        "prune URL --keep 1h --execute",
        "restore URL new --replace",
        "run log URL --once",
        "fence URL-fenced",
    ];
    // These wait out a shortage once they have started.
    let running = ["run log URL", "restore URL standby --follow"];
    for threads in (1..=12).chain([ENOUGH]) {
        let running = if threads <= TOO_FEW { &running[..] } else { &[] };
        for line in ending.iter().chain(running) {
            let output = run(threads, line).unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            let has_failed = output.status.code() == Some(1) && threads < ENOUGH;
            let is_explained = has_failed && said.contains("ulimit -u");
            let has_worked = output.status.success() && threads > TOO_FEW;
            assert!(is_explained || has_worked, "{threads} threads, {line}: {output:?}");
            assert!(!said.contains("panicked"), "{threads} threads, {line}: {said}");
        }
    }
}
