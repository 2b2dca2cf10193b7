//! A tail in another process that comes and goes, so that a log on a slow disk switches between
//! direct I/O and the page cache. It reports each record that it sees, which no cut may undo.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use ringwal::{Log, TailFrom};
use support::crash::record::Ident;
use support::crash::workload::Witness;
use support::rng::Rng;

/// The first argument with which this program is the tail.
pub(crate) const ARGUMENT: &str = "--tail";

/// Follows the log in `dir` until the process is killed. A truncation ends a tail, so it opens
/// another.
pub(crate) fn follow(dir: &Path) -> ! {
    loop {
        if let Ok(tail) = Log::builder(dir).tail(TailFrom::First) {
            for record in tail.map_while(Result::ok) {
                let ident = Ident::of(record.data()).expect("a writer has made the record");
                println!("saw {} {}", record.seq(), ident.print());
            }
        }
        #[expect(clippy::disallowed_methods, reason = "the log may not exist yet")]
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The switches that the writers have made so far.
#[derive(Debug, Default)]
pub(crate) struct Switches {
    pub(crate) to_cache: u64,
    pub(crate) to_direct: u64,
    /// How the open log wrote at its previous step.
    was_direct: Option<bool>,
}

/// Runs `live` while tails are started and killed at random times.
pub(crate) fn during(
    dir: &Path,
    seed: u64,
    witness: &dyn Witness,
    switches: &Mutex<Switches>,
    live: impl FnOnce(&dyn Witness),
) {
    let (living, ended) = channel::<()>();
    let mut rng = Rng::new(seed);
    let mut pause = move || {
        let time = Duration::from_millis(rng.between(20, 300));
        ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    };
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let program = std::env::current_exe().expect("the program exists");
            loop {
                let mut command = Command::new(&program);
                command.arg(ARGUMENT).arg(dir).stdout(Stdio::piped());
                let mut tail = command.spawn().expect("the program starts");
                let output = BufReader::new(tail.stdout.take().expect("the output is piped"));
                scope.spawn(move || {
                    for line in output.lines() {
                        witness.tell(line.expect("a pipe can be read"));
                    }
                });
                pause();
                tail.kill().and_then(|()| tail.wait()).expect("a child can be killed");
                if !pause() {
                    break;
                }
            }
        });
        live(&Counting { witness, switches });
        drop(living);
    });
}

struct Counting<'a> {
    witness: &'a dyn Witness,
    switches: &'a Mutex<Switches>,
}

impl Witness for Counting<'_> {
    fn tell(&self, line: String) {
        if line.starts_with("opened") {
            self.switches.lock().expect("no holder panics").was_direct = None;
        }
        self.witness.tell(line);
    }

    fn sees(&self, log: &Log) {
        let mut switches = self.switches.lock().expect("no holder panics");
        let is_direct = log.backend().direct_io;
        let was_direct = switches.was_direct.replace(is_direct);
        switches.to_cache += u64::from(was_direct == Some(true) && !is_direct);
        switches.to_direct += u64::from(was_direct == Some(false) && is_direct);
    }
}
