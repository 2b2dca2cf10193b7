//! Rebuilds the state from the log: the newest complete snapshot, then every later command.
//!
//! Recovery surveys the records, because only the end of the log shows which snapshot is the
//! newest. The snapshot and the commands are then read in a pass each, because they are interleaved
//! and neither need fit in memory.

use std::path::Path;

use crate::format::machine::{self, Body, Entry, Survey};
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

/// Returns the state after all commands of `survey`, and the log's growth since its snapshot.
pub(super) fn replay<S: StateMachine>(log: &Log, survey: &Survey) -> Result<(S, Growth)> {
    let mut state = match survey.snapshot {
        // Serde skips unknown fields, so an earlier version would drop a part of the state.
        Some(snapshot) if snapshot.version > S::VERSION => {
            return Err(other_version::<S>(snapshot.last_seq, snapshot.version));
        }
        Some(snapshot) => chunks::read(log, &snapshot)?
            .map_err(|reason| MachineError::Decode { seq: snapshot.first_seq, reason })?,
        None => S::default(),
    };
    let mut applied = survey.covered();
    let mut growth = Growth::default();
    let needed_from = survey.snapshot.map_or(Seq::FIRST, |it| it.needed_from);
    for record in log.reader_from(needed_from.max(log.first_seq()))? {
        let record = record?;
        let seq = record.seq();
        let Entry { number, body } = parse(log.dir(), seq, record.data())?;
        let Body::Command { version, bytes } = body else { continue };
        if number <= survey.covered() {
            continue;
        } else if number != applied + 1 {
            return Err(MachineError::Missing { command: applied + 1 }.into());
        } else if version != S::VERSION {
            return Err(other_version::<S>(seq, version));
        }
        codec::decode_command(bytes)
            .and_then(|command| codec::catching(|| drop(state.apply(&command))))
            .map_err(|reason| MachineError::Decode { seq, reason })?;
        applied = number;
        // Between earlier commands lie the chunks, which must not make the next snapshot due.
        if survey.snapshot.is_none_or(|snapshot| seq > snapshot.last_seq) {
            growth.add(record.record_ref());
        }
    }
    if applied != survey.commands() || !survey.is_whole(log.first_seq()) {
        return Err(MachineError::Missing { command: applied + 1 }.into());
    }
    Ok((state, growth))
}

fn other_version<S: StateMachine>(seq: Seq, found: u32) -> Error {
    MachineError::Version { seq, found, wanted: S::VERSION }.into()
}
