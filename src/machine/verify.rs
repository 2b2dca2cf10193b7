//! Writes the chunks of a snapshot, and checks them before the snapshot is completed.
//!
//! The snapshot is about to become the only source of the state. Each step keeps only a digest of
//! its copy of the state, so that at most two copies exist: the live one and one other.

use crate::format::machine::{Encoding, Snapshot};
use crate::machine::codec::{Codec, Depth, Fault, decode};
use crate::machine::replay::apply_commands;
use crate::machine::state::Machine;
use crate::machine::{StateMachine, chunks};
use crate::{Error, Log, MachineError, Result};

/// What earlier snapshots have shown about the state's type.
pub(super) struct Verifier {
    /// The encoding to try first.
    encoding: Encoding,
    /// The choices of an encoding that might help, if the last state did not come back.
    relevant: Encoding,
    /// Where a command has changed a clone.
    shared_path: Option<String>,
}

impl Verifier {
    pub(super) fn new(encoding: Encoding) -> Verifier {
        Verifier { encoding, relevant: Encoding::default(), shared_path: None }
    }

    /// If the last state did not come back, moves on to an encoding that makes a difference to it
    /// and has not been `tried`. Returns false if there is nothing to try.
    pub(super) fn tries_another_encoding(&mut self, tried: &mut Vec<Encoding>) -> bool {
        tried.push(self.encoding);
        let relevant = std::mem::take(&mut self.relevant);
        let is_new =
            |next: &Encoding| tried.iter().all(|it| it.and(relevant) != next.and(relevant));
        let Some(next) = Encoding::ALL.into_iter().find(is_new) else { return false };
        self.encoding = next;
        true
    }

    /// Writes the rest of `clone`, drops it, and reads it back. With a `base`, the commands since
    /// that snapshot must give the same state.
    pub(super) fn write<S: StateMachine>(
        &mut self,
        machine: &Machine<S>,
        clone: &mut Option<S>,
        snapshot: &mut Snapshot,
        base: Option<Snapshot>,
    ) -> Result<()> {
        let Some(state) = clone else { return Ok(()) };
        let mut codec = Codec::new(Depth::STATE, self.encoding);
        let written = chunks::write(machine, &mut codec, state, snapshot)?;
        let mut after_commands = None;
        if machine.commands() > snapshot.covers {
            after_commands = Some(codec.digest(state).map_err(Fault::refused)?);
        }
        let live = if base.is_some() {
            Some(codec.ordered_digest(state).map_err(Fault::refused)?)
        } else {
            None
        };
        drop(clone.take());

        let stored = || chunks::read(&machine.log, snapshot);
        if let Err(fault) = codec.read_back(&stored, &written) {
            if !fault.is_of_log() {
                self.relevant = codec.relevant;
            }
            return Err(fault.refused());
        }
        // A state that no longer needs a choice becomes readable for earlier releases again.
        self.encoding = self.encoding.and(codec.relevant);

        if let Some(later) = after_commands {
            // A change before the encoding is not seen, so one that is seen counts from then on.
            let changed = codec.difference(&stored, &written, &later).map_err(Fault::refused)?;
            self.shared_path = changed.or(self.shared_path.take());
            if let Some(path) = &self.shared_path {
                let reason = format!("commands change its clone at {path}; Clone must copy that");
                return Err(MachineError::Encode { reason }.into());
            }
        }
        if let Some((base, live)) = base.zip(live) {
            let replayed = codec.ordered_digest(&replayed(&machine.log, &base, snapshot.covers)?);
            let difference = replayed.and_then(|it| codec.difference(&stored, &live, &it));
            if let Some(path) = difference.map_err(Fault::refused)? {
                let reason = format!("it differs at {path}");
                return Err(MachineError::Nondeterministic { reason }.into());
            }
        }
        Ok(())
    }
}

/// The state that a restart would have after `last_command`.
fn replayed<S: StateMachine>(log: &Log, base: &Snapshot, last_command: u64) -> Result<S> {
    let state = chunks::read(log, base).and_then(|tokens| decode(tokens, Depth::STATE));
    let mut state = state.map_err(|fault| fault.in_record(base.first_seq))?;
    match apply_commands(log, &mut state, Some(*base), last_command, base.last_seq) {
        Ok(_) => Ok(state),
        Err(Error::Machine(MachineError::Decode { reason, .. })) => {
            Err(MachineError::Nondeterministic { reason }.into())
        }
        Err(error) => Err(error),
    }
}
