//! A test that runs again, in a process of its own: that one may be limited or have a new disk,
//! which would hit the other tests as well.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

/// The directory of the process that runs the test again.
const OWN_DIR: &str = "RINGWAL_OWN_DIR";

/// This program and what it takes to run only this test.
pub fn program(test: &str) -> [String; 5] {
    let program = std::env::current_exe().unwrap();
    let program = program.to_str().unwrap();
    [program, test, "--nocapture", "--test-threads", "1"].map(str::to_owned)
}

/// In the process that runs the test again, its directory.
pub fn own_dir() -> Option<PathBuf> {
    std::env::var_os(OWN_DIR).map(PathBuf::from)
}

/// Sends a signal, such as `-TERM`, to a process. Returns whether it was sent.
#[must_use]
pub fn signal(pid: u32, name: &str) -> bool {
    // The shell's builtin, because a minimal system has no program `kill`.
    Command::new("sh").args(["-c", &format!("kill {name} {pid}")]).status().unwrap().success()
}

/// Runs the test again with these variables, in `parent` or on a new disk there, for which `make`
/// makes a file system of `$IMAGE`. That takes root and a mount namespace; where they are missing,
/// it says that the test was skipped.
pub fn run(test: &str, parent: &TempDir, make: Option<&str>, variables: &[(&str, &str)]) {
    let (image, disk) = (parent.path().join("image"), parent.path().join("disk"));
    let [program, args @ ..] = program(test);
    let mut command = match make {
        Some(make) => {
            let script = format!(
                "{make} && mkdir \"$DISK\" && mount -o loop \"$IMAGE\" \"$DISK\" || exit 98
                exec \"$@\""
            );
            let mut command = Command::new("unshare");
            command.args(["--mount", "--propagation", "private", "sh", "-c", &script, "sh"]);
            command.arg(program).env("IMAGE", image).env("DISK", &disk).env(OWN_DIR, disk);
            command
        }
        None => {
            let mut command = Command::new(program);
            command.env(OWN_DIR, parent.path());
            command
        }
    };
    let output = match command.args(args).envs(variables.iter().copied()).output() {
        Ok(output) => output,
        Err(error) if make.is_none() => panic!("{test} did not start: {error}"),
        Err(error) => return crate::skipped!("{test}: no unshare: {error}"),
    };
    let [err, out] = [&output.stderr, &output.stdout].map(|text| String::from_utf8_lossy(text));
    if make.is_some() && (output.status.code() == Some(98) || err.starts_with("unshare:")) {
        return crate::skipped!("{test}: no disk of its own: {}", err.trim_end());
    }
    let is_done = output.status.success() && out.contains("test result: ok. 1 passed");
    assert!(is_done, "{test}, {variables:?}: {err}{out}");
    err.lines().filter(|line| line.starts_with("MEASURED ")).for_each(|line| println!("{line}"));
    for reason in err.lines().filter_map(|line| line.strip_prefix("SKIPPED ")) {
        crate::skipped!("{reason}");
    }
}
