//! [`StreamTransport`]: messages on a byte stream.
//!
//! ```text
//! magic (4) | length of the message (4, little-endian) | message
//! ```
//!
//! Threading: `Read` and `Write` have no timeouts, so a worker thread owns the stream, and the
//! caller waits for the worker. The worker ends at the first error, or when the transport is gone.

use std::io::{self, Read, Write};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};

use crate::error::{Error, Result};
use crate::replication::protocol::{check_size, violation};
use crate::replication::transport::{Transport, closed, ended, next_of};

/// The first byte starts no UTF-8 text, so the first byte of a banner already differs.
const MAGIC: [u8; 4] = *b"\x89RWS";
const HEADER_BYTES: usize = 8;
/// A stated length reserves at most this much before the bytes arrive.
const RESERVED_BYTES_MAX: usize = 4 << 20;
/// This much of a message is written together with its header.
const FIRST_WRITE_BYTES: usize = 4088;

/// A [`Transport`] on any byte stream: a pipe, a socket, or the application's TLS connection.
///
/// The transport has a thread that owns the stream. If it is dropped while the peer is silent,
/// that thread keeps the stream until its read returns. Shut a socket down, or give it a read
/// timeout, to release it. Set `TCP_NODELAY` on a TCP socket.
///
/// ```
/// use ringwal::replication::{Follower, StreamTransport, WalShipper};
///
/// let dir = tempfile::tempdir()?;
/// let log = ringwal::Log::open(dir.path().join("leader"))?;
/// let seq = log.append("one")?;
/// let (requests, replies) = (std::io::pipe()?, std::io::pipe()?);
/// let near = StreamTransport::from_halves(requests.0, replies.1)?;
/// let far = StreamTransport::from_halves(replies.0, requests.1)?;
/// let shipper = WalShipper::new(log.consumers());
/// let serving = std::thread::spawn(move || shipper.serve(near));
/// let mut follower = Follower::open(dir.path().join("standby"), "standby")?;
/// assert_eq!(follower.catch_up(far)?.durable_seq, seq);
/// serving.join().expect("no panic")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct StreamTransport {
    commands: Sender<Command>,
    results: Receiver<Result<Vec<u8>>>,
    /// The limit of the last `receive`.
    bytes_max: Option<usize>,
    is_reading: bool,
}

#[derive(Debug)]
enum Command {
    Send(Vec<u8>),
    Receive(usize),
}

impl StreamTransport {
    /// A transport on a blocking stream.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Connection`](crate::ReplicationError::Connection) if no thread can be
    /// started.
    pub fn new(mut stream: impl Read + Write + Send + 'static) -> Result<StreamTransport> {
        let (commands, received) = crossbeam_channel::unbounded();
        let (sender, results) = crossbeam_channel::unbounded();
        let work = move || {
            for command in received {
                let result = match command {
                    Command::Send(message) => write_frame(&mut stream, &message),
                    Command::Receive(bytes_max) => read_frame(&mut stream, bytes_max),
                };
                let has_failed = result.is_err();
                if sender.send(result).is_err() || has_failed {
                    break;
                }
            }
        };
        let started = std::thread::Builder::new().name("ringwal-stream".to_owned()).spawn(work);
        started.map_err(|error| ended(format!("cannot start its thread: {error}")))?;
        Ok(StreamTransport { commands, results, bytes_max: None, is_reading: false })
    }

    /// A transport on two one-way streams, such as the pipes of a child process.
    ///
    /// # Errors
    ///
    /// As [`new`](Self::new).
    pub fn from_halves(
        reader: impl Read + Send + 'static,
        writer: impl Write + Send + 'static,
    ) -> Result<StreamTransport> {
        StreamTransport::new(Halves(reader, writer))
    }

    /// If the worker has ended, its results say so.
    fn order(&self, command: Command) {
        let _ordered = self.commands.send(command);
    }

    fn start_reading(&mut self) {
        if let Some(bytes_max) = self.bytes_max.filter(|_| !self.is_reading) {
            self.order(Command::Receive(bytes_max));
            self.is_reading = true;
        }
    }
}

impl Transport for StreamTransport {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        if self.is_reading {
            return Err(violation("two messages were sent without receiving one in between"));
        }
        self.order(Command::Send(message));
        // The answer arrives while the caller works.
        self.start_reading();
        next_of(&self.results, timeout)?.map(drop)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        self.bytes_max = Some(bytes_max);
        self.start_reading();
        let message = next_of(&self.results, timeout)??;
        self.is_reading = false;
        check_size(message.len(), bytes_max).map(|()| message)
    }
}

fn failed(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::BrokenPipe => closed(),
        _ => ended(error.to_string()),
    }
}

fn write_frame(stream: &mut impl Write, message: &[u8]) -> Result<Vec<u8>> {
    check_size(message.len(), u32::MAX as usize)?;
    let (first, rest) = message.split_at(message.len().min(FIRST_WRITE_BYTES));
    let first = [&MAGIC[..], &(message.len() as u32).to_le_bytes(), first].concat();
    let written = stream.write_all(&first).and_then(|()| stream.write_all(rest));
    match written.and_then(|()| stream.flush()) {
        // What the peer wrote before it left says more, and the next read returns it.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Vec::new()),
        written => written.map(|()| Vec::new()).map_err(failed),
    }
}

fn read_frame(stream: &mut impl Read, bytes_max: usize) -> Result<Vec<u8>> {
    let cut = || ended("the peer closed it in the middle of a message");
    let (mut header, mut filled) = ([0; HEADER_BYTES], 0);
    while filled < HEADER_BYTES {
        match stream.read(&mut header[filled..]) {
            Ok(0) => return Err(if filled == 0 { closed() } else { cut() }),
            Ok(bytes) => filled += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(failed(error)),
        }
        if !MAGIC.starts_with(&header[..filled.min(MAGIC.len())]) {
            let found = header[..filled].escape_ascii();
            return Err(violation(format!("it sent bytes that begin with \"{found}\"")));
        }
    }
    let length = u32::from_le_bytes(std::array::from_fn(|at| header[MAGIC.len() + at]));
    check_size(length as usize, bytes_max)?;
    let mut message = Vec::with_capacity(RESERVED_BYTES_MAX.min(length as usize));
    stream.take(length.into()).read_to_end(&mut message).map_err(failed)?;
    if message.len() == length as usize { Ok(message) } else { Err(cut()) }
}

struct Halves<R, W>(R, W);

impl<R: Read, W> Read for Halves<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<R, W: Write> Write for Halves<R, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.flush()
    }
}
