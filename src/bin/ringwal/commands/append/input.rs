//! Splits a byte stream into records and sends them to the workers in chunks.
//!
//! 1. A chunk is sent before any read that may block, so a record never waits for a later one.
//! 2. Chunks and the channel are bounded, so memory use does not grow with the input. An oversized
//!    record is an error as soon as it is known to exceed the limit.
//! 3. Every record is sent exactly once, in order and unchanged. An error, such as input that ends
//!    inside a length-prefixed record, is sent after the records that precede it.
//! 4. After a stop, only the rest of the record that has begun is read. So the next program that
//!    reads the stream starts at a record.
//! 5. Ctrl-C can end the producer before its signal arrives here. So if any input but a file ends
//!    inside a line, that line is a record only if no signal follows within a tick (50 ms).
//!
//! The reading thread may be blocked when the command fails, so it is never joined.

use std::io::{self, BufRead, BufReader, Take};

use crossbeam_channel::Sender;

use crate::options::format::Framing;
use crate::output::stdio::Peek;
use crate::util::signal::{STOP_TICKS_MAX, Stop};

/// Records sent together to one worker.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Chunk {
    bytes: Vec<u8>,
    /// Where each record ends in `bytes`.
    ends: Vec<usize>,
}

impl Chunk {
    pub(crate) fn push(&mut self, record: &[u8]) {
        self.bytes.extend_from_slice(record);
        self.ends.push(self.bytes.len());
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, &end)| &self.bytes[start..end])
    }

    /// Whether the chunk is large enough to send.
    pub(crate) fn is_full(&self) -> bool {
        self.ends.len() >= CHUNK_RECORDS || self.bytes.len() >= CHUNK_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The bytes after the last complete record.
    fn partial(&self) -> &[u8] {
        &self.bytes[self.ends.last().copied().unwrap_or(0)..]
    }
}

/// What workers receive: chunks, and at most one error, as the last message.
pub(crate) type Message = io::Result<Chunk>;

/// Reads `stream` until its end or `stop`, and sends its records, each of at most `limit` bytes.
/// Returns early when the receivers are gone.
///
/// After a stop, the caller interrupts a blocked read once per tick. Returns the number of bytes
/// that were read of a record whose end did not come.
pub(crate) fn read_records(
    stream: impl Peek,
    framing: Framing,
    limit: usize,
    stop: &Stop,
    chunks: &Sender<Message>,
) -> usize {
    let mut splitter = Splitter {
        input: BufReader::with_capacity(READ_BYTES, stream.take(u64::MAX)),
        limit,
        stop,
        chunks,
        chunk: Chunk::default(),
        number: 1,
        waited_ticks: 0,
        dropped_bytes: None,
        can_peek: true,
    };
    let result = match framing {
        Framing::Lines => splitter.lines(),
        Framing::Len32 => splitter.frames(),
    };
    let result = splitter.send().and(result);
    if let Some(bytes) = splitter.dropped_bytes {
        return bytes;
    }
    if let Err(error) = result {
        // This fails only if the receivers are gone, and then the error does not matter.
        let _ = chunks.send(Err(error));
    }
    0
}

struct Splitter<'a, R> {
    input: BufReader<Take<R>>,
    limit: usize,
    stop: &'a Stop,
    chunks: &'a Sender<Message>,
    /// Complete records that are not sent yet, followed by the start of the current record.
    chunk: Chunk,
    /// The position of the current record in the input, from 1.
    number: u64,
    /// The ticks since the stop that found no input. A slow log or a long line uses up none.
    waited_ticks: u32,
    /// What was read of the current record, if its end did not come after a stop.
    dropped_bytes: Option<usize>,
    can_peek: bool,
}

