//! Rebuilds the state from the log: the newest complete snapshot, then every later command.
//!
//! Recovery surveys the records, because only the end of the log shows which snapshot is the
//! newest. The snapshot and the commands are then read in a pass each, because they are interleaved
//! and neither need fit in memory.

use std::path::Path;

use crate::format::machine::{self, Body, Encoding, Entry, Snapshot, Survey};
use crate::machine::codec::{Codec, Depth, Fault, Loaded, MayDrop};
use crate::machine::state::Growth;
use crate::machine::{StateMachine, chunks, codec};
use crate::{Error, Log, MachineError, Result, Seq};

/// Parses record `seq` of the log in `dir`.
pub(super) fn parse<'r>(dir: &Path, seq: Seq, record: &'r [u8]) -> Result<Entry<'r>> {
    Entry::parse(record).ok_or_else(|| match record.first() {
        Some(&version) if version > machine::VERSION => {
            Error::UnsupportedVersion { path: dir.to_owned(), version, newest: machine::VERSION }
        }
        _ => MachineError::Decode { seq, reason: "no state machine wrote it".to_owned() }.into(),
    })
}

/// The state after all commands of a log.
pub(super) struct Replayed<S> {
    pub(super) state: S,
    /// Whether the state depends on a default, which may be another one at the next start.
    pub(super) is_made_up: bool,
    /// The encoding of the snapshot.
    pub(super) encoding: Encoding,
    pub(super) growth: Growth,
}

/// Starts from `default`, which is given if there is no snapshot. The growth has the commands after
/// record `grown_after`.
pub(super) fn replay<S: StateMachine>(
    log: &Log,
    survey: &Survey,
    default: Option<S>,
    grown_after: Seq,
) -> Result<Replayed<S>> {
    let mut encoding = Encoding::default();
    let Loaded { value: mut state, is_made_up } = match survey.snapshot {
        Some(snapshot) if snapshot.version > S::VERSION => {
            return Err(other_version::<S>(snapshot.last_seq, snapshot.version));
        }
        Some(snapshot) => {
            let failed = |fault: Fault| fault.in_record(snapshot.first_seq);
            let stored = || chunks::read(log, &snapshot);
            encoding = stored().map_err(failed)?.encoding;
            let is_older = snapshot.version < S::VERSION;
            let may_drop = if is_older { MayDrop::Anything } else { MayDrop::Nothing };
            Codec::load(&stored, Depth::STATE, may_drop).map_err(failed)?
        }
        None => Loaded { value: default.expect("there is no snapshot"), is_made_up: true },
    };
    let applied = apply_commands(log, &mut state, survey.snapshot, u64::MAX, grown_after)?;
    if applied.last != survey.commands() || !survey.is_whole(log.first_seq()) {
        return Err(MachineError::Missing { command: applied.last + 1 }.into());
    }
    let is_made_up = is_made_up || applied.is_made_up;
    Ok(Replayed { state, is_made_up, encoding, growth: applied.growth })
}

#[derive(Default)]
pub(super) struct AppliedCommands {
    last: u64,
    is_made_up: bool,
    growth: Growth,
}

/// Applies the commands after `snapshot`, up to `last_command`.
pub(super) fn apply_commands<S: StateMachine>(
    log: &Log,
    state: &mut S,
    snapshot: Option<Snapshot>,
    last_command: u64,
    grown_after: Seq,
) -> Result<AppliedCommands> {
    // A log without a snapshot is from release 0.1.2. That applied an untagged command as the first
    // variant that fits, without its other fields, so replay must do the same.
    let may_drop = if snapshot.is_some() { MayDrop::Nothing } else { MayDrop::Untagged };
    let Snapshot { covers, needed_from, .. } = snapshot.unwrap_or_default();
    let mut applied = AppliedCommands { last: covers, ..AppliedCommands::default() };
    for record in log.reader_from(needed_from.max(log.first_seq()))? {
        let record = record?;
        let seq = record.seq();
        let Entry { number, body } = parse(log.dir(), seq, record.data())?;
        let Body::Command { version, bytes } = body else { continue };
        if number <= covers {
            continue;
        } else if number > last_command {
            break;
        } else if number != applied.last + 1 {
            return Err(MachineError::Missing { command: applied.last + 1 }.into());
        } else if version != S::VERSION {
            return Err(other_version::<S>(seq, version));
        }
        let command = codec::load_command(bytes, may_drop).map_err(|it| it.in_record(seq))?;
        if let Err(panic) = codec::catching(|| drop(state.apply(&command.value))) {
            let reason = format!("apply panicked, perhaps on a field that serde skips: {panic}");
            return Err(MachineError::Decode { seq, reason }.into());
        }
        applied.last = number;
        applied.is_made_up |= command.is_made_up;
        if seq > grown_after {
            applied.growth.add(record.record_ref());
        }
    }
    Ok(applied)
}

fn other_version<S: StateMachine>(seq: Seq, found: u32) -> Error {
    MachineError::Version { seq, found, wanted: S::VERSION }.into()
}
