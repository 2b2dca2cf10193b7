//! All access to standard input, output and error.
//!
//! 1. If another program left a stream non-blocking, calls wait until it is ready.
//! 2. [`print()`] and [`say`] ignore a closed pipe. Callers that must detect it, such as for
//!    acknowledgements, write to [`stdout`] or use [`print_to_reader`].
//! 3. Every other error is returned and becomes an exit code. Nothing panics.
//! 4. Output is unbuffered.
//! 5. [`say`] always escapes control characters, and [`print()`] does on a terminal, because
//!    messages and reports quote file names and other untrusted text.
//! 6. After [`say_in_background`], [`say`] neither waits nor fails.
//!
//! A stream handle holds its stream's lock until it is dropped.

use std::fmt;
use std::io::{self, Read, StderrLock, StdinLock, StdoutLock, Write};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use ringwal::cli_support::escape::Escaped;
use ringwal::cli_support::printer::Printer;

use crate::output::exit::Failure;
use crate::util::system;
#[cfg(unix)]
use crate::util::system::Ready;
use crate::util::text::count;

/// The most messages that are kept while standard error is blocked.
const MESSAGES_MAX: usize = 1000;
/// How long a command that is ending waits for the reader of its last lines.
pub(crate) const LAST_LINES_WAIT: Duration = Duration::from_secs(2);

/// Prints the messages of a long-running command.
static MESSAGES: OnceLock<Arc<Printer<Failure>>> = OnceLock::new();

