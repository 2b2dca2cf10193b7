//! The messages of log shipping. The follower sends a request, and the leader sends one reply, or
//! a stream of updates.
//!
//! ```text
//! version (1) | type (1) | request id (8) | fields | CRC-32C of all that precedes it (4)
//! ```
//!
//! 1. Numbers are little-endian. Every version keeps the version first and the checksum last.
//! 2. Request ids increase. The leader ignores a request that is not the newest, and the follower
//!    ignores a reply to another request, so a transport may repeat and delay messages.
//! 3. Decoding checks all that a message says about itself, and allocates no more than its size.
//! 4. The greeting has the request id 3, and the welcome has a byte of 2 after the log's identity.
//!    A peer that sends less is older than 0.3.0, and is refused.
//! 5. A follower on a duplex transport offers to take a *stream* by numbering its requests from
//!    2^32, which a leader that cannot stream does not notice. A leader that can answers a fetch
//!    with streamed updates, and the follower acknowledges them as it goes. A stream ends with any
//!    other message. The leader sends one only in reply to the follower's, or once every update is
//!    acknowledged, so neither end leaves while a message is on its way to it.
//! 6. After the greeting, a message that cannot be read ends only the connection; see [`Stage`].
//! 7. A follower adds 64 to the type of each request while its replica has consumers of its own.

use std::time::Duration;

use crate::crc;
use crate::engine::consumer::cursor_file::Cursors;
use crate::engine::consumer::feed::Update;
use crate::engine::manifest::summary::{LogIdentity, RetentionPoint};
use crate::engine::read::batches::Batches;
use crate::engine::read::position::Position;
use crate::error::{CONSUMER_NAME_BYTES_MAX, ConsumerError, Error, ReplicationError, Result};
use crate::format::{CURSOR_SLOT_BYTES, Cursor, History, is_consumer_name};
use crate::replication::patience::ended;
use crate::seq::Seq;

const VERSION: u8 = 1;

// The types of requests.
const HELLO: u8 = 1;
const FETCH: u8 = 2;
const PROBE: u8 = 3;
const CLOSE: u8 = 4;
const ABORT: u8 = 5;
const ACKNOWLEDGE: u8 = 6;
const LAST_ACKNOWLEDGE: u8 = 7;
/// Added to the type of a request: invariant 7.
const HAS_CONSUMERS: u8 = 64;

// The types of replies.
const WELCOME: u8 = 129;
const REWOUND: u8 = 131;
const DIVERGED: u8 = 132;
const GAP: u8 = 133;
const REFUSED: u8 = 134;
const PROBED: u8 = 135;
const CLOSED: u8 = 136;
const UPDATE: u8 = 137;
const SUPERSEDED: u8 = 138;
const STREAMED_UPDATE: u8 = 139;

const CRC_BYTES: usize = 4;
const TEXT_BYTES_MAX: usize = 2048;

/// The id of a greeting, and the byte with which a welcome answers it: invariant 4.
pub(super) const HELLO_ID: u64 = 3;
const REVISION: u8 = 2;
/// The lowest id of a fetch that asks for a stream.
pub(super) const STREAM_ID: u64 = 1 << 32;
pub(super) const REQUEST_BYTES_MAX: usize = 16 << 10;
pub(super) const REPLY_BYTES_MAX: usize = Batches::BYTES_MAX + (1 << 20);
/// The most cursors in an update: those of a replica, and those of its leaders.
const CURSORS_MAX: usize = 1024;

const _: () = assert!(History::BYTES_MAX + 256 <= REQUEST_BYTES_MAX);

/// The longest time for which a leader holds a request while it has no batch.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(1);
/// After this long without a batch, an empty update lets the replica's readers see its last one.
pub(super) const WAIT_AFTER_BATCHES: Duration = Duration::from_millis(20);
pub(super) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Whether the peer has shown that it speaks the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Greeting,
    Greeted,
}

impl Stage {
    /// The error to report for one that was found before a checksum had vouched for the message.
    ///
    /// In place of a greeting, such bytes come from another program, and would come again. Later,
    /// the link has damaged them. A wrong message with a valid checksum is always the peer's fault.
    pub(super) fn unreadable(self, error: Error) -> Error {
        match error {
            Error::Replication(ReplicationError::Protocol { reason }) if self == Stage::Greeted => {
                ended(format!("data was damaged on its way ({reason})"))
            }
            error => error,
        }
    }
}

