//! A log whose `state` file is missing or unreadable.

use std::path::Path;

use super::table::SegmentsSeen;
use crate::error::{Corruption, CorruptionKind, Result, Witness};
use crate::format::{HEADER_SIZE, MAGIC, SALT_AT};
use crate::io::{Access, Storage};
use crate::segment::name::{segments_among, state_name};
use crate::seq::Seq;
use crate::shard::ShardId;

/// Returns the damage for a directory without a valid `state`. Stand-alone files need no `state`,
/// so for them this is `None`.
pub(crate) fn lost_state(
    storage: &dyn Storage,
    shard: ShardId,
    names: &[String],
) -> Result<Option<Corruption>> {
    let is_damaged = names.contains(&state_name(shard))
        || match segments_seen(storage, &segments_among(shard, names.to_vec()))? {
            SegmentsSeen::None | SegmentsSeen::StandAlone => false,
            SegmentsSeen::Salted | SegmentsSeen::Unknown => true,
        };
    Ok(is_damaged.then(|| state_damage(storage.dir(), shard)))
}

/// The damage report for a lost `state`.
pub(super) fn state_damage(dir: &Path, shard: ShardId) -> Corruption {
    let kind = CorruptionKind::StateUnreadable;
    let witness = Witness::Itself;
    Corruption::new(dir.join(state_name(shard)), 0, (Seq::NONE, Seq::NONE), kind, witness)
}

/// Classifies the segments by their first bytes.
pub(super) fn segments_seen(
    storage: &dyn Storage,
    segments: &[(u64, String)],
) -> Result<SegmentsSeen> {
    let mut seen = SegmentsSeen::None;
    for (_, name) in segments {
        let mut bytes = [0; HEADER_SIZE];
        let len = storage.open(name, Access::Read)?.read_at(&mut bytes, 0)?;
        // Check only the magic number, so that a damaged batch is recognized too.
        let is_batch = bytes[..len].iter().zip(MAGIC).all(|(&byte, magic)| byte == magic);
        seen = match (is_batch, bytes[SALT_AT..][..8] != [0; 8]) {
            (false, _) => return Ok(SegmentsSeen::Unknown),
            (true, true) => SegmentsSeen::Salted,
            (true, false) if seen == SegmentsSeen::Salted => seen,
            (true, false) => SegmentsSeen::StandAlone,
        };
    }
    Ok(seen)
}
