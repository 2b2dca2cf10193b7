//! The record format of a log of streams.
//!
//! ```text
//!  at bytes
//!   0    1  kind: `R` a record of the stream, `B` its beginning, `E` its end, `D` its deletion;
//!           `r` and `b` are copies of `R` and `B`, with the same fields
//!   1    1  the length of the stream's number (0 to 8), or 15 for a name; plus 16 times the
//!           length of the index (0 to 8)
//!   2    n  the number, little-endian; or the name, after one byte with its length
//! 2+n    m  the index, little-endian
//!  ...      in `R` the record's own bytes, in `B` the metadata; up to the end
//! ```
//!
//! The index is that of the record in `R`, of the first record in `B`, and of the next one in `E`.
//! `D` has none.
//!
//! 1. The engine stores the length and the checksum, so this format has neither.
//! 2. A record of any other form does not belong to a log of streams.
//! 3. This is version 2. Version 1 has no `r` or `b`, and stores a copy like its original. No byte
//!    holds the version: a reader of version 1 refuses a log at its first copy, by rule 2, and
//!    programs that only move records need not know it.
//! 4. No kind is the `C` of a key-value log. If `state` is lost, the records must tell which kind
//!    of log they belong to, even if all are copies.
//!
//! Every record contains its stream's name. Records can be decoded alone, and compaction has no
//! name table to maintain. A stream's truncation is an ordinary record, so it shares a sync with
//! the appends. The engine's `truncate_after` would stop the appends of all streams.

use crate::streams::id::{IdRef, NAME_BYTES_MAX, StreamId};

const RECORD: u8 = b'R';
const BEGINNING: u8 = b'B';
const END: u8 = b'E';
const DELETION: u8 = b'D';
const COPY: u8 = b'r';
const BEGINNING_COPY: u8 = b'b';

/// The maximum first index of a stream. It leaves enough indexes for appends never to overflow.
pub(crate) const INDEX_MAX: u64 = i64::MAX as u64;

/// Stored in place of a number's length to mark a name.
const IS_NAME: u8 = 15;
/// The maximum size of a record's header.
const HEAD_BYTES_MAX: usize = 2 + 1 + NAME_BYTES_MAX + 8;

const _: () = assert!(NAME_BYTES_MAX == u8::MAX as usize);

/// A decoded record of a log of streams, for consumers and other programs that read the log
/// directly. The manual says [what to do with copies](crate::manual::streams#consumers).
///
/// ```
/// use ringwal::Log;
/// use ringwal::streams::{Step, Streams};
///
/// let dir = tempfile::tempdir()?;
/// let streams = Streams::open(dir.path().join("log"))?;
/// streams.stream("orders")?.append("order 17")?;
/// streams.close()?;
/// for record in Log::builder(dir.path().join("log")).read_only()? {
///     let record = record?;
///     let (stream, step) = Step::of(record.data()).expect("a log of streams");
///     assert_eq!(stream, "orders".into());
///     assert_eq!(step, Step::Record { index: 0, data: b"order 17" });
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// A record was appended to the stream.
    Record {
        /// Its index.
        index: u64,
        /// Its bytes.
        data: &'a [u8],
    },
    /// Sets the stream's first index and metadata.
    Beginning {
        /// The index of its first record, or of the next one.
        first: u64,
        /// The metadata.
        meta: &'a [u8],
    },
    /// Truncates the end of the stream.
    End {
        /// The index of the next record, unless the stream begins later.
        next: u64,
    },
    /// The stream was deleted.
    Deletion,
    /// Compaction has repeated a [`Record`](Step::Record) that the stream still has. It can follow
    /// records with higher indexes.
    Copy {
        /// Its index.
        index: u64,
        /// Its bytes.
        data: &'a [u8],
    },
    /// Compaction has repeated the stream's newest [`Beginning`](Step::Beginning).
    BeginningCopy {
        /// The index of its first record, or of the next one.
        first: u64,
        /// The metadata.
        meta: &'a [u8],
    },
}

/// A buffer for a record's header.
#[repr(align(8))]
pub(crate) struct Head([u8; HEAD_BYTES_MAX]);

impl Head {
    pub(crate) fn new() -> Head {
        Head([0; HEAD_BYTES_MAX])
    }

    /// Writes a number at `at`, and returns its length.
    fn put(&mut self, at: usize, number: u64) -> usize {
        // Write all eight bytes in one store. The next field overwrites the zeros.
        self.0[at..at + 8].copy_from_slice(&number.to_le_bytes());
        (u64::BITS - number.leading_zeros()).div_ceil(8) as usize
    }
}

impl<'a> Step<'a> {
    /// Decodes a record into its stream and step. Returns `None` if it does not belong to a log of
    /// streams.
    pub fn of(record: &'a [u8]) -> Option<(StreamId, Step<'a>)> {
        let (id, step) = Step::parse(record)?;
        let id = match id {
            IdRef::Number(number) => number.into(),
            IdRef::Name(name) => name.into(),
        };
        Some((id, step))
    }

