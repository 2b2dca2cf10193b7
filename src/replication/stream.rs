//! [`StreamTransport`]: messages on a byte stream.
//!
//! ```text
//! magic (4) | length of the message (4, little-endian) | message
//! ```
//!
//! Threading: `Read` and `Write` have no timeouts, so worker threads own the stream, and the caller
//! waits for them. A worker ends at the first error, or when the transport is gone. It reads only
//! when a message is due, because a read that never returns would keep the stream open.

use std::fmt;
use std::io::{self, BufReader, Read, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};

use crate::error::{Error, Result};
use crate::replication::inbox::{Inbox, Inlet};
use crate::replication::patience::{Patience, closed, ended};
use crate::replication::protocol::{check_size, is_followed, violation};
use crate::replication::transport::{Duplex, Transport};

/// The first byte starts no UTF-8 text, so the first byte of a banner already differs.
const MAGIC: [u8; 4] = *b"\x89RWS";
const HEADER_BYTES: usize = 8;
/// A stated length allocates at most this much before as many bytes have arrived.
const UNFILLED_BYTES_MAX: usize = 4 << 20;
/// This much of a message is written together with its header.
const FIRST_WRITE_BYTES: usize = 4088;

/// A [`Transport`] on any byte stream: a pipe, a socket, or the application's TLS connection.
///
/// The transport has a thread that reads the stream. If it is dropped while the peer is silent,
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
    /// The commands of the worker that reads, and of the one that writes. They may be the same.
    reads: Sender<Command>,
    writes: Sender<Command>,
    inbox: Inbox,
    written: Receiver<Result<()>>,
    /// The writing half of a stream that has two.
    half: Option<SharedWriter>,
    /// The limit of the last `receive`.
    bytes_max: Option<usize>,
    is_reading: bool,
}

#[derive(Debug)]
enum Command {
    Send(Vec<u8>),
    /// Receives a message, and on a duplex stream also those that are sure to follow it.
    Receive {
        bytes_max: usize,
        is_duplex: bool,
    },
}

impl StreamTransport {
    /// A transport on a blocking stream. Each update costs a round trip, so prefer
    /// [`from_halves`](Self::from_halves) for a stream that can be split.
    ///
    /// # Errors
    ///
    /// [`ReplicationError::Connection`](crate::ReplicationError::Connection) if no thread can be
    /// started.
    pub fn new(stream: impl Read + Write + Send + 'static) -> Result<StreamTransport> {
        let inbox = Inbox::default();
        let (results, written) = crossbeam_channel::unbounded();
        let reads = start_worker(stream, inbox.inlet(), results)?;
        let writes = reads.clone();
        Ok(StreamTransport {
            reads,
            writes,
            inbox,
            written,
            half: None,
            bytes_max: None,
            is_reading: false,
        })
    }

    /// A transport on two one-way streams, such as the pipes of a child process, or a socket and
    /// its clone. If both ends have one, several updates can be in flight.
    ///
    /// A read that blocks must not block the writer. Like a pipe or a socket, the writer must
    /// accept 4 KiB that the peer has not read; otherwise it can outlast the timeout.
    ///
    /// # Errors
    ///
    /// As [`new`](Self::new).
    pub fn from_halves(
        reader: impl Read + Send + 'static,
        writer: impl Write + Send + 'static,
    ) -> Result<StreamTransport> {
        let mut transport = StreamTransport::new(Halves(BufReader::new(reader), io::sink()))?;
        let half = SharedWriter(Arc::new(Mutex::new(writer)));
        let (results, written) = crossbeam_channel::unbounded();
        transport.writes =
            start_worker(Halves(io::empty(), half.clone()), transport.inbox.inlet(), results)?;
        transport.written = written;
        transport.half = Some(half);
        Ok(transport)
    }

    fn start_reading(&mut self) {
        if !self.is_reading
            && let Some(bytes_max) = self.bytes_max
        {
            let is_duplex = self.half.is_some();
            // If the worker has ended, the inbox says so.
            let _ordered = self.reads.send(Command::Receive { bytes_max, is_duplex });
            self.is_reading = true;
        }
    }
}

impl Drop for StreamTransport {
    fn drop(&mut self) {
        // A forked child must not drop the last reference to any of these. Closing a channel takes
        // a lock, and a writer may flush into the parent's connection.
        if self.inbox.require_own_process().is_err() {
            std::mem::forget((self.reads.clone(), self.writes.clone(), self.written.clone()));
            std::mem::forget(self.half.clone());
        }
    }
}