#[derive(Debug)]
pub(super) enum Request {
    Hello {
        name: String,
        /// Whether the replica, or the one that it is to replace, has used this name before.
        is_known: bool,
    },
    /// Asks for the batches after `after`, and acknowledges `durable`. A new replica has neither.
    Fetch {
        after: Option<Position>,
        durable: Position,
        wait: Duration,
        /// Present while the leader has yet to accept `after`.
        replica: Option<Standing>,
    },
    /// Asks for the position of a record.
    Probe {
        seq: Seq,
    },
    Close {
        durable: Position,
    },
    /// The follower has failed, and acknowledges nothing more.
    Abort,
    /// In a stream: the follower has handled `bytes` of updates on this connection.
    Acknowledge {
        durable: Position,
        is_complete: bool,
        bytes: u64,
        /// Whether this also closes the session.
        is_last: bool,
    },
}

#[derive(Debug)]
pub(super) enum Reply {
    Welcome {
        identity: LogIdentity,
        /// Some users of the leader's machine cannot read the log.
        is_private: bool,
        /// The origin of the leader's history, if it has one.
        origin: Option<[u8; 16]>,
    },
    /// `start` is the first record of the batches, or the next record if there are none.
    Update {
        start: Seq,
        update: Update,
        news: News,
        /// Whether more follow without a request. Its id is that of the last request that arrived.
        is_streamed: bool,
    },
    Rewound {
        seq: Seq,
        /// A history of the leader that has the cut.
        history: History,
    },
    Diverged {
        first_seq: Seq,
        last_common: Option<Seq>,
    },
    Superseded {
        last_common: Seq,
    },
    Gap {
        first_seq: Seq,
    },
    Refused {
        is_retryable: bool,
        text: String,
    },
    Probed(Option<Position>),
    Closed,
}

/// What a leader must know about a replica besides its last record.
#[derive(Debug)]
pub(super) struct Standing {
    pub(super) first_seq: Seq,
    pub(super) is_complete: bool,
    /// Identifies the replica's lock file; 0 if that is not possible.
    pub(super) lock_id: u64,
    pub(super) history: History,
}

impl Standing {
    fn encode(&self) -> Vec<u8> {
        let [first_seq, lock_id] = [self.first_seq.get(), self.lock_id].map(u64::to_le_bytes);
        [&first_seq[..], &[self.is_complete.into()], &lock_id, &self.history.to_bytes()].concat()
    }

    fn decode(fields: &mut Fields<'_>) -> Result<Standing> {
        let first_seq = fields.seq()?;
        let is_complete = fields.array()? == [1];
        let lock_id = u64::from_le_bytes(fields.array()?);
        Ok(Standing { first_seq, is_complete, lock_id, history: fields.history()? })
    }
}

/// What has changed on the leader since its last update, besides records and retention.
#[derive(Debug, Default)]
pub(super) struct News {
    pub(super) history: Option<History>,
    pub(super) cursors: Option<Cursors>,
}

pub(super) fn violation(reason: impl Into<String>) -> Error {
    ReplicationError::Protocol { reason: reason.into() }.into()
}

/// The error for a `peer` that fails invariant 4.
pub(super) fn too_old(peer: &str) -> Error {
    let reason = format!("the {peer} runs a release of ringwal before 0.3.0; upgrade it");
    ReplicationError::Refused { reason }.into()
}

/// Fails unless a follower can have this name.
pub(crate) fn check_name(name: &str) -> Result<()> {
    if is_consumer_name(name) {
        return Ok(());
    }
    let name = name.chars().take(2 * CONSUMER_NAME_BYTES_MAX).collect();
    Err(ConsumerError::InvalidName { name }.into())
}

/// Whether the sender of a message is sure to send another, because a stream is running.
pub(super) fn is_followed(message: &[u8]) -> bool {
    let [VERSION, kind, ..] = *message else { return false };
    kind & !HAS_CONSUMERS == ACKNOWLEDGE || kind == STREAMED_UPDATE
}

/// Whether a valid request says that the replica has consumers of its own: invariant 7.
pub(super) fn tells_of_consumers(request: &[u8]) -> bool {
    matches!(request, [_, kind, ..] if kind & HAS_CONSUMERS != 0)
}