#[derive(Debug)]
pub(crate) struct Stdout(StdoutLock<'static>);

#[derive(Debug)]
pub(crate) struct Stderr(StderrLock<'static>);

#[derive(Debug)]
pub(crate) struct Stdin(StdinLock<'static>);

/// Standard input without a buffer. A signal can make a read fail with `Interrupted`.
#[derive(Debug)]
pub(crate) struct RawStdin(StdinLock<'static>);

pub(crate) fn stdout() -> Stdout {
    Stdout(io::stdout().lock())
}

pub(crate) fn stderr() -> Stderr {
    Stderr(io::stderr().lock())
}

pub(crate) fn stdin() -> Stdin {
    Stdin(io::stdin().lock())
}

pub(crate) fn raw_stdin() -> RawStdin {
    RawStdin(io::stdin().lock())
}

pub(crate) fn stdout_is_terminal() -> bool {
    // Cached, because it is checked for every record.
    static IS_TERMINAL: LazyLock<bool> =
        LazyLock::new(|| io::IsTerminal::is_terminal(&io::stdout()));
    *IS_TERMINAL
}

/// What standard output leads to.
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(not(unix), allow(dead_code, reason = "only Unix tells pipes and sockets from files"))]
pub(crate) enum Sink {
    Pipe,
    Socket,
    Terminal,
    /// A file, or anything else.
    File,
}

pub(crate) fn stdout_sink() -> Sink {
    #[cfg(unix)]
    if let Ok(found) = stdout_file().and_then(|file| file.metadata()) {
        use std::os::unix::fs::FileTypeExt;

        if found.file_type().is_fifo() {
            return Sink::Pipe;
        }
        if found.file_type().is_socket() {
            return Sink::Socket;
        }
    }
    if stdout_is_terminal() { Sink::Terminal } else { Sink::File }
}

/// Whether standard output is known to be a datagram socket.
pub(crate) fn stdout_sends_datagrams() -> bool {
    #[cfg(unix)]
    {
        use nix::sys::socket::{SockType, getsockopt, sockopt};
        // A seccomp filter need allow that call only where the output is a socket.
        stdout_sink() == Sink::Socket
            && getsockopt(&io::stdout(), sockopt::SockType) == Ok(SockType::Datagram)
    }
    #[cfg(not(unix))]
    false
}

#[cfg(unix)]
fn is_unix(socket: std::os::fd::BorrowedFd<'_>) -> bool {
    let socket = socket.try_clone_to_owned().map(std::os::unix::net::UnixStream::from);
    socket.is_ok_and(|it| it.local_addr().is_ok())
}

/// Whether another program can answer this one through standard input, as far as is known.
pub(crate) fn stdin_is_stream() -> bool {
    #[cfg(unix)]
    if let Ok(found) = stdin_metadata() {
        use std::os::unix::fs::FileTypeExt;

        return found.file_type().is_fifo() || found.file_type().is_socket();
    }
    !io::IsTerminal::is_terminal(&io::stdin())
}

#[cfg(unix)]
fn stdin_metadata() -> io::Result<std::fs::Metadata> {
    std::fs::File::from(std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?).metadata()
}

fn stdout_file() -> io::Result<std::fs::File> {
    #[cfg(unix)]
    let handle = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned();
    #[cfg(windows)]
    let handle = std::os::windows::io::AsHandle::as_handle(&io::stdout()).try_clone_to_owned();
    handle.map(std::fs::File::from)
}

pub(crate) fn stderr_is_terminal() -> bool {
    io::IsTerminal::is_terminal(&io::stderr())
}

/// Prints to standard output.
///
/// # Errors
///
/// [`Failure::Output`], except for a closed pipe.
pub(crate) fn print(text: impl fmt::Display) -> Result<(), Failure> {
    print_to_reader(text).map(drop)
}

/// Like [`print()`], and returns whether standard output still has a reader.
pub(crate) fn print_to_reader(text: impl fmt::Display) -> Result<bool, Failure> {
    let mut text = text.to_string();
    if stdout_is_terminal() {
        text = Escaped::lines(text.as_bytes()).to_string();
    }
    unless_closed(stdout().write_all(text.as_bytes())).map_err(Failure::Output)
}

/// Standard output, if it is a regular file.
pub(crate) fn regular_stdout() -> io::Result<Option<std::fs::File>> {
    let file = stdout_file()?;
    let is_regular = cfg_select! {
        windows => winapi_util::file::typ(&file)?.is_disk(),
        _ => file.metadata()?.is_file(),
    };
    Ok(is_regular.then_some(file))
}

/// Shows the reader of standard output its end. Nothing may be printed afterwards.
pub(crate) fn close_stdout() -> Result<(), Failure> {
    #[cfg(unix)]
    if stdout_sink() == Sink::Socket {
        use nix::sys::socket::{Shutdown, shutdown};
        // Standard input may be the same socket, and would keep it open.
        let _disconnected = shutdown(libc::STDOUT_FILENO, Shutdown::Write);
    }
    system::close_stdout().map_err(Failure::Output)
}

/// Prints a message line to standard error.
///
/// # Errors
///
/// [`Failure::Messages`], except for a closed pipe.
pub(crate) fn say(line: impl fmt::Display) -> Result<(), Failure> {
    let line = format!("{}\n", Escaped::lines(line.to_string().as_bytes()));
    if let Some(printer) = MESSAGES.get() {
        printer.add(line);
        return Ok(());
    }
    write_message(&line)
}

fn write_message(line: &str) -> Result<(), Failure> {
    let written = stderr().write_all(line.as_bytes());
    unless_closed(written).map(drop).map_err(Failure::Messages)
}

/// Keeps all later messages from holding up a long-running command. If no thread can be started,
/// they are still written directly.
pub(crate) fn say_in_background() {
    let started = Printer::start(MESSAGES_MAX, |line, dropped| {
        if dropped > 0 {
            let dropped = count(dropped, "message");
            write_message(&format!("ringwal: dropped {dropped}: standard error was blocked\n"))?;
        }
        write_message(line)
    });
    if let Ok(printer) = started {
        MESSAGES.get_or_init(|| printer);
    }
}

/// Waits briefly for the messages that are not written yet. Call this before the process ends.
pub(crate) fn flush_messages() {
    if let Some(printer) = MESSAGES.get() {
        let _unsaid = printer.flush(LAST_LINES_WAIT);
    }
}

/// Like [`say`], but ignores write errors. For warnings, and when the command is failing anyway.
pub(crate) fn say_also(line: impl fmt::Display) {
    let _unsaid = say(line);
}

/// Maps a closed pipe to `Ok(false)` and success to `Ok(true)`.
pub(crate) fn unless_closed(written: io::Result<()>) -> io::Result<bool> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(unix)]
fn write_once(stream: &mut impl std::os::fd::AsFd, bytes: &[u8]) -> io::Result<usize> {
    // Bypass the standard library's buffer, which does not report how many bytes it accepted before
    // the stream would block.
    when_writable(stream.as_fd(), || system::write(stream.as_fd(), bytes))
}

#[cfg(unix)]
fn when_writable(
    fd: std::os::fd::BorrowedFd<'_>,
    write: impl Fn() -> io::Result<usize>,
) -> io::Result<usize> {
    loop {
        match write() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                system::wait_until(fd, Ready::ToWrite)?;
            }
            Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                // That is how a blocked write learns that its reader has closed a Unix socket.
                let is_closed = error.kind() == io::ErrorKind::ConnectionReset && is_unix(fd);
                return Err(if is_closed { io::ErrorKind::BrokenPipe.into() } else { error });
            }
            other => return other,
        }
    }
}

