//! The bank's processes, and connections to them.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

/// Only a hang takes this long.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// Dropping it sends SIGKILL.
pub struct Process {
    child: Child,
    lines: Receiver<String>,
}

impl Process {
    pub fn start(action: &str, dir: &Path, options: &[&str]) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringwal-bank"));
        command.arg(action).arg(dir).args(options).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stderr.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        Process { child, lines }
    }

    pub fn follow(dir: &Path, leader_port: u16) -> Process {
        Process::start("follow", dir, &["--leader-port", &leader_port.to_string()])
    }

    /// The next line that starts with `prefix`, or the lines until the process has ended.
    pub fn line(&self, prefix: &str) -> Result<String, String> {
        let deadline = Instant::now() + PATIENCE;
        let mut others = String::new();
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) if line.starts_with(prefix) => return Ok(line),
                Ok(line) => others += &format!("{line}\n"),
                Err(RecvTimeoutError::Disconnected) => return Err(others),
                Err(RecvTimeoutError::Timeout) => panic!("no line {prefix:?} after:\n{others}"),
            }
        }
    }

    /// Waits for the end of the process. The error is its message.
    pub fn outcome(mut self) -> Result<(), String> {
        let error = self.line("error: ");
        let status = self.child.wait().unwrap();
        assert_eq!(status.code(), Some(error.is_ok().into()), "{error:?}");
        error.map_or(Ok(()), Err)
    }

    #[track_caller]
    pub fn assert_running(&mut self) {
        if let Some(status) = self.child.try_wait().unwrap() {
            panic!("{status}: {:?}", self.line("error: "));
        }
    }

    #[track_caller]
    pub fn kill(mut self) {
        self.assert_running();
    }

    pub fn terminate(self) -> Result<(), String> {
        let script = format!("kill -TERM {}", self.child.id());
        assert!(Command::new("sh").args(["-c", &script]).status().unwrap().success());
        self.outcome()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _killed = self.child.kill();
        let _ended = self.child.wait();
    }
}

/// Runs an action that ends by itself.
pub fn run(action: &str, dir: &Path, options: &[&str]) -> Result<(), String> {
    Process::start(action, dir, options).outcome()
}

pub struct Leader {
    pub process: Process,
    pub port: u16,
    pub standby_port: u16,
}

impl Leader {
    /// `options` are separated by spaces. The error is the message of a leader that did not start.
    pub fn start(dir: &Path, options: &str) -> Result<Leader, String> {
        let options = format!("--port 0 --standby-port 0 {options}");
        let process = Process::start("lead", dir, &Vec::from_iter(options.split_whitespace()));
        let line = process.line("leading")?;
        let mut ports = line.split(' ').filter_map(|word| word.parse().ok());
        Ok(Leader { process, port: ports.next().unwrap(), standby_port: ports.next().unwrap() })
    }

    pub fn connect(&self) -> Connection {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Connection(BufReader::new(stream))
    }
}

pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn stream(&self) -> &TcpStream {
        self.0.get_ref()
    }

    /// `None` if the connection has ended.
    pub fn receive(&mut self) -> Option<String> {
        let mut line = String::new();
        if let Err(error) = self.0.read_line(&mut line) {
            assert_ne!(error.kind(), io::ErrorKind::WouldBlock, "the leader hangs");
        }
        line.strip_suffix('\n').map(str::to_owned)
    }

    /// Sends a request once. `None` if the connection has ended.
    pub fn try_ask(&mut self, request: &str) -> Option<String> {
        self.stream().write_all(format!("{request}\n").as_bytes()).ok()?;
        self.receive()
    }

    /// Repeats a request until its outcome is known.
    pub fn ask(&mut self, request: &str) -> String {
        let started = Instant::now();
        loop {
            let reply = self.try_ask(request).expect("the leader has ended the connection");
            if !reply.starts_with("retry ") {
                return reply;
            }
            assert!(started.elapsed() < PATIENCE, "{request}: {reply}");
        }
    }

    pub fn number(&mut self, request: &str) -> u64 {
        let reply = self.ask(request);
        reply.strip_prefix("ok ").unwrap_or_else(|| panic!("{request}: {reply}")).parse().unwrap()
    }
}
