//! Writer processes: this program again, running the same test until it is killed.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Once;
use std::time::{Duration, Instant};

use support::subprocess;

/// A moment in the life of a writer: after this many of its lines, and a short time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) lines: u64,
    pub(crate) more: Duration,
}

/// Starts a process that runs this test again, with these variables.
pub(crate) fn start(test: &str, variables: &[(&str, String)]) -> Child {
    let [program, args @ ..] = subprocess::program(test);
    let mut command = Command::new(program);
    command.args(args).envs(variables.iter().map(|(name, value)| (name, value)));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// A writer prints to standard error, each line in one write; standard output belongs to the test
/// harness.
pub(crate) fn tell(line: &str) {
    // The parent no longer reads, and will kill this process.
    let _ = std::io::stderr().write_all(format!("{line}\n").as_bytes());
}

/// Waits to be killed: a writer never ends by itself.
pub(crate) fn wait_for_death() -> ! {
    loop {
        std::thread::park();
    }
}

/// Hears a writer until its death: it kills itself at a point, or is killed at a moment, or when it
/// has no more to do.
pub(crate) fn hear(
    mut child: Child,
    mut kill_at: Option<Moment>,
    deaths: &mut Deaths,
    mut hear: impl FnMut(&str) -> Result<(), String>,
) -> Result<(), String> {
    let mut reader = BufReader::new(child.stderr.take().unwrap());
    let (mut lines, mut outcome, mut killed) = (0, Ok(()), false);
    let mut line = Vec::new();
    loop {
        if let Some(moment) = kill_at.take_if(|moment| lines >= moment.lines) {
            let since = Instant::now();
            while since.elapsed() < moment.more {
                std::hint::spin_loop();
            }
            child.kill().unwrap();
            killed = true;
            deaths.note("moment", "any");
        }
        line.clear();
        // A line without its end does not count.
        if reader.read_until(b'\n', &mut line).unwrap() == 0 || line.pop() != Some(b'\n') {
            break;
        }
        lines += 1;
        let text = String::from_utf8_lossy(&line);
        if let Some((operation, call)) = text.strip_prefix("kill ").and_then(|t| t.split_once(' '))
        {
            deaths.note(operation, call);
            killed = true;
        }
        if let Some(why) = text.strip_prefix("unwatched ") {
            static TOLD: Once = Once::new();
            TOLD.call_once(|| {
                support::skipped!("kills at named points: no seccomp notifications: {why}")
            });
            continue;
        }
        outcome = outcome.and_then(|()| hear(&text));
        if (text == "end" || outcome.is_err()) && !killed {
            deaths.note("moment", "nothing more to do");
            child.kill().unwrap();
            killed = true;
        }
    }
    child.wait().unwrap();
    outcome?;
    killed.ok_or_else(|| "the writer ended by itself".to_owned())
}

/// How often writers were killed where.
#[derive(Debug, Default)]
pub(crate) struct Deaths(BTreeMap<String, BTreeMap<String, u64>>);

impl Deaths {
    fn note(&mut self, operation: &str, call: &str) {
        let calls = self.0.entry(operation.to_owned()).or_default();
        *calls.entry(call.to_owned()).or_default() += 1;
    }

    pub(crate) fn print(&self) {
        for (operation, calls) in &self.0 {
            let calls: Vec<_> = calls.iter().map(|(call, n)| format!("{call} {n}")).collect();
            println!("  {operation}: {}", calls.join(", "));
        }
    }
}

/// A number from the environment.
pub(crate) fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap())
}