impl Request {
    pub(super) fn encode(&self, id: u64, has_consumers: bool) -> Vec<u8> {
        let flag = if has_consumers { HAS_CONSUMERS } else { 0 };
        let seal = |kind: u8, id, fields: &[&[u8]]| seal(kind | flag, id, fields);
        match self {
            Request::Hello { name, is_known } => {
                seal(HELLO, id, &[&[u8::from(*is_known)], name.as_bytes()])
            }
            Request::Fetch { after, durable, wait, replica } => {
                let replica = replica.as_ref().map_or_else(Vec::new, Standing::encode);
                let wait = (wait.as_millis() as u16).to_le_bytes();
                seal(FETCH, id, &[&wait, &durable.to_bytes(), &optional(*after), &replica])
            }
            Request::Probe { seq } => seal(PROBE, id, &[&seq.get().to_le_bytes()]),
            Request::Close { durable } => seal(CLOSE, id, &[&durable.to_bytes()]),
            Request::Abort => seal(ABORT, id, &[]),
            Request::Acknowledge { durable, is_complete, bytes, is_last } => {
                let fields =
                    [&durable.to_bytes()[..], &[u8::from(*is_complete)], &bytes.to_le_bytes()];
                seal(if *is_last { LAST_ACKNOWLEDGE } else { ACKNOWLEDGE }, id, &fields)
            }
        }
    }

    pub(super) fn decode(message: &[u8], stage: Stage) -> Result<(u64, Request)> {
        let (kind, id, mut fields) = unseal(message, REQUEST_BYTES_MAX, stage)?;
        let request = match kind & !HAS_CONSUMERS {
            HELLO => Request::Hello { is_known: fields.array()? == [1], name: fields.text() },
            FETCH => {
                let wait = Duration::from_millis(u16::from_le_bytes(fields.array()?).into());
                let durable = fields.position()?;
                let after = fields.more(Fields::position)?;
                Request::Fetch {
                    after,
                    durable,
                    wait: wait.min(WAIT_MAX),
                    replica: fields.more(Standing::decode)?,
                }
            }
            PROBE => Request::Probe { seq: fields.seq()? },
            CLOSE => Request::Close { durable: fields.position()? },
            ABORT => Request::Abort,
            ACKNOWLEDGE | LAST_ACKNOWLEDGE => Request::Acknowledge {
                durable: fields.position()?,
                is_complete: fields.array()? == [1],
                bytes: u64::from_le_bytes(fields.array()?),
                is_last: kind & !HAS_CONSUMERS == LAST_ACKNOWLEDGE,
            },
            _ => return Err(violation(format!("a message of type {kind} is not a request"))),
        };
        fields.end()?;
        Ok((id, request))
    }
}

impl Reply {
    pub(super) fn encode(&self, id: u64) -> Vec<u8> {
        let number = |seq: &Seq| seq.get().to_le_bytes();
        match self {
            Reply::Welcome { identity, is_private, origin } => {
                let flags = [REVISION, u8::from(*is_private)];
                seal(WELCOME, id, &[&identity.to_bytes(), &flags, origin.as_slice().as_flattened()])
            }
            Reply::Update { start, update, news, is_streamed } => {
                let kind = if *is_streamed { STREAMED_UPDATE } else { UPDATE };
                let batches = update.batches.as_ref().map_or(&[][..], Batches::as_bytes);
                seal(kind, id, &[&encode_head(*start, update, news), batches])
            }
            Reply::Rewound { seq, history } => {
                seal(REWOUND, id, &[&number(seq), &history.to_bytes()])
            }
            Reply::Diverged { first_seq, last_common } => {
                let last_common = last_common.as_ref().map(number);
                seal(DIVERGED, id, &[&number(first_seq), last_common.as_slice().as_flattened()])
            }
            Reply::Superseded { last_common } => seal(SUPERSEDED, id, &[&number(last_common)]),
            Reply::Gap { first_seq } => seal(GAP, id, &[&number(first_seq)]),
            Reply::Refused { is_retryable, text } => {
                let text = &text.as_bytes()[..text.floor_char_boundary(TEXT_BYTES_MAX)];
                seal(REFUSED, id, &[&[u8::from(*is_retryable)], text])
            }
            Reply::Probed(position) => seal(PROBED, id, &[&optional(*position)]),
            Reply::Closed => seal(CLOSED, id, &[]),
        }
    }

