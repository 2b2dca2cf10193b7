//! Works out what the lost records mean for the user's keys and streams.

use std::collections::BTreeMap;
use std::fmt;

use ringwal::cli_support::hex::hex;
use ringwal::format::RecordHead;
use ringwal::kv::KvRecord;
use ringwal::streams::{Step, StreamId};
use ringwal::{Kind, Result, Salvage, Seq};
use serde_json::{Value, json};

use crate::output::json::stream_to_json;
use crate::output::records::StepFields;
use crate::util::text::count;

/// The most keys or streams that the text report lists.
pub(super) const LISTED_MAX: usize = 20;

/// The effects of a loss on a key-value log or a log of streams; empty for other kinds.
#[derive(Default)]
pub(super) struct Effects {
    keys: BTreeMap<Vec<u8>, Key>,
    steps: Vec<LostStep>,
    /// The number of lost records whose key or stream is unknown.
    pub(super) unidentified: u64,
    kind: Option<Kind>,
}

/// A key with a lost record.
struct Key {
    /// Its last lost record.
    lost: Change,
    /// Its last saved record.
    saved: Option<Change>,
}

/// A put, a copy or a delete.
#[derive(Clone, Copy)]
struct Change {
    seq: Seq,
    /// The length and the CRC of the value; `None` for a delete.
    put: Option<RecordHead>,
}

impl Change {
    fn of(seq: Seq, record: KvRecord<'_>) -> Change {
        let put = match record {
            KvRecord::Put { value, .. } | KvRecord::Copy { value, .. } => Some(value),
            KvRecord::Delete { .. } => None,
        };
        Change { seq, put: put.map(RecordHead::of) }
    }
}

impl Key {
    /// Compares the key in the new log with the key before the damage.
    fn effect(&self) -> &'static str {
        if self.saved.is_some_and(|saved| saved.seq > self.lost.seq) {
            return "unchanged";
        }
        match (self.lost.put, self.saved.and_then(|saved| saved.put)) {
            // The lost record was a compaction's copy, or deleted a key that is absent anyway.
            (lost, saved) if lost == saved => "unchanged",
            (None, _) => "resurrected",
            (_, None) => "gone",
            _ => "reverted",
        }
    }
}

/// A lost record of a log of streams.
struct LostStep {
    seq: Seq,
    id: StreamId,
    /// As in `dump --format streams`.
    step: &'static str,
    index: Option<u64>,
}

impl LostStep {
    fn of(seq: Seq, bytes: &[u8]) -> Option<LostStep> {
        let (id, step) = Step::of(bytes)?;
        let StepFields { name: step, index, .. } = StepFields::of(step);
        Some(LostStep { seq, id, step, index })
    }
}

impl Effects {
    pub(super) fn of(found: &Salvage, kind: Option<Kind>) -> Result<Effects> {
        if found.lost.is_empty() || !matches!(kind, Some(Kind::Kv | Kind::Streams)) {
            return Ok(Effects::default());
        }
        let mut new = Effects { unidentified: found.records_lost(), kind, ..Effects::default() };
        found.for_each_identified_loss(&mut |seq, bytes| {
            new.unidentified -= u64::from(new.add(seq, bytes).is_some());
        })?;
        if !new.keys.is_empty() {
            found.for_each_record(&mut |position, bytes| {
                if let Some(record) = KvRecord::parse(bytes)
                    && let Some(key) = new.keys.get_mut(record.key())
                {
                    key.saved = Some(Change::of(position.seq(), record));
                }
                Ok(())
            })?;
        }
        Ok(new)
    }

    /// Adds a lost record, unless it does not parse.
    fn add(&mut self, seq: Seq, bytes: &[u8]) -> Option<()> {
        if self.kind == Some(Kind::Streams) {
            self.steps.push(LostStep::of(seq, bytes)?);
        } else {
            let record = KvRecord::parse(bytes)?;
            let lost = Change::of(seq, record);
            self.keys.insert(record.key().to_vec(), Key { lost, saved: None });
        }
        Some(())
    }

    pub(super) fn keys_to_json(&self) -> Vec<Value> {
        let to_json = |(name, key): (&Vec<u8>, &Key)| {
            let mut value = json!({ "seq": key.lost.seq.get(), "effect": key.effect() });
            match str::from_utf8(name) {
                Ok(text) => value["key"] = text.into(),
                Err(_) => value["key_hex"] = hex(name).to_string().into(),
            }
            value
        };
        self.keys.iter().map(to_json).collect()
    }

    pub(super) fn steps_to_json(&self) -> Vec<Value> {
        let to_json = |LostStep { seq, id, step, index }: &LostStep| {
            let stream = stream_to_json(id);
            json!({ "seq": seq.get(), "stream": stream, "step": step, "index": index })
        };
        self.steps.iter().map(to_json).collect()
    }

    fn fmt_keys(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with = |effect| self.keys.values().filter(|key| key.effect() == effect).count();
        let [gone, reverted, back, same] =
            ["gone", "reverted", "resurrected", "unchanged"].map(with);
        writeln!(
            f,
            "keys:    {gone} gone, {reverted} reverted to an older value, {back} back after a \
             delete, {same} unchanged"
        )?;
        let affected = self.keys.iter().filter(|(_, key)| key.effect() != "unchanged");
        for (name, key) in affected.take(LISTED_MAX) {
            writeln!(f, "           {:<12} \"{}\"", key.effect(), name.escape_ascii())?;
        }
        fmt_more(gone + reverted + back, f)
    }

    fn fmt_steps(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for LostStep { seq, id, step, index } in self.steps.iter().take(LISTED_MAX) {
            let index = index.unwrap_or_default();
            let what = match *step {
                "record" => format!("index {index}"),
                "copy" => format!("a copy of index {index}"),
                "beginning" => format!("the metadata and the truncation before index {index}"),
                "beginning_copy" => {
                    format!("a copy of the metadata and the truncation before index {index}")
                }
                "end" => format!("the truncation from index {index} on"),
                _ => "the deletion".to_owned(),
            };
            writeln!(f, "stream:  record {seq} was {what} of stream {id}")?;
        }
        if self.steps.iter().any(|lost| !matches!(lost.step, "record" | "copy")) {
            writeln!(f, "         Removed records or older metadata may be back.")?;
        }
        fmt_more(self.steps.len(), f)
    }
}

impl fmt::Display for Effects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.keys.is_empty() {
            self.fmt_keys(f)?;
        }
        self.fmt_steps(f)?;
        let (label, risk) = match self.kind {
            _ if self.unidentified == 0 => return Ok(()),
            Some(Kind::Kv) => {
                ("keys:  ", "a key may be gone, have an older value, or be back after a delete")
            }
            _ => ("stream:", "a stream may be shorter or gone, or have removed records again"),
        };
        let records = count(self.unidentified, "lost record");
        writeln!(f, "{label}  {records} cannot be identified. For each of them,\n         {risk}.")
    }
}

/// Says how many of `total` entries the text report does not list.
pub(super) fn fmt_more(total: usize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match total.saturating_sub(LISTED_MAX) {
        0 => Ok(()),
        more => writeln!(f, "           and {more} more (--json)"),
    }
}
