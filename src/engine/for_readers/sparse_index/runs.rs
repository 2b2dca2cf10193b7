//! Divides a verified batch into *runs* of records, so that a record can be read without the rest.
//!
//! ```text
//! batch  | header | r r r r r | r r r | large record | r r |
//! runs            ^           ^       ^              ^
//! ```
//!
//! A record's header has no sequence number, so a record is found by counting from the start of its
//! run. One damaged length would make that count end at another record, or inside a payload. Each
//! run therefore keeps a CRC of its record headers, taken when the batch's digest vouched for them.

use crate::crc;
use crate::format::{BatchHeader, HEADER_SIZE, Heads, RECORD_HEAD_SIZE, RecordHead};

/// The start of a run.
#[derive(Clone, Copy, Debug)]
struct Start {
    /// The index of its first record in the batch.
    nth: u32,
    /// Its offset in the payload.
    at: u32,
    heads_crc: u32,
}

/// The runs of one batch.
#[derive(Debug)]
pub(super) struct Runs {
    starts: Box<[Start]>,
    payload_bytes: u32,
}

impl Runs {
    /// Divides a verified payload. A run has at most `run_bytes`, or a single record.
    pub(super) fn of(header: &BatchHeader, payload: &[u8], run_bytes: usize) -> Runs {
        let mut starts = Vec::<Start>::new();
        let mut at = 0;
        for (nth, (head, body)) in (0..).zip(Heads::new(payload, header.records)) {
            let end = at + RECORD_HEAD_SIZE + body.len();
            match starts.last_mut().filter(|run| end - run.at as usize <= run_bytes) {
                Some(run) => run.heads_crc = crc::append(run.heads_crc, &head),
                None => starts.push(Start { nth, at: at as u32, heads_crc: crc::append(0, &head) }),
            }
            at = end;
        }
        Runs { starts: starts.into(), payload_bytes: header.payload_bytes }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of_val(&*self.starts)
    }

    /// The run with the `nth` record of the batch, whose frame is at `offset`.
    pub(super) fn find(&self, offset: u64, nth: u32) -> Run {
        let after = self.starts.partition_point(|start| start.nth <= nth);
        let start = self.starts[after - 1];
        let end = self.starts.get(after).map_or(self.payload_bytes, |next| next.at);
        Run {
            offset: offset + HEADER_SIZE as u64 + u64::from(start.at),
            bytes: end - start.at,
            skip: nth - start.nth,
            heads_crc: start.heads_crc,
        }
    }
}

/// The bytes to read for one record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// The offset in the segment.
    pub(crate) offset: u64,
    pub(crate) bytes: u32,
    /// The number of records before the wanted one.
    skip: u32,
    heads_crc: u32,
}

impl Run {
    /// Finds and verifies the record in the bytes of the run. Returns the offset of its header in
    /// them, and its payload; `None` if the bytes have changed.
    pub(crate) fn record<'a>(&self, bytes: &'a [u8]) -> Option<(usize, &'a [u8])> {
        let mut heads_crc = 0;
        let mut at = 0;
        let mut found = None;
        for (nth, (head, body)) in (0..).zip(Heads::new(bytes, u32::MAX)) {
            heads_crc = crc::append(heads_crc, &head);
            if self.skip == nth {
                found = Some((at, RecordHead::from_bytes(head), body));
            }
            at += RECORD_HEAD_SIZE + body.len();
        }
        let (at, head, body) = found.filter(|_| heads_crc == self.heads_crc)?;
        head.matches(body).then_some((at, body))
    }
}