impl Transport for StreamTransport {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        self.inbox.require_own_process()?;
        if self.is_reading && self.half.is_none() {
            return Err(violation("two messages were sent without receiving one in between"));
        }
        self.begin_send(message, timeout)?;
        let mut patience = Patience::new(timeout);
        while !self.wait_sent(patience.next_wait())? {
            patience.spend()?;
        }
        Ok(())
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        self.inbox.require_own_process()?;
        self.bytes_max = Some(bytes_max);
        self.start_reading();
        let message = self.inbox.take(timeout)?;
        self.is_reading = self.half.is_some() && is_followed(&message);
        check_size(message.len(), bytes_max)?;
        Ok(message)
    }

    fn duplex(&mut self) -> Option<&mut dyn Duplex> {
        self.inbox.require_own_process().ok()?;
        if self.half.is_some() { Some(self) } else { None }
    }
}

impl Duplex for StreamTransport {
    fn arrived(&self) -> usize {
        self.inbox.arrived()
    }

    fn send_buffered(&mut self, message: Vec<u8>) -> Result<()> {
        self.start_reading();
        write_frame(self.half.as_mut().expect("a duplex stream has two halves"), &message)
    }

    fn begin_send(&mut self, message: Vec<u8>, _: Duration) -> Result<()> {
        self.writes.send(Command::Send(message)).map_err(|_| closed())?;
        // The answer arrives while the caller works.
        self.start_reading();
        Ok(())
    }

    fn wait_sent(&mut self, wait: Duration) -> Result<bool> {
        match self.written.recv_timeout(wait) {
            Ok(Ok(())) => Ok(true),
            Ok(Err(error)) => Err(error),
            Err(RecvTimeoutError::Timeout) => Ok(false),
            Err(RecvTimeoutError::Disconnected) => Err(closed()),
        }
    }
}

fn start_worker(
    mut stream: impl Read + Write + Send + 'static,
    inlet: Inlet,
    written: Sender<Result<()>>,
) -> Result<Sender<Command>> {
    let (commands, received) = crossbeam_channel::unbounded();
    let work = move || {
        for command in received {
            let is_usable = match command {
                Command::Send(message) => {
                    let result = write_frame(&mut stream, &message);
                    let is_written = result.is_ok();
                    // The caller gets the error before the worker ends.
                    let is_reported = written.send(result).is_ok();
                    is_written && is_reported
                }
                Command::Receive { bytes_max, is_duplex } => {
                    read_frames(&mut stream, bytes_max, is_duplex, &inlet)
                }
            };
            if !is_usable {
                break;
            }
        }
    };
    let started = std::thread::Builder::new().name("ringwal-stream".to_owned()).spawn(work);
    started.map_err(|error| ended(format!("cannot start its thread: {error}")))?;
    Ok(commands)
}

/// Runs [`Command::Receive`]. Returns false once the connection has ended.
fn read_frames(stream: &mut impl Read, bytes_max: usize, is_duplex: bool, inlet: &Inlet) -> bool {
    loop {
        let message = read_frame(stream, bytes_max);
        let is_read = message.is_ok();
        // The type may be damaged. A worker that also writes must stay free to send the refusal.
        let has_next = is_duplex && message.as_deref().is_ok_and(is_followed);
        let is_delivered = inlet.deliver(message, Duration::MAX).is_ok();
        if !is_delivered || !has_next {
            return is_read && is_delivered;
        }
    }
}

fn failed(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::BrokenPipe => closed(),
        _ => ended(error.to_string()),
    }
}

fn write_frame(stream: &mut impl Write, message: &[u8]) -> Result<()> {
    check_size(message.len(), u32::MAX as usize)?;
    let (first, rest) = message.split_at(message.len().min(FIRST_WRITE_BYTES));
    let first = [&MAGIC[..], &(message.len() as u32).to_le_bytes(), first].concat();
    let written = stream.write_all(&first).and_then(|()| stream.write_all(rest));
    match written.and_then(|()| stream.flush()) {
        // What the peer wrote before it left says more, and the next read returns it.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(failed),
    }
}

fn read_frame(stream: &mut impl Read, bytes_max: usize) -> Result<Vec<u8>> {
    let cut = || ended("the peer closed it in the middle of a message");
    let mut header = [0; HEADER_BYTES];
    let mut filled = 0;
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
    let mut message = Vec::with_capacity(UNFILLED_BYTES_MAX.min(length as usize));
    let mut rest = stream.take(length.into());
    rest.by_ref().take(UNFILLED_BYTES_MAX as u64).read_to_end(&mut message).map_err(failed)?;
    if message.len() == UNFILLED_BYTES_MAX {
        // Growing by doubling would need up to twice the message.
        if message.try_reserve_exact(rest.limit() as usize).is_err() {
            let why =
                format!("no memory for a message of {length} bytes; raise the process's limit");
            return Err(ended(why));
        }
        rest.read_to_end(&mut message).map_err(failed)?;
    }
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

/// A writer that the caller uses for small messages, and a worker for the others.
#[derive(Clone)]
struct SharedWriter(Arc<Mutex<dyn Write + Send>>);

impl Write for SharedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).flush()
    }
}

impl fmt::Debug for SharedWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedWriter").finish_non_exhaustive()
    }
}