    pub(super) fn decode(message: Vec<u8>, stage: Stage) -> Result<(u64, Reply)> {
        let (kind, id, mut fields) = unseal(&message, REPLY_BYTES_MAX, stage)?;
        let reply = match kind {
            WELCOME => {
                let identity = LogIdentity::from_bytes(fields.array()?);
                let Some([REVISION, private]) = fields.more(Fields::array)? else {
                    return Err(too_old("leader"));
                };
                let origin = fields.more(Fields::array)?;
                Reply::Welcome { identity, is_private: private == 1, origin }
            }
            UPDATE | STREAMED_UPDATE => {
                return Ok((id, decode_update(message, kind)?));
            }
            REWOUND => Reply::Rewound { seq: fields.seq()?, history: fields.history()? },
            DIVERGED => {
                Reply::Diverged { first_seq: fields.seq()?, last_common: fields.more(Fields::seq)? }
            }
            SUPERSEDED => Reply::Superseded { last_common: fields.seq()? },
            GAP => Reply::Gap { first_seq: fields.seq()? },
            REFUSED => Reply::Refused { is_retryable: fields.array()? != [0], text: fields.text() },
            PROBED => Reply::Probed(fields.more(Fields::position)?),
            CLOSED => Reply::Closed,
            _ => return Err(violation(format!("a message of type {kind} is not a reply"))),
        };
        fields.end()?;
        Ok((id, reply))
    }
}

/// The fields of an update that precede its batches.
fn encode_head(start: Seq, update: &Update, news: &News) -> Vec<u8> {
    let mut head = [start, update.end_seq].map(|seq| seq.get().to_le_bytes()).concat();
    head.push(update.batches.as_ref().is_some_and(Batches::starts_segment).into());
    let point = update.point.as_ref().map_or_else(Vec::new, RetentionPoint::to_bytes);
    head.extend((point.len() as u32).to_le_bytes().into_iter().chain(point));
    let News { history, cursors } = news;
    head.extend(update.written_seq.get().to_le_bytes());
    for part in [history.as_ref().map(History::to_bytes), cursors.as_ref().map(encode_cursors)] {
        // 0 means unchanged, and any other number is one more than the length.
        head.extend(part.as_ref().map_or(0, |it| it.len() as u32 + 1).to_le_bytes());
        head.extend(part.unwrap_or_default());
    }
    head
}

/// Each cursor is the length of its name, the name, and a slot, which is zeros if it is unreadable.
fn encode_cursors(cursors: &Cursors) -> Vec<u8> {
    let encode = |(name, cursor): (&String, &Option<Cursor>)| {
        let slot = cursor.map_or([0; CURSOR_SLOT_BYTES], |it| it.encode());
        [&[name.len() as u8], name.as_bytes(), &slot].concat()
    };
    cursors.iter().take(CURSORS_MAX).flat_map(encode).collect()
}

fn decode_cursors(mut fields: Fields<'_>) -> Result<Cursors> {
    let mut cursors = Cursors::new();
    while let Some([length]) = fields.more(Fields::array)? {
        // The name becomes part of a file name.
        let name = match str::from_utf8(fields.take(length.into())?) {
            Ok(name) if is_consumer_name(name) && cursors.len() < CURSORS_MAX => name,
            _ => return Err(violation("an update has invalid or too many consumers")),
        };
        cursors.insert(name.to_owned(), Cursor::decode(fields.take(CURSOR_SLOT_BYTES)?).ok());
    }
    Ok(cursors)
}

