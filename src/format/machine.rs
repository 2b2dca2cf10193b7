//! The records in the log of a state machine, and the search for its newest snapshot.
//!
//! ```text
//! | command 7 | command 8 | chunk | command 9 | chunk | end | command 10 |
//!                           \_ the state after command 8 _/
//!
//! every record, little-endian
//!  at bytes
//!   0    1  version of this format: 1
//!   1    1  type: 1 command, 2 chunk, 3 end, 4 discarded command
//!   2    8  a command's number, from 1; in a chunk or an end, the last command that it covers
//!
//! command, or discarded command
//!  10    4  version of the state machine
//!  14    n  the command
//!
//! chunk
//!  10    8  offset of the bytes in the snapshot
//!  18    n  the next bytes of the snapshot
//!
//! end
//!  10    4  version of the state machine
//!  14    8  length of the snapshot
//!  22    4  CRC-32C of the snapshot
//! ```
//!
//! A command and a snapshot are each one MessagePack value, with structs as maps and enum variants
//! by name. A record is at most as long as the log allows, 1 GiB.
//!
//! A value that had to pass the check of its shape has a *mark*: one of its maps has the header
//! `0xdf`, although its length fits in 16 bits. That is valid MessagePack, so releases that do not
//! know the mark read it too. A value without the mark may have been checked all the same.
//!
//! A value that would not come back equal from that has another [`Encoding`], and a prefix:
//!
//! ```text
//!   0    1  0xc1, which MessagePack never uses
//!   1    1  version of the encoding: 2
//!   2    1  bit 0: a nil inside n `Some`s is an extension of type -128, with n as its one byte
//!           bit 1: types that have a human-readable form use it, such as addresses
//! ```
//!
//! Commands have numbers of their own because salvage renumbers records, and would hide a gap. It
//! marks the commands after a gap as discarded; they are never applied.
//!
//! A snapshot is *complete* if its chunks follow each other from offset 0, with only commands in
//! between, and an end with their length and CRC follows. Any other chunk or end is ignored.
//!
//! Because a snapshot is a run of records, every kind of copy carries it, with no change to a
//! protocol. The checkpoint does not point to it, because a checkpoint can reach a copy before the
//! records do.

use crate::seq::Seq;

/// The version of this format, which is independent of the log's.
pub const VERSION: u8 = 1;

/// The size of a command's record without the command.
#[cfg(feature = "internals")]
pub const COMMAND_HEAD_BYTES: usize = 14;

/// The size of a chunk's record without the snapshot's bytes.
pub const CHUNK_HEAD_BYTES: usize = 18;

const COMMAND: u8 = 1;
const CHUNK: u8 = 2;
const END: u8 = 3;
const DISCARDED: u8 = 4;
const NUMBER_AT: usize = 2;

/// The MessagePack extension for a nil inside `Some`.
pub const SOME_EXTENSION: i8 = -128;

/// The choices with which a value is encoded; see the [module](self). The default has no prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding {
    /// `Some(None)` differs from `None`.
    pub marks_some: bool,
    /// Types use their human-readable form, which serde expects inside tagged enums.
    pub is_readable: bool,
}

impl Encoding {
    pub(crate) const PREFIX_BYTES: usize = 3;
    const MARKER: u8 = 0xc1;
    const VERSION: u8 = 2;

    /// All encodings, in the order of their bits.
    pub(crate) const ALL: [Encoding; 4] = [
        Encoding { marks_some: false, is_readable: false },
        Encoding { marks_some: true, is_readable: false },
        Encoding { marks_some: false, is_readable: true },
        Encoding { marks_some: true, is_readable: true },
    ];

    /// The encoding of a stored value, and its MessagePack; `None` if the encoding is unknown.
    pub fn split(value: &[u8]) -> Option<(Encoding, &[u8])> {
        match value {
            [Self::MARKER, Self::VERSION, bits, rest @ ..] => {
                Some((*Self::ALL.get(usize::from(*bits))?, rest))
            }
            [Self::MARKER, ..] => None,
            _ => Some((Encoding::default(), value)),
        }
    }

    pub(crate) fn write_prefix(self, out: &mut Vec<u8>) {
        if self != Encoding::default() {
            out.extend([Self::MARKER, Self::VERSION, self.bits()]);
        }
    }

    /// The choices that both have.
    pub(crate) fn and(self, other: Encoding) -> Encoding {
        Self::ALL[usize::from(self.bits() & other.bits())]
    }

    fn bits(self) -> u8 {
        u8::from(self.marks_some) | u8::from(self.is_readable) << 1
    }
}

/// A record in the log of a state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// A command's number, or the last command that a snapshot covers.
    pub number: u64,
    /// The rest of the record.
    pub body: Body<'a>,
}

