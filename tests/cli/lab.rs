//! Runs of `bench`, `probe` and `soak` whose reports several tests read. The first two run for a
//! fixed time, in which they use all the CPU that they can get.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;
use tempfile::TempDir;

use crate::command::{assert_exit, memory_dir, ringwal};

/// A name that would become an element if it were not escaped.
pub(crate) const NAME: &str = "a <b onload='x()'> & \"page\"";

/// Two rounds of two cases on a disk, with wide tables.
pub(crate) static BENCH: LazyLock<Run> = LazyLock::new(|| {
    let line = "bench --secs 0.02 --threads 1,4 --size 100 --drop-caches false --rounds 2 \
                --segment-bytes 4MiB --wide";
    Run::in_dir(&tempfile::tempdir().unwrap(), line)
});

/// A probe of a disk, which prints text.
pub(crate) static PROBE: LazyLock<Run> =
    LazyLock::new(|| Run::in_dir(&tempfile::tempdir().unwrap(), "probe --secs 0.5"));

/// A probe of a tmpfs, if there is one, which prints JSON.
pub(crate) static JSON_PROBE: LazyLock<Run> = LazyLock::new(|| Run::of("probe --secs 0.5 --json"));

/// A probe of three directories, which prints text. The name of the last one needs escaping.
pub(crate) static SEVERAL: LazyLock<Run> = LazyLock::new(|| {
    let parent = memory_dir();
    let last = if cfg!(unix) { format!("{NAME}\u{1b}[2J\u{202e}") } else { "c".to_owned() };
    let dirs = ["a", "b", &last].map(|name| parent.path().join(name));
    dirs.iter().for_each(|dir| fs::create_dir(dir).unwrap());
    let html = parent.path().join(format!("{NAME}.html"));
    let mut probe = ringwal(&["probe", "--secs", "0.1", "--only", "raft"], &dirs[0]);
    let output = probe.args(&dirs[1..]).arg("--html").arg(&html).output().unwrap();
    assert_exit(&output, 0);
    assert!(dirs.iter().all(|dir| fs::read_dir(dir).unwrap().count() == 0));
    Run {
        dir: parent.path().to_str().unwrap().to_owned(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        html: fs::read_to_string(html).unwrap(),
        json: Value::Null,
    }
});

pub(crate) static SOAK: LazyLock<Run> =
    LazyLock::new(|| Run::of("soak --operations 500 --compact-every 70"));

/// The reports of a successful run. It holds no files, because a static is never dropped.
pub(crate) struct Run {
    /// The directory that was measured.
    pub(crate) dir: String,
    pub(crate) stdout: String,
    pub(crate) html: String,
    /// What `--json` wrote or printed, or else null.
    pub(crate) json: Value,
}

impl Run {
    pub(crate) fn of(line: &str) -> Run {
        Run::in_dir(&memory_dir(), line)
    }

    /// Runs a command line, whose words contain no spaces.
    pub(crate) fn in_dir(parent: &TempDir, line: &str) -> Run {
        let args = Vec::from_iter(line.split_whitespace());
        let html = parent.path().join(format!("{NAME}.html"));
        let json = parent.path().join("results.json");
        let dir = parent.path().join("measured");
        fs::create_dir(&dir).unwrap();
        let mut command = if args[0] == "soak" { soak(&args, &dir) } else { ringwal(&args, &dir) };
        if args[0] == "bench" {
            command.arg("--json").arg(&json);
        }
        let output = command.arg("--html").arg(&html).output().unwrap();
        assert_exit(&output, 0);
        if args[0] != "soak" {
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 0, "something was left behind");
        }
        let json = match args[0] {
            "bench" => serde_json::from_slice(&fs::read(json).unwrap()).unwrap(),
            _ if args.contains(&"--json") => serde_json::from_slice(&output.stdout).unwrap(),
            _ => Value::Null,
        };
        Run {
            dir: dir.to_str().unwrap().to_owned(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            html: fs::read_to_string(html).unwrap(),
            json,
        }
    }
}

fn soak(args: &[&str], dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal"));
    command.args(args).args(["--work-dir", "w", "--log-dir", "l"]).current_dir(dir);
    command
}

/// Runs a command with a library that is compiled in `dir` from the C code `source`, and that
/// prints `injected`. Returns `None`, and skips `test`, if that is impossible here.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(crate) fn run_injected(
    test: &str,
    source: &str,
    args: &[&str],
    dir: &Path,
) -> Option<std::process::Output> {
    fs::write(dir.join("inject.c"), source).unwrap();
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o", "inject.so", "inject.c", "-ldl"]).current_dir(dir);
    if !cc.status().is_ok_and(|status| status.success()) {
        support::skipped!("{test}: it needs a C compiler");
        return None;
    }
    let mut preloaded = std::env::var_os("LD_PRELOAD").unwrap_or_default();
    preloaded.push(" ./inject.so");
    let output = ringwal(args, dir).current_dir(dir).env("LD_PRELOAD", preloaded).output().unwrap();
    let messages = crate::command::stderr(&output);
    if messages.contains("cannot be preloaded") {
        support::skipped!("{test}: {messages}");
        return None;
    }
    assert!(messages.contains("injected"), "{messages}");
    Some(output)
}

/// The JSON that a page embeds.
pub(crate) fn data_of(html: &str) -> Value {
    let (_, data) = html.split_once("<script type=\"application/json\" id=\"data\">").unwrap();
    serde_json::from_str(data.split_once("</script>").unwrap().0).unwrap()
}
