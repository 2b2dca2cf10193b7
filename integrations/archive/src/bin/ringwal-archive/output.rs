//! Everything that the command prints: text, JSON and progress bars.
//!
//! Text passes through [`redact`] and is escaped, because errors quote the replies of servers and
//! the names of objects.

use std::io::{self, ErrorKind, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, SystemTime};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use ringwal::cli_support::escape::Escaped;
use ringwal::cli_support::printer::Printer;
use serde_json::Value;

use crate::exit::Failure;
use crate::{credentials, signals};

/// The largest integer that every JSON reader represents exactly.
const EXACT_MAX: u64 = (1 << 53) - 1;
/// The most lines that are kept for a stream that is blocked.
const LINES_MAX: usize = 1000;
/// How long a flush waits for the reader. A command that ends flushes up to three times.
const FLUSH_WAIT: Duration = Duration::from_secs(1);

static SECRETS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let args = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned());
    credentials::secrets(&credentials::environment(), args)
});

/// Each stream has its own thread, so an error is shown even if standard output is stalled.
static STDOUT: OnceLock<Arc<Printer<io::Error>>> = OnceLock::new();
static STDERR: OnceLock<Arc<Printer<io::Error>>> = OnceLock::new();

/// From now on, printing neither waits nor fails.
pub(crate) fn print_in_background() -> Result<(), Failure> {
    let failed = |error| ringwal::Error::io("start a thread", "ringwal-archive", error);
    let messages = Printer::start(LINES_MAX, |line, dropped| {
        if dropped > 0 {
            write_stderr(&dropped_notice(dropped, "standard error"))?;
        }
        write_stderr(line)
    });
    let messages = messages.map_err(failed)?;
    STDERR.get_or_init(|| messages);
    let results = Printer::start(LINES_MAX, |line, dropped| {
        if dropped > 0 {
            say_plain(&dropped_notice(dropped, "standard output"));
        }
        // An event that standard output refuses is still worth showing.
        write_stdout(line).inspect_err(|_| write_err(line.to_owned()))
    });
    let results = results.map_err(failed)?;
    STDOUT.get_or_init(|| results);
    Ok(())
}

fn dropped_notice(dropped: u64, stream: &str) -> String {
    format!("ringwal-archive: dropped {}: {stream} was blocked", count(dropped, "line"))
}

/// Waits briefly for standard output. Fails if it has refused the last line.
pub(crate) fn flush_results() -> Result<(), Failure> {
    if let Some(printer) = STDOUT.get() {
        printer.flush(FLUSH_WAIT).map_err(stdout_failed)?;
    }
    Ok(())
}

/// Waits briefly for standard error.
pub(crate) fn flush_messages() {
    if let Some(printer) = STDERR.get() {
        let _ = printer.flush(FLUSH_WAIT);
    }
}

/// Like [`flush_results`], but waits for as long as the reader takes.
pub(crate) async fn deliver_results() -> Result<(), Failure> {
    while STDOUT.get().is_some_and(|printer| printer.is_busy()) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    flush_results()
}

fn redact(text: &str) -> String {
    SECRETS.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "[redacted]"))
}

/// Makes untrusted text fit into one line of a report.
pub(crate) fn one_line(text: impl ToString) -> String {
    Escaped::one_line(redact(&text.to_string()).as_bytes()).to_string()
}

/// Writes a one-line message to standard error.
pub(crate) fn say(message: &str) {
    say_plain(&format!("ringwal-archive: {}", one_line(message)));
}

/// Writes lines to standard error. An archiver must outlive its terminal, so errors are ignored.
pub(crate) fn say_plain(text: &str) {
    write_err(Escaped::lines(redact(text).as_bytes()).to_string());
}

fn write_err(text: String) {
    if let Some(printer) = STDERR.get() {
        printer.add(text);
    } else {
        let _ = write_until_signal(write_stderr, &text);
    }
}

fn write_stderr(text: &str) -> io::Result<()> {
    // One write, because the other thread may write to the same pipe.
    io::stderr().write_all(format!("{text}\n").as_bytes())
}

/// Writes lines to standard output.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    write_out(&redact(text))
}

/// Prints a result in the form that the user chose.
pub(crate) fn report(is_json: bool, json: Value, text: &str) -> Result<(), Failure> {
    if is_json { write_out(&clean(json).to_string()) } else { print(text) }
}

fn write_out(text: &str) -> Result<(), Failure> {
    let text = Escaped::lines(text.as_bytes()).to_string();
    if let Some(printer) = STDOUT.get() {
        printer.add(text);
        return Ok(());
    }
    write_until_signal(write_stdout, &text).map_err(stdout_failed)
}

/// Waits for a write on another thread, but only briefly after a signal. The signals have handlers,
/// so none would end a command that is itself blocked on a full pipe.
fn write_until_signal(write: fn(&str) -> io::Result<()>, text: &str) -> io::Result<()> {
    let (done, written) = mpsc::channel();
    let owned = text.to_owned();
    if std::thread::Builder::new().spawn(move || done.send(write(&owned))).is_err() {
        return write(text);
    }
    loop {
        match written.recv_timeout(FLUSH_WAIT) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Timeout) if signals::has_arrived() => {
                return Err(io::Error::other("a signal ended the wait for its reader"));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => unreachable!("the thread sends its result"),
        }
    }
}

fn write_stdout(text: &str) -> io::Result<()> {
    match io::stdout().write_all(format!("{text}\n").as_bytes()) {
        // A reader that leaves early does not change the exit code.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

fn stdout_failed(error: io::Error) -> Failure {
    Failure::failed(format!("standard output: {error}"))
}

/// Redacts strings, and turns integers that some readers would round into strings.
fn clean(value: Value) -> Value {
    match value {
        Value::String(text) => redact(&text).into(),
        Value::Number(number) if number.as_u64().is_some_and(|it| it > EXACT_MAX) => {
            number.to_string().into()
        }
        Value::Array(values) => values.into_iter().map(clean).collect(),
        Value::Object(fields) => fields.into_iter().map(|(name, it)| (name, clean(it))).collect(),
        other => other,
    }
}

/// Formats a number with its noun, as in `1 entry` and `2 entries`.
pub(crate) fn count(number: u64, noun: &str) -> String {
    match noun.strip_suffix('y') {
        _ if number == 1 => format!("1 {noun}"),
        Some(stem) => format!("{number} {stem}ies"),
        None => format!("{number} {noun}s"),
    }
}

/// The time since `nanos`, or zero if that is in the future.
pub(crate) fn age(nanos: u64) -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(Duration::from_nanos(nanos))
}

/// A progress bar, shown only if standard error is a terminal, and removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Progress(pub(crate) ProgressBar);

impl Progress {
    pub(crate) fn of(unit: &str) -> Progress {
        let template = format!("{{bar:30}} {{pos}}/{{len}} {unit}, {{eta}} left");
        let style = ProgressStyle::with_template(&template);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        Progress(ProgressBar::new(0).with_style(style).with_finish(ProgressFinish::AndClear))
    }

    pub(crate) fn set(&self, done: u64, total: u64) {
        self.0.update(|state| {
            state.set_len(total);
            state.set_pos(done);
        });
    }
}