    /// Encodes a step in two pieces. Data that fits in `head` is copied there, leaving the second
    /// piece empty, which is faster than a checksum over two pieces.
    #[inline(always)]
    pub(crate) fn encode(self, id: IdRef<'_>, head: &'a mut Head) -> [&'a [u8]; 2] {
        let (kind, index, data) = match self {
            Step::Record { index, data } => (RECORD, index, data),
            Step::Beginning { first, meta } => (BEGINNING, first, meta),
            Step::End { next } => (END, next, &[][..]),
            Step::Deletion => (DELETION, 0, &[][..]),
            Step::Copy { index, data } => (COPY, index, data),
            Step::BeginningCopy { first, meta } => (BEGINNING_COPY, first, meta),
        };
        let (id_len, id_end) = match id {
            IdRef::Number(number) => {
                let len = head.put(2, number);
                (len as u8, 2 + len)
            }
            IdRef::Name(name) => {
                // The name's length was checked when the stream handle was created.
                head.0[2] = name.len() as u8;
                head.0[3..3 + name.len()].copy_from_slice(name.as_bytes());
                (IS_NAME, 3 + name.len())
            }
        };
        let index_len = head.put(id_end, index);
        head.0[..2].copy_from_slice(&[kind, id_len | (index_len as u8) << 4]);
        let end = id_end + index_len;
        let Some(rest) = head.0.get_mut(end..end + data.len()) else {
            return [&head.0[..end], data];
        };
        rest.copy_from_slice(data);
        [&head.0[..end + data.len()], &[]]
    }

    /// Parses a record; `None` if it does not belong to a log of streams.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<(IdRef<'a>, Step<'a>)> {
        let (&[kind, lens], rest) = bytes.split_first_chunk::<2>()?;
        let (id, rest) = match lens & 15 {
            IS_NAME => {
                let (&len, rest) = rest.split_first()?;
                let (name, rest) = rest.split_at_checked(usize::from(len))?;
                let name = std::str::from_utf8(name).ok().filter(|name| !name.is_empty())?;
                (IdRef::Name(name), rest)
            }
            len => {
                let (number, rest) = number(rest, len)?;
                (IdRef::Number(number), rest)
            }
        };
        let (index, data) = number(rest, lens >> 4)?;
        let index_max =
            if matches!(kind, BEGINNING | BEGINNING_COPY) { INDEX_MAX } else { u64::MAX - 1 };
        if index > index_max {
            return None;
        }
        let step = match kind {
            RECORD => Step::Record { index, data },
            BEGINNING => Step::Beginning { first: index, meta: data },
            END if data.is_empty() => Step::End { next: index },
            DELETION if data.is_empty() && index == 0 => Step::Deletion,
            COPY => Step::Copy { index, data },
            BEGINNING_COPY => Step::BeginningCopy { first: index, meta: data },
            _ => return None,
        };
        Some((id, step))
    }
}

/// Turns a record or a beginning into its copy. A copy stays one.
pub(crate) fn mark_as_copy(bytes: &mut [u8]) {
    match bytes.first_mut() {
        Some(kind @ &mut RECORD) => *kind = COPY,
        Some(kind @ &mut BEGINNING) => *kind = BEGINNING_COPY,
        _ => {}
    }
}

/// Splits a little-endian number of `len` bytes off the front.
fn number(bytes: &[u8], len: u8) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_at_checked(usize::from(len))?;
    let mut le_bytes = [0; 8];
    le_bytes.get_mut(..number.len())?.copy_from_slice(number);
    Some((u64::from_le_bytes(le_bytes), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(id: IdRef<'_>, step: Step<'_>) -> Vec<u8> {
        step.encode(id, &mut Head::new()).concat()
    }

    #[test]
    fn bytes_are_as_documented() {
        let record = Step::Record { index: 0x0201, data: b"data" };
        assert_eq!(encoded(IdRef::Number(7), record), b"R\x21\x07\x01\x02data");
        assert_eq!(encoded(IdRef::Name("ab"), Step::End { next: 5 }), b"E\x1f\x02ab\x05");
        assert_eq!(encoded(IdRef::Number(0), Step::Deletion), b"D\x00");
        for (mut bytes, copy) in [(*b"R\x00x", b"r\x00x"), (*b"B\x00x", b"b\x00x")] {
            for _ in 0..2 {
                mark_as_copy(&mut bytes);
                assert_eq!(&bytes, copy);
            }
        }
    }

    #[test]
    fn every_step_reads_back_and_nothing_else_does() {
        let long = "n".repeat(NAME_BYTES_MAX);
        let ids = [0, 1, 255, 256, u64::MAX].map(IdRef::Number);
        for id in ids.into_iter().chain([IdRef::Name("a"), IdRef::Name(&long)]) {
            for index in [0, 1, 255, 1 << 16, INDEX_MAX] {
                for step in [
                    Step::Record { index, data: b"" },
                    Step::Record { index, data: b"data" },
                    Step::Beginning { first: index, meta: b"meta" },
                    Step::End { next: index },
                    Step::Deletion,
                    Step::Copy { index, data: b"data" },
                    Step::BeginningCopy { first: index, meta: b"meta" },
                ] {
                    assert_eq!(Step::parse(&encoded(id, step)), Some((id, step)));
                }
            }
        }
        for bad in [&b""[..], b"R", b"R\x01", b"R\x09", b"R\x0f\x00", b"R\x0f\x01\xff", b"X\x00"] {
            assert_eq!(Step::parse(bad), None, "{bad:?}");
        }
        assert_eq!(Step::parse(b"D\x00x"), None);
        assert_eq!(Step::parse(b"E\x00x"), None);
        assert_eq!(Step::parse(b"C\x00\x00kv"), None);
        let beyond = Step::BeginningCopy { first: INDEX_MAX + 1, meta: b"" };
        assert_eq!(Step::parse(&encoded(IdRef::Number(0), beyond)), None);
    }
}
