//! The content of the file that marks a replica: its name, and how far its leader was.
//!
//! ```text
//!   at bytes
//!    0    1  version: 1
//!    1   64  the name under which the replica last followed a leader, padded with zeros
//! 4096    8  the last record that the leader was known to have, little-endian
//! 4104    8  first 8 bytes of BLAKE3 over that number and the id of the replica's newest epoch
//! ```
//!
//! Either part may be missing, and counts as missing if it is not valid.
//!
//! The *leader's end* lets a promotion refuse a loss: if the leader had reported record 900
//! and the replica ends at 850, a promotion gives up at least 50 records.
//!
//! 1. The end must not slow down or stop a follower, so it is never synced, and an error in
//!    writing it is ignored. It has a block of its own, so that a torn write cannot damage the
//!    name.
//! 2. After a cut or a promotion, record 900 may no longer exist, and the refusal would be false.
//!    The checksum covers the epoch, so a new epoch voids the end. The end is carried over only
//!    those epochs that record a restart of the leader.
//! 3. Within an epoch, the end never decreases. A source that lags, such as an archive, would
//!    otherwise hide what the leader had.
//! 4. An end that the replica has reached causes no refusal, and need not be current. So a follower
//!    that keeps up writes the end once in each epoch, not once for each update.

use super::{LeaderEnd, Replica};
use crate::engine::manifest::small_file::{Content, describe};
use crate::error::retry::twice;
use crate::error::warnings::warn;
use crate::error::{CONSUMER_NAME_BYTES_MAX, Result};
use crate::format::history::{EpochReason, History};
use crate::io::{Access, Storage, StorageFile};
use crate::segment::name::{incomplete_name, promoted_name, replica_name};
use crate::seq::Seq;
use crate::shard::ShardId;

const LEADER_END_AT: u64 = 4096;
const MARKER_BYTES: usize = LEADER_END_AT as usize + 16;

impl LeaderEnd {
    fn encode(self) -> [[u8; 8]; 2] {
        let seq = self.seq.get().to_le_bytes();
        let digest = blake3::hash([seq, self.epoch.to_le_bytes()].as_flattened());
        [seq, std::array::from_fn(|at| digest.as_bytes()[at])]
    }
}

fn marker_bytes(name: &str) -> Vec<u8> {
    let mut bytes = [&[1], name.as_bytes()].concat();
    bytes.resize(1 + CONSUMER_NAME_BYTES_MAX, 0);
    bytes
}

/// Whether the log in `storage`, which need not open, last followed a leader as `name`.
pub(crate) fn has_followed_as(storage: &dyn Storage, shard: ShardId, name: &str) -> Result<bool> {
    for marker in [replica_name, incomplete_name, promoted_name] {
        let file = match storage.open(&marker(shard), Access::Read) {
            Err(error) if error.is_missing() => continue,
            opened => opened?,
        };
        let stored = Content::read(&*file, 1 + CONSUMER_NAME_BYTES_MAX);
        return Ok(stored.is_ok_and(|stored| stored.bytes == marker_bytes(name)));
    }
    Ok(false)
}

impl Replica {
    pub(super) fn marker(&self, access: Access) -> Result<Box<dyn StorageFile>> {
        let name = if self.is_complete() { replica_name } else { incomplete_name };
        self.storage.open(&name(self.options.shard), access)
    }

    /// Whether the replica last followed a leader as the consumer `name`. For the advice of
    /// `ringwal follow`; not stable.
    #[doc(hidden)]
    pub fn is_named(&self, name: &str) -> Result<bool> {
        self.opened()?;
        let mut stored = [0; 1 + CONSUMER_NAME_BYTES_MAX];
        // A follower does not store the name again if it finds it, so it must be on the disk.
        self.marker(Access::Read)?.read_uncached_at(&mut stored, 0)?;
        Ok(stored == *marker_bytes(name))
    }