/// Decodes an update whose checksum is valid. The batches keep the message's buffer.
fn decode_update(mut message: Vec<u8>, kind: u8) -> Result<Reply> {
    message.truncate(message.len() - CRC_BYTES);
    let mut fields = Fields(&message);
    let _version_type_and_id: [u8; 10] = fields.array()?;
    let start = fields.seq()?;
    let end_seq = fields.seq()?;
    let starts_segment = fields.array()? != [0];
    let length = u32::from_le_bytes(fields.array()?);
    let bad_point = || violation("an update has an invalid retention point");
    let point = match fields.take(length as usize)? {
        [] => None,
        bytes => Some(RetentionPoint::from_bytes(bytes).ok_or_else(bad_point)?),
    };
    let written_seq = fields.seq()?;
    let history = fields.part()?.map(|mut part| part.history()).transpose()?;
    let news = News { history, cursors: fields.part()?.map(decode_cursors).transpose()? };
    let batches_at = message.len() - fields.0.len();
    message.drain(..batches_at);
    let bad_batch = |error| violation(format!("a batch is invalid: {error}"));
    let batches = if message.is_empty() {
        None
    } else {
        Some(Batches::decode(message, starts_segment).map_err(bad_batch)?)
    };
    let last = batches.as_ref().map_or(start.prev(), |it| it.last().seq);
    let is_consistent = start >= Seq::FIRST
        && batches.as_ref().is_none_or(|it| it.first_seq() == start)
        && point.as_ref().is_none_or(|it| it.valid_from <= last)
        && (last..=written_seq).contains(&end_seq);
    if !is_consistent {
        return Err(violation("the sequence numbers of an update contradict each other"));
    }
    let update = Update { batches, point, end_seq, written_seq };
    Ok(Reply::Update { start, update, news, is_streamed: kind == STREAMED_UPDATE })
}

fn optional(position: Option<Position>) -> Vec<u8> {
    position.map_or_else(Vec::new, |it| it.to_bytes().to_vec())
}

fn seal(kind: u8, id: u64, fields: &[&[u8]]) -> Vec<u8> {
    let mut message = Vec::with_capacity(16 + fields.iter().map(|it| it.len()).sum::<usize>());
    message.extend([VERSION, kind]);
    message.extend(id.to_le_bytes());
    for field in fields {
        message.extend_from_slice(field);
    }
    message.extend(crc::append(0, &message).to_le_bytes());
    message
}

/// Checks a message, and returns its type, its id and its fields.
fn unseal(message: &[u8], bytes_max: usize, stage: Stage) -> Result<(u8, u64, Fields<'_>)> {
    check_size(message.len(), bytes_max).map_err(|error| stage.unreadable(error))?;
    // The checksum comes first, so that damage is not taken for another version or type.
    let mut fields = match message.split_last_chunk::<CRC_BYTES>() {
        Some((body, crc)) if crc::append(0, body).to_le_bytes() == *crc => Fields(body),
        _ => return Err(stage.unreadable(violation("a message has a wrong checksum"))),
    };
    match fields.array()? {
        [VERSION, kind] => Ok((kind, u64::from_le_bytes(fields.array()?), fields)),
        [found, _] => Err(ReplicationError::Version { found, supported: VERSION }.into()),
    }
}

pub(super) fn check_size(bytes: usize, bytes_max: usize) -> Result<()> {
    if bytes > bytes_max {
        return Err(violation(format!("a message has {bytes} bytes; the limit is {bytes_max}")));
    }
    Ok(())
}

/// The fields of a message that have not been read yet.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        self.0.split_off(..bytes).ok_or_else(|| violation("a message is too short"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N).map(|bytes| std::array::from_fn(|at| bytes[at]))
    }

    fn seq(&mut self) -> Result<Seq> {
        match u64::from_le_bytes(self.array()?) {
            u64::MAX => Err(violation("a sequence number is out of range")),
            number => Ok(Seq::new(number)),
        }
    }

    fn position(&mut self) -> Result<Position> {
        let bytes = self.array()?;
        Fields(&bytes).seq()?;
        Ok(Position::from_bytes(bytes))
    }

    /// The next field, unless the message ends here.
    fn more<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        if self.0.is_empty() { Ok(None) } else { read(self).map(Some) }
    }

    /// A part of an update; `None` if it is unchanged.
    fn part(&mut self) -> Result<Option<Fields<'a>>> {
        match u32::from_le_bytes(self.array()?) {
            0 => Ok(None),
            number => Ok(Some(Fields(self.take(number as usize - 1)?))),
        }
    }

    /// The rest of the message as a history, which may be empty.
    fn history(&mut self) -> Result<History> {
        let history = History::from_bytes(std::mem::take(&mut self.0));
        history.ok_or_else(|| violation("a message has an invalid history"))
    }

    /// The rest of the message as text that is safe to print.
    fn text(&mut self) -> String {
        let bytes = std::mem::take(&mut self.0);
        let mut text = String::new();
        for char in String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).chars() {
            match char {
                '"' | '\'' | '\\' => text.push(char),
                _ => text.extend(char.escape_debug()),
            }
        }
        text
    }

    fn end(self) -> Result<()> {
        self.0.is_empty().ok_or_else(|| violation("a message is too long"))
    }
}
