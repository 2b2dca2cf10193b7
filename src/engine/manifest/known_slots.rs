//! Notices a second writer by the state that it has stored.
//!
//! Some mounts let two writers hold the lock. Every open for appends stores a new state, so a
//! writer that finds one that it did not store knows that its sequence numbers are taken. A false
//! alarm would stop a healthy service, so only that counts as proof:
//!
//! 1. A failed read, a damaged slot and an older state prove nothing.
//! 2. A failed write can leave a newer state in the page cache, even for a later process. Such a
//!    slot proves nothing until this writer has overwritten it.
//! 3. The slots are read through the page cache, so that an idle log causes no I/O. On FUSE and
//!    network mounts, that can hide the change.
//!
//! Threading: with the `StateFile` that owns it.

use crate::format::{SLOT_BYTES, State, slot_of};
use crate::io::StorageFile;

/// The bytes of both slots, as a writer last read or wrote them; `None` under invariant 2.
#[derive(Default)]
pub(crate) struct KnownSlots([Option<Box<[u8]>>; 2]);

impl KnownSlots {
    /// The slots in which the page cache agrees with the disk. Both arguments are a whole file.
    pub(crate) fn of(cached: &[u8], stored: &[u8]) -> KnownSlots {
        let mut known = KnownSlots::default();
        for slot in [0, 1] {
            if slot_of(cached, slot) == slot_of(stored, slot) {
                known.set(slot, slot_of(stored, slot).into());
            }
        }
        known
    }

    pub(crate) fn set(&mut self, slot: usize, bytes: Box<[u8]>) {
        self.0[slot] = Some(bytes);
    }

    pub(crate) fn forget(&mut self, slot: usize) {
        self.0[slot] = None;
    }

    /// Whether `file`, whose slot 1 is at `distance`, has a state that is neither `own` nor older.
    pub(crate) fn has_rival(&self, file: &dyn StorageFile, distance: usize, own: &State) -> bool {
        let mut bytes = [0; SLOT_BYTES];
        for (slot, known) in self.0.iter().enumerate() {
            let Some(known) = known else { continue };
            let Ok(len) = file.peek_at(&mut bytes, (slot * distance) as u64) else { continue };
            if bytes[..len] == **known {
                continue;
            }
            let Ok(found) = State::decode(&bytes[..len]) else { continue };
            // Values do not settle it: `Kind::Unknown(5)` is read back as `Kind::Machine`.
            if found.generation >= own.generation && found.encode() != own.encode() {
                return true;
            }
        }
        false
    }
}

/// The bytes would fill the output of every handle that contains a log.
impl std::fmt::Debug for KnownSlots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KnownSlots").finish_non_exhaustive()
    }
}
