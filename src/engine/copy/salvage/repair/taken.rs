//! Collects the batches that a copy has for the holes, and proves that they are the lost ones.
//!
//! Nothing is installed until the whole copy is read. The proof needs the record after the last
//! hole, and only the last line of an export shows that the others are unchanged.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use crate::engine::copy::salvage::plan::merged;
use crate::engine::copy::salvage::repair::holes::{Damage, Hole};
use crate::engine::copy::salvage::repair::temp::Payloads;
use crate::engine::read::position::Position;
use crate::error::{Error, Result};
use crate::format::{Comparison, History, RECORD_HEAD_SIZE, RecordHead};
use crate::seq::Seq;

/// The highest number that a record can have.
const SEQ_MAX: u64 = u64::MAX - 1;

/// A record of a copy. Only for the commands.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct CopiedRecord<'a> {
    /// Its sequence number.
    pub seq: u64,
    /// The time of its batch.
    pub time_nanos: u64,
    /// Its payload.
    pub data: &'a [u8],
    /// Whether it is known to be the first record of its batch.
    pub starts_batch: bool,
    /// Whether it is known to be the last one.
    pub ends_batch: bool,
}

/// Where and how a copy stores a batch. An export does not record it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) salt: u64,
    pub(super) durable_seq: u64,
    pub(super) unit_log2: u8,
}

/// A whole batch for a hole.
#[derive(Clone, Copy, Debug)]
pub(super) struct TakenBatch {
    pub(super) first_seq: u64,
    pub(super) records: u32,
    pub(super) payload_bytes: u32,
    pub(super) time_nanos: u64,
    /// The offset of the payload in [`Payloads`].
    pub(super) payload_at: u64,
    pub(super) stored: Option<Stored>,
}

impl TakenBatch {
    pub(super) fn last_seq(&self) -> u64 {
        self.first_seq + u64::from(self.records) - 1
    }
}

/// A record that both the log and the copy have.
#[derive(Clone, Copy, Debug)]
struct Compared {
    is_same: bool,
    salt: Option<u64>,
}

/// The records that a hole takes.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    first_seq: u64,
    /// No batch that begins later is taken.
    last_start: u64,
    /// A batch ends here at the latest.
    last_seq: u64,
}

/// What one copy has given so far.
#[derive(Debug)]
pub(super) struct Taken {
    path: PathBuf,
    history: History,
    /// Whether the copy has the log's id.
    pub(super) has_same_id: bool,
    /// One for each hole.
    wanted: Vec<Wanted>,
    witnesses: BTreeMap<u64, Position>,
    compared: BTreeMap<u64, Compared>,
    /// Ascending.
    batches: Vec<TakenBatch>,
    /// The batch whose last record has not come yet.
    open: Option<TakenBatch>,
    next_seq: u64,
    pub(super) payloads: Payloads,
}

/// A copy of the log.
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) history: History,
    pub(super) has_same_id: bool,
}

impl Taken {
    pub(super) fn new(
        copy: Source,
        damage: &Damage,
        witnesses: BTreeMap<u64, Position>,
        payloads: Payloads,
    ) -> Taken {
        let wanted = damage.holes.iter().map(|hole| {
            let (first_seq, last_seq) = hole.seqs.clone().into_inner();
            Wanted { first_seq, last_start: last_seq, last_seq }
        });
        Taken {
            path: copy.path,
            history: copy.history,
            has_same_id: copy.has_same_id,
            wanted: wanted.collect(),
            witnesses,
            compared: BTreeMap::new(),
            batches: Vec::new(),
            open: None,
            next_seq: 0,
            payloads,
        }
    }

    /// Lets the last hole, which reaches the end of the log, take further records. The stored
    /// watermark lags, so after a crash the copy may have acknowledged records beyond it. They are
    /// the log's as far as its `history` agrees with the copy's. A replica only completes its last
    /// batch, because its leader may be far ahead, and will send the rest.
    pub(super) fn reach_past_end(&mut self, history: &History, is_replica: bool) {
        let end = Seq::new(SEQ_MAX);
        let agreed = match history.compare(end, &self.history, end, None) {
            Comparison::Prefix => end,
            Comparison::Cut(seq) | Comparison::Diverged(seq) => seq,
            Comparison::Unknown => Seq::NONE,
        };
        let last = self.wanted.last_mut().expect("a lost end is a hole");
        last.last_seq = last.last_seq.max(agreed.get());
        if !is_replica {
            last.last_start = last.last_seq;
        }
    }

    /// The records to read from the copy: those of the holes, and one on each side.
    pub(super) fn ranges(&self) -> Vec<RangeInclusive<u64>> {
        let range = |it: &Wanted| it.first_seq - 1..=SEQ_MAX.min(it.last_start.saturating_add(1));
        merged(self.wanted.iter().map(range).collect())
    }

