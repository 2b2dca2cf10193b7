//! Rebuilds the state from the log: the newest complete snapshot, then every later command.
//!
//! Recovery surveys the records, because only the end of the log shows which snapshot is the
//! newest. The snapshot and the commands are then read in a pass each, because they are interleaved
//! and neither need fit in memory.

use std::path::Path;

use crate::format::machine::{self, Body, Encoding, Entry, Snapshot};
use crate::machine::codec::{Codec, Depth, Fault, Loaded, with_stack};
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

/// The state after the commands of a log.
pub(super) struct Replayed<S> {
    pub(super) state: S,
    pub(super) commands: u64,
    /// Whether the state depends on a default, which may be another one at the next start.
    pub(super) is_made_up: bool,
    /// The encoding of the snapshot.
    pub(super) encoding: Encoding,
    pub(super) growth: Growth,
}

/// Stops after `last_command`. The growth has the commands after record `grown_after`.
pub(super) fn replay<S: StateMachine>(
    log: &Log,
    snapshot: Option<Snapshot>,
    last_command: u64,
    grown_after: Seq,
    checks_shapes: bool,
) -> Result<Replayed<S>> {
    let mut encoding = Encoding::default();
    let Loaded { value: mut state, mut is_made_up } = match snapshot {
        Some(snapshot) if snapshot.version > S::VERSION => {
            return Err(other_version::<S>(snapshot.last_seq, snapshot.version));
        }
        Some(snapshot) => {
            let failed = |fault: Fault| fault.in_record(snapshot.first_seq);
            let stored = || chunks::read(log, &snapshot);
            encoding = stored().map_err(failed)?.encoding;
            let refuses_loss = checks_shapes && snapshot.version == S::VERSION;
            let load = |depth| Codec::load(&stored, depth, refuses_loss);
            match load(Depth::SHALLOW) {
                Err(fault) if fault.is_too_deep() => {
                    with_stack(true, log.dir(), || load(Depth::STATE).map_err(failed))?
                }
                loaded => loaded.map_err(failed)?,
            }
        }
        None => Loaded { value: S::default(), is_made_up: true },
    };
    let Snapshot { covers, needed_from, .. } = snapshot.unwrap_or_default();
    let mut commands = covers;
    let mut growth = Growth::default();
    for record in log.reader_from(needed_from.max(log.first_seq()))? {
        let record = record?;
        let seq = record.seq();
        let Entry { number, body } = parse(log.dir(), seq, record.data())?;
        let Body::Command { version, bytes } = body else { continue };
        if number <= covers {
            continue;
        } else if number > last_command {
            break;
        } else if number != commands + 1 {
            return Err(MachineError::Missing { command: commands + 1 }.into());
        } else if version != S::VERSION {
            return Err(other_version::<S>(seq, version));
        }
        let command = codec::load_command(bytes, checks_shapes).map_err(|it| it.in_record(seq))?;
        if let Err(panic) = codec::catching(|| drop(state.apply(&command.value))) {
            let reason = format!("apply panicked, perhaps on a field that serde skips: {panic}");
            return Err(MachineError::Decode { seq, reason }.into());
        }
        commands = number;
        is_made_up |= command.is_made_up;
        if seq > grown_after {
            growth.add(record.record_ref());
        }
    }
    Ok(Replayed { state, commands, is_made_up, encoding, growth })
}

fn other_version<S: StateMachine>(seq: Seq, found: u32) -> Error {
    MachineError::Version { seq, found, wanted: S::VERSION }.into()
}