/// The fields that depend on a record's type; see the [module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the module specifies them")]
pub enum Body<'a> {
    Command { version: u32, bytes: &'a [u8] },
    Chunk { offset: u64, bytes: &'a [u8] },
    End { version: u32, bytes: u64, crc: u32 },
    Discarded { version: u32, bytes: &'a [u8] },
}

impl<'a> Entry<'a> {
    /// Parses a record; `None` if it is not one of this format.
    pub fn parse(record: &'a [u8]) -> Option<Entry<'a>> {
        let (&[VERSION, kind], mut rest) = record.split_first_chunk()? else { return None };
        let number = u64::from_le_bytes(take(&mut rest)?);
        let body = match kind {
            COMMAND if number > 0 => {
                let version = u32::from_le_bytes(take(&mut rest)?);
                Body::Command { version, bytes: rest }
            }
            DISCARDED => {
                let version = u32::from_le_bytes(take(&mut rest)?);
                Body::Discarded { version, bytes: rest }
            }
            CHUNK => {
                let offset = u64::from_le_bytes(take(&mut rest)?);
                Body::Chunk { offset, bytes: rest }
            }
            END => {
                let version = u32::from_le_bytes(take(&mut rest)?);
                let bytes = u64::from_le_bytes(take(&mut rest)?);
                let crc = u32::from_le_bytes(rest.try_into().ok()?);
                Body::End { version, bytes, crc }
            }
            _ => return None,
        };
        // The largest number is excluded, so that every command has a successor.
        (number < u64::MAX).then_some(Entry { number, body })
    }

    /// Appends the record to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let kind = match self.body {
            Body::Command { .. } => COMMAND,
            Body::Chunk { .. } => CHUNK,
            Body::End { .. } => END,
            Body::Discarded { .. } => DISCARDED,
        };
        out.extend([VERSION, kind]);
        out.extend(self.number.to_le_bytes());
        match self.body {
            Body::Command { version, bytes } | Body::Discarded { version, bytes } => {
                out.extend(version.to_le_bytes());
                out.extend(bytes);
            }
            Body::Chunk { offset, bytes } => {
                out.extend(offset.to_le_bytes());
                out.extend(bytes);
            }
            Body::End { version, bytes, crc } => {
                out.extend(version.to_le_bytes());
                out.extend(bytes.to_le_bytes());
                out.extend(crc.to_le_bytes());
            }
        }
    }
}

/// Sets the number of an encoded record.
pub(crate) fn set_number(record: &mut [u8], number: u64) {
    record[NUMBER_AT..][..8].copy_from_slice(&number.to_le_bytes());
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

/// A snapshot, or the part of one that has been written or read so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The last command that it covers.
    pub covers: u64,
    /// The version of the state machine that wrote it.
    pub version: u32,
    /// Its length.
    pub bytes: u64,
    /// Its CRC-32C.
    pub crc: u32,
    /// The record of its first chunk.
    pub first_seq: Seq,
    /// Its last record.
    pub last_seq: Seq,
    /// No record before this one is needed once the snapshot is complete.
    pub needed_from: Seq,
}

impl Snapshot {
    /// Adds the chunk in record `seq`.
    pub(crate) fn extend(&mut self, seq: Seq, chunk: &[u8]) {
        if self.bytes == 0 {
            self.first_seq = seq;
        }
        self.last_seq = seq;
        self.bytes += chunk.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, chunk);
    }
}

/// What the records of a log say about its state, without decoding any of it.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The newest complete snapshot.
    pub snapshot: Option<Snapshot>,
    /// The number and the record of the last command.
    last_command: u64,
    last_command_seq: Seq,
    /// The last number that the commands have skipped; 0 if there is none.
    last_skipped: u64,
    /// The snapshot whose end has not been seen yet.
    partial: Option<Snapshot>,
    pub(crate) unfinished: Unfinished,
}

/// The chunks after the newest complete snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unfinished {
    pub(crate) snapshots: u64,
    pub(crate) bytes: u64,
    pub(crate) largest_bytes: u64,
    pub(crate) last_seq: Seq,
}

impl Survey {
    /// Takes the next record of the log.
    pub fn add(&mut self, seq: Seq, entry: Entry<'_>) {
        let Entry { number, body } = entry;
        match body {
            Body::Command { .. } => {
                if number != self.last_command + 1 {
                    self.last_skipped = number - 1;
                }
                self.last_command = number;
                self.last_command_seq = seq;
            }
            Body::Discarded { .. } => {}
            Body::Chunk { offset, bytes } => {
                self.unfinished.bytes += bytes.len() as u64;
                // The offset is not trusted.
                let end = offset.saturating_add(bytes.len() as u64).min(self.unfinished.bytes);
                self.unfinished.largest_bytes = self.unfinished.largest_bytes.max(end);
                self.unfinished.last_seq = seq;
                if offset == 0 {
                    self.unfinished.snapshots += 1;
                    // The commands that were executed between the clone and its first chunk are
                    // consecutive records.
                    let needed_from = match self.last_command.checked_sub(number + 1) {
                        Some(more) => Seq::new(self.last_command_seq.get().saturating_sub(more)),
                        None => seq,
                    };
                    let begun = Snapshot { covers: number, needed_from, ..Snapshot::default() };
                    self.partial = Some(begun);
                }
                self.partial.take_if(|it| (it.covers, it.bytes) != (number, offset));
                self.partial.iter_mut().for_each(|it| it.extend(seq, bytes));
            }
            Body::End { version, bytes, crc } => {
                let matches = |it: &Snapshot| (it.covers, it.bytes, it.crc) == (number, bytes, crc);
                if let Some(snapshot) = self.partial.take().filter(matches) {
                    self.snapshot = Some(Snapshot { version, last_seq: seq, ..snapshot });
                    self.unfinished = Unfinished::default();
                }
            }
        }
    }

    /// The last command that the newest snapshot covers; 0 if there is none.
    pub fn covered(&self) -> u64 {
        self.snapshot.map_or(0, |snapshot| snapshot.covers)
    }

    /// The last command of the state.
    pub fn commands(&self) -> u64 {
        self.covered().max(self.last_command)
    }

    /// Whether the snapshot and the commands after it have no gap, in a log that begins at
    /// `first_seq`. A log that has lost all of them must not pass for a new one.
    pub fn is_whole(&self, first_seq: Seq) -> bool {
        let has_state = self.snapshot.is_some() || self.last_command > 0;
        self.last_skipped <= self.covered() && (has_state || first_seq == Seq::FIRST)
    }
}