impl<R: Peek> Splitter<'_, R> {
    fn lines(&mut self) -> io::Result<()> {
        while self.fill_line()? {
            let buffered = self.input.buffer();
            let newline = buffered.iter().position(|&byte| byte == b'\n');
            let bytes = newline.unwrap_or(buffered.len());
            if self.chunk.partial().len() + bytes > self.limit {
                return Err(self.too_large(format!("line {}", self.number)));
            }
            self.take(bytes)?;
            if newline.is_some() {
                self.input.consume(1);
                self.end_record()?;
            }
        }
        let offset = self.chunk.partial().len();
        if offset == 0 {
            return Ok(());
        }
        if self.has_ended_with_signal() {
            return Err(self.cut_off(offset, io::ErrorKind::UnexpectedEof.into()));
        }
        self.end_record()
    }

    /// Whether a signal came with the end of the input. Ctrl-C also ends the producer, which may be
    /// inside a record, and either event can arrive first.
    fn has_ended_with_signal(&self) -> bool {
        !self.input.get_ref().get_ref().is_file() && self.stop.is_requested_within_tick()
    }

    fn frames(&mut self) -> io::Result<()> {
        while self.fill(0, 0)? {
            let mut prefix = [0; 4];
            for (index, byte) in prefix.iter_mut().enumerate() {
                self.fill_inside_record(index, 1)?;
                *byte = self.input.buffer()[0];
                self.input.consume(1);
            }
            let length = u32::from_le_bytes(prefix) as usize;
            if length > self.limit {
                let record = format!("record {}, with a length prefix of {length},", self.number);
                return Err(self.too_large(record));
            }
            while let missing @ 1.. = length - self.chunk.partial().len() {
                self.fill_inside_record(prefix.len() + length - missing, missing)?;
                self.take(missing.min(self.input.buffer().len()))?;
            }
            self.end_record()?;
        }
        Ok(())
    }

    /// Reads if the buffer is empty, and returns `false` at the end of the input, or at a stop
    /// between two records. `offset` bytes of the current record have been read, and at least
    /// `missing` more belong to it.
    fn fill(&mut self, offset: usize, missing: usize) -> io::Result<bool> {
        if !self.input.buffer().is_empty() {
            return Ok(true);
        }
        // A read may block, so complete records are sent first.
        self.send()?;
        loop {
            if self.stop.is_stopped() {
                if offset == 0 {
                    return Ok(false);
                }
                self.input.get_mut().set_limit(missing as u64);
            }
            let error = match self.input.fill_buf() {
                Ok(bytes) => return Ok(!bytes.is_empty()),
                Err(error) => error,
            };
            self.waited_ticks += u32::from(self.stop.is_stopped());
            if error.kind() != io::ErrorKind::Interrupted || self.waited_ticks > STOP_TICKS_MAX {
                return Err(self.cut_off(offset, error));
            }
        }
    }

    /// Like [`fill`](Self::fill), in a line. Any byte may be its last, and a pipe takes none back.
    fn fill_line(&mut self) -> io::Result<bool> {
        let offset = self.chunk.partial().len();
        let mut missing = 1;
        // Byte by byte, a few megabytes would take longer than a supervisor waits. Short lines do
        // not peek, because a seccomp filter may not expect that system call.
        if offset >= READ_BYTES && self.stop.is_stopped() && self.can_peek {
            let mut ahead = vec![0; READ_BYTES];
            match self.input.get_ref().get_ref().peek(&mut ahead) {
                Ok(bytes) => {
                    let newline = ahead[..bytes].iter().position(|&byte| byte == b'\n');
                    missing = newline.unwrap_or(bytes).max(1);
                }
                Err(error) => self.can_peek = error.kind() == io::ErrorKind::WouldBlock,
            }
        }
        self.fill(offset, missing)
    }

    /// Like [`fill`](Self::fill), inside a frame, where the input must not end.
    fn fill_inside_record(&mut self, offset: usize, missing: usize) -> io::Result<()> {
        if self.fill(offset, missing)? {
            return Ok(());
        }
        if self.has_ended_with_signal() {
            return Err(self.cut_off(offset, io::ErrorKind::UnexpectedEof.into()));
        }
        let message = format!("it ends inside a record, {offset} bytes after its start");
        Err(self.cut_off(offset, io::Error::new(io::ErrorKind::UnexpectedEof, message)))
    }

    /// Notes that `error` ends the input `offset` bytes into a record. After a stop, that is no
    /// failure, because the same signal may have ended the producer.
    fn cut_off(&mut self, offset: usize, error: io::Error) -> io::Error {
        if self.stop.is_stopped() {
            self.dropped_bytes = Some(offset);
        }
        error
    }

    /// Moves `bytes` buffered bytes to the current record.
    fn take(&mut self, bytes: usize) -> io::Result<()> {
        self.chunk.bytes.try_reserve(bytes).map_err(|_| {
            let message = format!("record {} does not fit in memory", self.number);
            io::Error::new(io::ErrorKind::OutOfMemory, message)
        })?;
        self.chunk.bytes.extend_from_slice(&self.input.buffer()[..bytes]);
        self.input.consume(bytes);
        Ok(())
    }

    fn end_record(&mut self) -> io::Result<()> {
        self.chunk.ends.push(self.chunk.bytes.len());
        self.number += 1;
        if self.chunk.is_full() { self.send() } else { Ok(()) }
    }

    /// Sends the complete records, if there are any. Fails if the receivers are gone.
    fn send(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let next = Chunk { bytes: self.chunk.partial().to_vec(), ends: Vec::new() };
        let full = std::mem::replace(&mut self.chunk, next);
        self.chunks.send(Ok(full)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn too_large(&self, record: String) -> io::Error {
        let message = format!(
            "{record} is over the limit of {} bytes; check --framing, or raise --record-bytes-max",
            self.limit
        );
        io::Error::new(io::ErrorKind::InvalidData, message)
    }
}

/// Maximum number of chunks in the channel, per worker.
pub(crate) const CHUNKS_PER_WORKER: usize = 2;
/// Small enough to balance the load between workers, and large enough to amortize the channel.
const CHUNK_RECORDS: usize = 128;
const CHUNK_BYTES: usize = 1 << 20;
const READ_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    const LIMIT: usize = 3 * READ_BYTES + 1;

    /// Returns its bytes in pieces of the given length.
    struct Pieces<'a>(&'a [u8], usize);

    impl Peek for Pieces<'_> {}

    impl Read for Pieces<'_> {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            let limit = self.1.min(buf.len());
            self.0.read(&mut buf[..limit])
        }
    }

    fn records(bytes: &[u8], piece: usize, framing: Framing) -> (Vec<Vec<u8>>, Option<String>) {
        let (sender, receiver) = crossbeam_channel::unbounded();
        read_records(Pieces(bytes, piece), framing, LIMIT, &Stop::new(), &sender);
        drop(sender);
        let mut records = Vec::new();
        let mut failure = None;
        for message in receiver {
            match message {
                Ok(chunk) => records.extend(chunk.records().map(<[u8]>::to_vec)),
                Err(error) => failure = Some(error.to_string()),
            }
        }
        (records, failure)
    }

    #[test]
    fn lines_are_records_whatever_the_reads_return() {
        let input = b"one\n\n\xff\x00three\r\nlast";
        let expected: Vec<&[u8]> = vec![b"one", b"", b"\xff\x00three\r", b"last"];
        for piece in [1, 2, 3, 7, 1000] {
            assert_eq!(records(input, piece, Framing::Lines), (to_vecs(&expected), None));
        }
        assert_eq!(records(b"", 1, Framing::Lines), (vec![], None));
        assert_eq!(records(b"\n", 1, Framing::Lines), (vec![vec![]], None));
    }

    #[test]
    fn lines_longer_than_a_read_are_whole() {
        let long = vec![b'x'; LIMIT];
        let mut input = long.clone();
        input.push(b'\n');
        input.extend_from_slice(&long);
        assert_eq!(records(&input, 5000, Framing::Lines), (vec![long.clone(), long], None));
    }

    #[test]
    fn many_records_are_split_over_chunks_in_order() {
        let expected: Vec<Vec<u8>> =
            (0..1000).map(|number: u32| number.to_string().into_bytes()).collect();
        let input = expected.join(&b'\n');
        assert_eq!(records(&input, 4096, Framing::Lines), (expected, None));
    }

    #[test]
    fn length_prefixed_records_keep_newlines_and_emptiness() {
        let input = b"\x03\0\0\0a\nb\0\0\0\0\x01\0\0\0\xff";
        let expected: Vec<&[u8]> = vec![b"a\nb", b"", b"\xff"];
        for piece in [1, 4, 5, 1000] {
            assert_eq!(records(input, piece, Framing::Len32), (to_vecs(&expected), None));
        }
    }

    #[test]
    fn a_cut_length_prefixed_record_is_an_error_after_those_before_it() {
        let (records, failure) = records(b"\x01\0\0\0a\x05\0\0\0b", 3, Framing::Len32);
        assert_eq!(records, vec![b"a".to_vec()]);
        assert_eq!(failure.as_deref(), Some("it ends inside a record, 5 bytes after its start"));
    }

    #[test]
    fn an_absurd_length_is_refused_before_anything_is_allocated_for_it() {
        let (records, failure) = records(b"\x00\0\0\0\xff\xff\xff\xff", 8, Framing::Len32);
        assert_eq!(records, vec![Vec::<u8>::new()]);
        assert!(failure.is_some_and(|message| message.contains("4294967295")));
    }

    #[test]
    fn a_record_at_the_limit_is_accepted_and_one_byte_more_is_not() {
        let fits = vec![b'x'; LIMIT];
        let prefix = |length: usize| u32::try_from(length).unwrap().to_le_bytes();
        let lines = [&fits[..], b"\n", &fits, b"x\nlast"].concat();
        let frames = [&prefix(LIMIT)[..], &fits, &prefix(LIMIT + 1)].concat();
        for (input, framing, named) in
            [(lines, Framing::Lines, "line 2 "), (frames, Framing::Len32, "record 2, ")]
        {
            let (records, failure) = records(&input, 5000, framing);
            assert!(records == [fits.clone()], "{framing:?}");
            assert!(failure.as_ref().is_some_and(|it| it.starts_with(named)), "{failure:?}");
        }
    }

    /// Sets the stop flag during the read that returns `before`. It blocks once `after` is read.
    struct Stopping<'a> {
        before: &'a [u8],
        after: &'a [u8],
        stop: &'a Stop,
    }

    impl Peek for &mut Stopping<'_> {}

    impl Read for Stopping<'_> {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            if self.stop.stop("SIGTERM") && !self.before.is_empty() {
                return self.before.read(buf);
            }
            if self.after.is_empty() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            self.after.read(buf)
        }
    }

    #[test]
    fn a_stop_at_any_byte_reads_to_the_end_of_the_record_or_counts_what_it_drops() {
        for (input, framing, ends) in [
            (&b"one\n\nthree\n"[..], Framing::Lines, [0, 4, 5, 11]),
            (b"\x03\0\0\0one\0\0\0\0\x05\0\0\0three", Framing::Len32, [0, 7, 11, 20]),
        ] {
            for at in 1..=input.len() {
                let run = |after| {
                    let (sender, receiver) = crossbeam_channel::unbounded();
                    let stop = Stop::new();
                    let mut stream = Stopping { before: &input[..at], after, stop: &stop };
                    let dropped = read_records(&mut stream, framing, LIMIT, &stop, &sender);
                    let sent = receiver.try_iter().map(|chunk| chunk.unwrap().records().count());
                    (sent.sum::<usize>(), dropped, stream.after.len())
                };
                let begun = ends.partition_point(|&end| end < at);
                assert_eq!(run(&input[at..]), (begun, 0, input.len() - ends[begun]), "{at}");
                let whole = ends.partition_point(|&end| end <= at) - 1;
                assert_eq!(run(b""), (whole, at - ends[whole], 0), "{at}");
            }
        }
    }

    /// Sets the stop flag during its first read.
    struct Ending<'a> {
        bytes: &'a [u8],
        is_file: bool,
        stop: &'a Stop,
    }

    impl Peek for Ending<'_> {
        fn is_file(&self) -> bool {
            self.is_file
        }
    }

    impl Read for Ending<'_> {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            self.stop.stop("SIGTERM");
            self.bytes.read(buf)
        }
    }

    #[test]
    fn after_a_stop_only_the_end_of_a_file_completes_a_line() {
        for (is_file, expected) in [(true, (2, 0)), (false, (1, 4))] {
            let (sender, receiver) = crossbeam_channel::unbounded();
            let stop = Stop::new();
            let stream = Ending { bytes: b"one\nhalf", is_file, stop: &stop };
            let dropped = read_records(stream, Framing::Lines, LIMIT, &stop, &sender);
            let sent = receiver.try_iter().map(|chunk| chunk.unwrap().records().count());
            assert_eq!((sent.sum::<usize>(), dropped), expected);
        }
    }

    fn to_vecs(records: &[&[u8]]) -> Vec<Vec<u8>> {
        records.iter().map(|record| record.to_vec()).collect()
    }
}
