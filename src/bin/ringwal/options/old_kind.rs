//! Infers the kind of a log from format 1, which does not store it.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use ringwal::format::{STATE_BYTES, State, newest};
use ringwal::kv::KvRecord;
use ringwal::replication::ShardId;
use ringwal::wal::format::EVENT_SIZE;
use ringwal::{Kind, Log};

use crate::options::log_dir::state_path;

/// Returns the newest state of the log, or `None` if its file is unreadable or damaged.
pub(crate) fn read_state(dir: &Path, shard: ShardId) -> Option<State> {
    let mut bytes = Vec::new();
    let file = File::open(state_path(dir, shard)).ok()?;
    file.take(STATE_BYTES as u64).read_to_end(&mut bytes).ok()?;
    newest(&bytes).ok().map(|(state, _)| state)
}

/// Returns the kind of a key-value log or event log that was created in format 1, and that its
/// program has not opened since. All its readable records must have that kind's form.
pub(crate) fn old_kind(dir: &Path, shard: ShardId) -> Option<Kind> {
    read_state(dir, shard).filter(|state| state.kind.is_none() && state.cuts.v1_before() > 0)?;
    let (mut is_kv, mut is_events, mut is_empty) = (true, dir.ends_with("wal"), true);
    let mut see = |record: &[u8]| {
        is_kv &= KvRecord::parse(record).is_some();
        is_events &= record.len() == EVENT_SIZE;
        is_empty = false;
        is_kv || is_events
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
    is_kv.then_some(Kind::Kv).or(is_events.then_some(Kind::Events)).filter(|_| !is_empty)
}
