//! The leader: serves clients on one port, and its standby on another.
//!
//! Threading: each port has a fixed number of threads, and each thread serves one connection at a
//! time. Further connections wait in the kernel's queue.

use std::io::{self, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use ringwal::machine::Durable;
use ringwal::replication::StreamTransport;
use ringwal::{ConsumerOptions, Error, MachineError};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::bank::Bank;
use crate::protocol::{self, Request};
use crate::{Outcome, PAUSE, STANDBY, prepare};

const CLIENTS_MAX: usize = 64;
/// More than one, so that a stray connection does not keep the standby out.
const STANDBY_CONNECTIONS_MAX: usize = 4;

#[derive(clap::Args)]
pub struct Options {
    dir: PathBuf,
    /// The port for clients, on 127.0.0.1; 0 picks a free one.
    #[arg(long)]
    port: u16,
    /// The port for the standby, on 127.0.0.1; 0 picks a free one.
    #[arg(long)]
    standby_port: u16,
    /// Reply without waiting for the standby. A failover can then lose commands.
    #[arg(long)]
    alone: bool,
    /// How long a reply waits for the standby.
    #[arg(long, default_value_t = 5000)]
    confirm_millis: u64,
    /// How far the standby may fall behind before the log stops keeping records for it.
    #[arg(long, default_value_t = ConsumerOptions::LAG_BYTES_DEFAULT)]
    lag_bytes_max: u64,
    /// The unit in which disk space is freed.
    #[arg(long, default_value_t = 32 << 20)]
    segment_bytes: u64,
    /// The least growth of the log between two snapshots.
    #[arg(long, default_value_t = 16 << 20)]
    snapshot_after_bytes: u64,
}

/// Serves until a signal arrives or the log fails.
pub fn run(options: &Options) -> Outcome {
    let is_stopped = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_stopped))?;
    }
    let timeout = Duration::from_millis(options.confirm_millis);
    let bank = open(options, timeout)?;

    let limits = ConsumerOptions::new().lag_bytes_max(Some(options.lag_bytes_max));
    let shipper = bank.shipper().options(limits);
    let standby_port = listen(options.standby_port, STANDBY_CONNECTIONS_MAX, move |stream| {
        Ok(shipper.serve(StreamTransport::new(stream)?)?)
    })?;
    let handle = bank.clone();
    let port = listen(options.port, CLIENTS_MAX, move |stream| serve(&handle, &stream, timeout))?;
    eprintln!("leading, with clients on port {port} and the standby on port {standby_port}");

    watch(&bank, &is_stopped)?;
    Ok(bank.close()?)
}

fn open(options: &Options, timeout: Duration) -> ringwal::Result<Durable<Bank>> {
    let mut builder = Durable::builder(&options.dir)
        // Otherwise a wrong path or a missing mount would start a bank without money.
        .create_if_missing(false)
        .check_replay(cfg!(debug_assertions))
        .segment_bytes(options.segment_bytes)
        .snapshot_after_bytes(options.snapshot_after_bytes);
    if !options.alone {
        builder = builder.follower(STANDBY, timeout);
    }
    builder.open()
}

/// Reports failed snapshots until `is_stopped`. Fails if the bank must be opened again.
fn watch(bank: &Durable<Bank>, is_stopped: &AtomicBool) -> Outcome {
    let mut is_failing = false;
    while !is_stopped.load(Ordering::Relaxed) {
        // After a failed write or a panic in `apply`, every call fails, so a read finds them.
        match bank.read(|_| ()) {
            Ok(()) | Err(Error::Machine(MachineError::Unconfirmed { .. })) => {}
            Err(error) => return Err(error.into()),
        }
        let failure = bank.snapshot_failure();
        if !is_failing && let Some(error) = &failure {
            eprintln!("the log grows until a snapshot succeeds: {error}");
        }
        is_failing = failure.is_some();
        thread::park_timeout(PAUSE);
    }
    Ok(())
}

/// Starts `threads` threads that call `serve` for each connection, and returns the port.
fn listen(
    port: u16,
    threads: usize,
    serve: impl Fn(TcpStream) -> Outcome + Clone + Send + 'static,
) -> Outcome<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .map_err(|error| format!("cannot listen on port {port}: {error}; choose another"))?;
    let port = listener.local_addr()?.port();
    for _ in 0..threads {
        let listener = listener.try_clone()?;
        let serve = serve.clone();
        let serve_next = move || serve(prepare(listener.accept()?.0)?);
        thread::Builder::new().spawn(move || {
            loop {
                if let Err(error) = serve_next() {
                    eprintln!("port {port}: {error}");
                    thread::park_timeout(PAUSE);
                }
            }
        })?;
    }
    Ok(port)
}

fn serve(bank: &Durable<Bank>, stream: &TcpStream, timeout: Duration) -> Outcome {
    let mut requests = BufReader::new(stream);
    while let Some(request) = protocol::read(&mut requests)? {
        match request {
            // After most errors the command may yet take effect, and only a retry shows if it has.
            Ok(request) => match answer(bank, request, timeout) {
                Ok(reply) => send(stream, &reply)?,
                Err(error) => send(stream, &format!("retry {error}"))?,
            },
            // What follows may be the rest of a long line, or of another protocol's request.
            Err(reason) => return Ok(send(stream, &format!("invalid {reason}"))?),
        }
    }
    Ok(())
}

fn answer(bank: &Durable<Bank>, request: Request, timeout: Duration) -> ringwal::Result<String> {
    Ok(match request {
        Request::Execute(command) => match bank.execute(&command)? {
            Ok(balance) => format!("ok {balance}"),
            Err(refusal) => format!("refused {refusal}"),
        },
        Request::Balance(account) => format!("ok {}", bank.read(|bank| bank.balance(&account))?),
        Request::Last(client) => format!("ok {}", bank.read(|bank| bank.last_number(client))?),
        Request::Total => format!("ok {}", bank.read(Bank::total)?),
        Request::StandbyOn => {
            bank.set_follower(Some((STANDBY, timeout)))?;
            // This succeeds once the standby has every command so far.
            bank.read(|_| ())?;
            "ok a failover is safe".to_owned()
        }
        Request::StandbyOff => {
            bank.set_follower(None)?;
            "ok a failover can lose commands".to_owned()
        }
    })
}

fn send(mut stream: &TcpStream, reply: &str) -> io::Result<()> {
    stream.write_all(format!("{reply}\n").as_bytes())
}
