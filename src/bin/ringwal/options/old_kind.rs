//! Infers the kind of a log whose `state` does not name it.

use std::path::Path;

use ringwal::cli_support::state_bytes;
use ringwal::format::machine::Entry;
use ringwal::format::{State, newest};
use ringwal::kv::KvRecord;
use ringwal::replication::ShardId;
use ringwal::streams::Step;
use ringwal::wal::format::EVENT_SIZE;
use ringwal::{Kind, Log};

/// Returns the newest state of the log, or `None` if its file is unreadable or damaged.
pub(crate) fn read_state(dir: &Path, shard: ShardId) -> Option<State> {
    let bytes = state_bytes(dir, shard).ok()??;
    newest(&bytes).ok().map(|(state, _)| state)
}

/// Returns the kind of a key-value log or event log that was created in format 1, and that its
/// program has not opened since.
pub(crate) fn old_kind(dir: &Path, shard: ShardId) -> Option<Kind> {
    read_state(dir, shard).filter(|state| state.kind.is_none() && state.cuts.v1_before() > 0)?;
    kind_by_records(dir, shard, &[Kind::Kv, Kind::Events])
}

/// Like [`old_kind`], and also for a log that has lost its kind together with its `state`. A
/// command that would harm a log of that kind must refuse.
pub(crate) fn unstated_kind(dir: &Path, shard: ShardId) -> Option<Kind> {
    match read_state(dir, shard) {
        Some(state) if state.kind.is_some() || state.cuts.v1_before() > 0 => old_kind(dir, shard),
        // The strictest form comes first, because one record can have several.
        _ => kind_by_records(dir, shard, &[Kind::Machine, Kind::Streams, Kind::Kv, Kind::Events]),
    }
}

/// The first of `kinds` whose form all readable records have; `None` if there are no records.
fn kind_by_records(dir: &Path, shard: ShardId, kinds: &[Kind]) -> Option<Kind> {
    let (mut kinds, mut is_empty) = (kinds.to_vec(), true);
    let mut see = |record: &[u8]| {
        kinds.retain(|kind| match kind {
            Kind::Machine => Entry::parse(record).is_some(),
            Kind::Streams => Step::of(record).is_some(),
            Kind::Kv => KvRecord::parse(record).is_some(),
            _ => dir.ends_with("wal") && record.len() == EVENT_SIZE,
        });
        is_empty = false;
        !kinds.is_empty()
    };
    let log = Log::builder(dir).shard(shard);
    let mut records =
        log.clone().read_only().into_iter().flatten().map_while(Result::ok).peekable();
    if records.peek().is_none() {
        // The log may start with damage.
        let found = log.salvage().ok()?;
        let mut see_all = |_, record: &[u8]| {
            see(record);
            Ok(())
        };
        found.for_each_record(&mut see_all).ok()?;
    }
    records.all(|record| see(record.data()));
    kinds.first().copied().filter(|_| !is_empty)
}