#[cfg(not(unix))]
fn write_once(stream: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
    stream.write(bytes)
}

#[cfg(unix)]
fn read_once(stream: &mut impl std::os::fd::AsFd, buf: &mut [u8]) -> io::Result<usize> {
    // Bypass the standard library's buffer, which takes more bytes than were asked for.
    loop {
        match system::read(stream.as_fd(), buf) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                system::wait_until(stream.as_fd(), Ready::ToRead)?;
            }
            // `nohup` replaces a terminal with a descriptor that cannot be read.
            Err(error) if error.raw_os_error() == Some(libc::EBADF) => return Ok(0),
            other => return other,
        }
    }
}

#[cfg(not(unix))]
fn read_once(stream: &mut impl Read, buf: &mut [u8]) -> io::Result<usize> {
    stream.read(buf)
}

fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => return other,
        }
    }
}

impl Stdout {
    /// Like `write`, but a signal can make it fail with `Interrupted`.
    pub(crate) fn write_once(&mut self, bytes: &[u8], sink: Sink) -> io::Result<usize> {
        match sink {
            #[cfg(unix)]
            Sink::Socket => {
                let fd = std::os::fd::AsFd::as_fd(&self.0);
                when_writable(fd, || system::send_whole(fd, bytes))
            }
            _ => write_once(&mut self.0, bytes),
        }
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        uninterrupted(|| write_once(&mut self.0, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        uninterrupted(|| write_once(&mut self.0, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Read for Stdin {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(buf) {
                #[cfg(unix)]
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let fd = std::os::fd::AsFd::as_fd(&self.0);
                    uninterrupted(|| system::wait_until(fd, Ready::ToRead))?;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => return other,
            }
        }
    }
}

/// A stream that may be able to show its next bytes without giving them up.
pub(crate) trait Peek: Read {
    /// Fails with `WouldBlock` if no byte has arrived.
    fn peek(&self, _buf: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether it is a regular file, whose end does not depend on a running program.
    fn is_file(&self) -> bool {
        false
    }
}

impl Peek for RawStdin {
    #[cfg(unix)]
    fn peek(&self, buf: &mut [u8]) -> io::Result<usize> {
        system::peek(std::os::fd::AsFd::as_fd(&self.0), buf)
    }

    #[cfg(unix)]
    fn is_file(&self) -> bool {
        stdin_metadata().is_ok_and(|found| found.is_file())
    }
}

impl Read for RawStdin {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        read_once(&mut self.0, buf)
    }
}