    /// Durably stores the name of the replica's consumer.
    pub(crate) fn set_name(&mut self, name: &str) -> Result<()> {
        self.guarded(|replica| {
            replica.opened()?;
            let marker = replica.marker(Access::Write)?;
            marker.write_at(&marker_bytes(name), 0).and_then(|()| marker.sync())
        })
    }

    /// A record that the leader is known to have reached. For tests; not stable.
    #[doc(hidden)]
    pub fn leader_end(&self) -> Option<Seq> {
        let epoch = self.opened().ok()?.state.current().epoch();
        let decode = |bytes: &[u8]| {
            let (stored, _) = bytes.get(LEADER_END_AT as usize..)?.as_chunks();
            let end = LeaderEnd { seq: Seq::new(u64::from_le_bytes(*stored.first()?)), epoch };
            (end.encode() == *stored).then_some(end.seq)
        };
        match twice(|| Content::read(&*self.marker(Access::Read)?, MARKER_BYTES)?.find(decode)) {
            Ok(end) => end,
            Err(error) => {
                // A failover must not depend on a note.
                warn(format!("{}; the replica may be behind without knowing it", describe(&error)));
                None
            }
        }
    }

    /// The leader's end, if it is after `last_seq` and each new epoch of `history` is only a
    /// restart (invariant 2).
    pub(super) fn end_to_carry(&self, history: &History, last_seq: Seq) -> Option<Seq> {
        let end = self.leader_end()?;
        if end <= last_seq {
            return None;
        }
        let own = self.consumers().history().ok()?;
        for epoch in history.epochs() {
            let is_new = own.epochs().iter().all(|it| it.id != epoch.id);
            if is_new && epoch.reason != EpochReason::Open {
                return None;
            }
        }
        Some(end)
    }

    /// Notes that the leader has the records up to `seq`, and has sent those up to `received`. The
    /// replica must have adopted the history that came with them.
    pub(crate) fn note_leader_end(&mut self, seq: Seq, received: Seq) {
        let Some(open) = &self.open else { return };
        let epoch = open.state.current().epoch();
        let known = match self.reported_end {
            Some(end) if end.epoch == epoch => end.seq,
            _ => self.leader_end().unwrap_or(Seq::NONE),
        };
        self.reported_end = Some(LeaderEnd { seq: seq.max(known), epoch });
        self.store_leader_end(received);
    }

    /// Writes the reported end, unless the stored one gives the same warning for a replica that
    /// ends at `last_seq`.
    pub(super) fn store_leader_end(&mut self, last_seq: Seq) {
        let Some(end) = self.reported_end else { return };
        // The first end is always written. That allocates the block before the disk is full.
        if let Some(stored) = self.stored_end
            && stored.epoch == end.epoch
            && stored.seq.max(last_seq) == end.seq.max(last_seq)
        {
            return;
        }
        if self.require_own_process().is_ok()
            && let Ok(marker) = self.marker(Access::Write)
            && marker.write_at(end.encode().as_flattened(), LEADER_END_AT).is_ok()
        {
            self.stored_end = Some(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::io::{SimDisk, SimFault};
    use crate::{Log, Seq};

    #[test]
    fn a_name_that_is_only_in_the_cache_does_not_count() {
        let builder = || Log::builder("sim").segment_bytes(64 << 10);
        let identity =
            builder().disk(&SimDisk::new(0)).open().unwrap().consumers().identity().unwrap();
        let is_named =
            |disk: &SimDisk| builder().disk(disk).replica().unwrap().is_named("b").unwrap();
        for seed in 0..20 {
            let disk = SimDisk::new(seed);
            let mut replica = builder().disk(&disk).replica().unwrap();
            replica.create(identity, Seq::FIRST).unwrap();
            replica.set_name("a").unwrap();
            // After the open and the write.
            disk.fail_at(2, SimFault::Errno(5));
            assert!(replica.set_name("b").is_err() && disk.struck()[0].contains("sync"));
            let disk = disk.kill();
            assert_eq!(is_named(&disk), is_named(&disk.crash()), "seed {seed}");
        }
    }
}
