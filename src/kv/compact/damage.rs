//! Reports the live records that compaction cannot copy because they are damaged.

use std::sync::Arc;

use crate::compaction::REPAIR;
use crate::kv::damaged::DamagedRecord;
use crate::kv::record::KvRecord;
use crate::kv::store::Store;
use crate::{Corruption, Error, Result, Seq, Slot};

/// An error message shows at most this many bytes of a key.
const KEY_BYTES_SHOWN: usize = 128;

/// The damaged records of a segment, with the evidence.
pub(super) type Damaged = Vec<(Slot, Corruption)>;

impl Store {
    /// The damaged records that are still the newest of their keys.
    pub(super) fn still_live(&self, mut damaged: Damaged) -> Damaged {
        if damaged.is_empty() {
            return damaged;
        }
        let mut live = Vec::new();
        damaged.sort_unstable_by_key(|(slot, _)| slot.seq());
        self.index.for_each_slot(|slot| {
            if damaged.binary_search_by_key(&slot.seq(), |(slot, _)| slot.seq()).is_ok() {
                live.push(slot.seq());
            }
        });
        live.sort_unstable();
        damaged.retain(|(slot, _)| live.binary_search(&slot.seq()).is_ok());
        damaged
    }

    /// Stores the damaged records for [`DataWal::damaged`](crate::kv::DataWal::damaged). Returns an
    /// error if there are any.
    pub(super) fn require_none(&self, damaged: Damaged) -> Result<()> {
        let reported = damaged.iter().map(|(slot, corruption)| DamagedRecord {
            seq: Seq::new(slot.seq()),
            path: corruption.path.clone(),
            offset: slot.place().offset(),
            key: self.key_of(slot),
        });
        let reported: Vec<DamagedRecord> = reported.collect();
        let remedy = reported.first().map(|first| Arc::new(remedy(first, reported.len())));
        self.stuck.lock().damaged = reported;
        match damaged.into_iter().next() {
            Some((_, first)) => Err(Error::Corrupt(Corruption { remedy, ..first })),
            None => Ok(()),
        }
    }

    /// The key of a damaged record, if the key is intact. It is if its hash maps to this slot.
    fn key_of(&self, slot: &Slot) -> Option<Vec<u8>> {
        let bytes = self.log.read_unverified(slot.place()).ok()?;
        let key = KvRecord::parse(&bytes)?.key();
        (self.index.get(self.index.hash(key)) == Some(*slot)).then(|| key.to_vec())
    }
}

/// Explains how to get compaction past `first`, one of `count` damaged records.
fn remedy(first: &DamagedRecord, count: usize) -> String {
    let what = match &first.key {
        Some(key) => {
            let shown = key[..key.len().min(KEY_BYTES_SHOWN)].escape_ascii();
            let cut = if key.len() > KEY_BYTES_SHOWN { "..." } else { "" };
            format!("the value of key \"{shown}\"{cut}: {REPAIR}put that key again or delete it")
        }
        None => format!(
            "record {}, whose key is unreadable: {REPAIR}put or delete the key for which get \
             fails, or salvage the store",
            first.seq
        ),
    };
    match count {
        1 => format!("compaction cannot copy {what}"),
        _ => format!("compaction cannot copy {what} (DataWal::damaged lists all {count} records)"),
    }
}