    /// Takes the copy's next record, if a hole wants it. The copy may skip records, and one that
    /// comes again is ignored.
    pub(super) fn push(&mut self, record: CopiedRecord<'_>, stored: Option<Stored>) -> Result<()> {
        let CopiedRecord { seq, time_nanos, data, starts_batch, ends_batch } = record;
        if seq < self.next_seq {
            return Ok(());
        }
        let is_next = std::mem::replace(&mut self.next_seq, seq.saturating_add(1)) == seq;
        let open = self.open.take().filter(|it| is_next && it.time_nanos == time_nanos);
        if let Some(witness) = self.witnesses.get(&seq) {
            let is_same =
                witness.time_nanos == time_nanos && witness.crc == RecordHead::of(data).crc;
            self.compared.insert(seq, Compared { is_same, salt: stored.map(|it| it.salt) });
        }
        let at = self.wanted.partition_point(|it| it.last_seq < seq);
        let Some(&wanted) = self.wanted.get(at).filter(|it| it.first_seq <= seq) else {
            return Ok(());
        };
        // The bounds of a hole are those of the log's batches. A copy's batch can reach beyond
        // them, for example if the log has since been cut inside it.
        let mut batch = match open {
            Some(batch) if !starts_batch => batch,
            _ if seq == wanted.first_seq || starts_batch && seq <= wanted.last_start => {
                TakenBatch {
                    first_seq: seq,
                    records: 0,
                    payload_bytes: 0,
                    time_nanos,
                    payload_at: self.payloads.bytes(),
                    stored: stored.filter(|_| starts_batch),
                }
            }
            _ => return Ok(()),
        };
        let bytes = u64::from(batch.payload_bytes) + (RECORD_HEAD_SIZE + data.len()) as u64;
        let limit = u32::MAX.into();
        batch.payload_bytes =
            bytes.try_into().map_err(|_| Error::BatchTooLarge { bytes, limit })?;
        batch.records += 1;
        self.payloads.push(&RecordHead::of(data).to_bytes())?;
        self.payloads.push(data)?;
        if ends_batch || seq == wanted.last_seq {
            self.batches.push(batch);
        } else {
            self.open = Some(batch);
        }
        Ok(())
    }

    /// The batches for hole number `index`.
    pub(super) fn of_hole(&self, index: usize) -> &[TakenBatch] {
        let Wanted { first_seq, last_seq, .. } = self.wanted[index];
        let from = self.batches.partition_point(|batch| batch.first_seq < first_seq);
        let to = self.batches.partition_point(|batch| batch.first_seq <= last_seq);
        &self.batches[from..to]
    }

    /// Whether the copy has the log's own files around the hole, as a backup does. A salt is
    /// random, so only a copy of the same file has the same one.
    pub(super) fn has_files_of(&self, hole: &Hole) -> bool {
        let before = hole.before.iter().map(|run| (run.last_seq, run.salt));
        let sides = before.chain(hole.after.iter().map(|run| (run.first_seq, run.salt)));
        let is_shared =
            |(seq, salt)| Some(salt != 0 && self.compared.get(&seq)?.salt == Some(salt));
        sides.filter_map(is_shared).min() == Some(true)
    }

    /// Fails unless the copy agrees with a log that has this history, up to the last taken record.
    pub(super) fn prove(&self, history: &History) -> Result<()> {
        let Some(last) = self.batches.last().map(TakenBatch::last_seq) else { return Ok(()) };
        let differing = self.compared.range(..=last + 1).find(|(_, it)| !it.is_same);
        let has_later = self.compared.range(last..).any(|(_, it)| it.is_same);
        let is_same = (differing.is_none() && has_later).then_some(true);
        let last = Seq::new(last);
        let reason = match (history.compare(last, &self.history, last, is_same), differing) {
            (Comparison::Prefix, None) => return Ok(()),
            (Comparison::Cut(common) | Comparison::Diverged(common), _) => {
                format!("the two have other records after record {common}{}", self.part(common))
            }
            (Comparison::Prefix, Some((seq, _))) => {
                format!("its record {seq} is not the log's{}", self.part(Seq::new(seq - 1)))
            }
            (Comparison::Unknown, Some((seq, _))) => format!("its record {seq} is not the log's"),
            (Comparison::Unknown, None) => format!(
                "the two share no history, and no intact record from {last} on, so nothing shows \
                 that it has the lost records"
            ),
        };
        Err(Error::WrongCopy { path: self.path.clone(), reason })
    }

    /// Says how to use the records up to `common`, if the log lacks any of them.
    fn part(&self, common: Seq) -> String {
        if self.batches[0].first_seq > common.get() {
            return String::new();
        }
        format!(" (an export of it with --to {common} may repair the earlier ones)")
    }
}
