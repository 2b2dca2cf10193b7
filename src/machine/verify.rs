//! Writes the chunks of a snapshot, and checks them before the snapshot is completed.
//!
//! The snapshot is about to become the only source of the state. Each step keeps only a digest of
//! its copy of the state, so that at most two copies exist: the live one and one other.

use crate::format::machine::Snapshot;
use crate::machine::codec::{Codec, Fault};
use crate::machine::replay::replay;
use crate::machine::state::Machine;
use crate::machine::{StateMachine, chunks};
use crate::{Error, MachineError, Result};

/// Writes the rest of `clone`, drops it, and reads it back. With a `base`, the commands since that
/// snapshot must give the same state, and so must the new snapshot.
pub(super) fn write<S: StateMachine>(
    machine: &Machine<S>,
    codec: &mut Codec<S>,
    clone: &mut Option<S>,
    snapshot: &mut Snapshot,
    base: Option<Snapshot>,
) -> Result<()> {
    let Some(state) = clone else { return Ok(()) };
    let written = chunks::write(machine, codec, state, snapshot)?;
    let live = base.map(|_| codec.content_digest(state));
    drop(clone.take());

    let stored = || chunks::read(&machine.log, snapshot);
    codec.read_back(&stored, &written).map_err(Fault::refused)?;
    let Some((base, live)) = base.zip(live) else { return Ok(()) };
    let live = live.map_err(Fault::refused)?;
    for start in [base, *snapshot] {
        let replayed =
            match replay(&machine.log, Some(start), snapshot.covers, start.last_seq, false) {
                Err(Error::Machine(MachineError::Decode { reason, .. })) => {
                    return Err(MachineError::Nondeterministic { reason }.into());
                }
                replayed => codec.content_digest(&replayed?.state),
            };
        let difference = replayed.and_then(|it| codec.difference(&stored, &live, &it));
        if let Some(path) = difference.map_err(Fault::refused)? {
            let reason = format!("it differs at {path}");
            return Err(MachineError::Nondeterministic { reason }.into());
        }
    }
    Ok(())
}
