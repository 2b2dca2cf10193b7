//! Works out what state is left in the salvaged log of a state machine.

use std::fmt;

use ringwal::format::machine::{Body, Encoding, Entry, Survey};
use ringwal::{Result, Salvage, Seq};
use serde_json::{Value, json};

use crate::output::damage::has_two_writers;
use crate::util::text::count;

/// Whether the records of a log without `state` are those of a state machine.
pub(super) fn has_machine_records(found: &Salvage) -> Result<bool> {
    // A raw log that passed for a state machine could be refused for having no state. So two
    // matching bytes are not enough: a command must be exactly one MessagePack value, and there
    // must be a command or an end.
    let mut all_fit = true;
    let mut has_evidence = false;
    found.for_each_record(&mut |_, record| {
        match Entry::parse(record).map(|entry| entry.body) {
            Some(Body::Command { bytes, .. }) => {
                let (_, mut bytes) = Encoding::split(bytes).unwrap_or_default();
                all_fit &= rmpv::decode::read_value_ref(&mut bytes).is_ok() && bytes.is_empty();
                has_evidence = true;
            }
            Some(Body::End { .. }) => has_evidence = true,
            Some(Body::Chunk { .. } | Body::Discarded { .. }) => {}
            None => all_fit = false,
        }
        Ok(())
    })?;
    Ok(all_fit && has_evidence)
}

/// The newest complete snapshot, and the commands that follow it without a gap.
pub(super) struct StateLeft {
    /// The last command in the snapshot; 0 if there is none.
    covered: u64,
    has_snapshot: bool,
    /// The last command in the state.
    commands: u64,
    /// The number of intact commands after the first gap.
    pub(super) discarded: u64,
    /// Whether the log is known, or likely, to have had later commands.
    pub(super) may_lack_commands: bool,
}

impl StateLeft {
    pub(super) fn of(found: &Salvage) -> Result<StateLeft> {
        let mut survey = Survey::default();
        found.for_each_record(&mut |at, record| {
            Entry::parse(record).into_iter().for_each(|entry| survey.add(at.seq(), entry));
            Ok(())
        })?;
        let covered = survey.covered();
        let mut left = StateLeft {
            covered,
            has_snapshot: survey.snapshot.is_some(),
            commands: covered,
            discarded: 0,
            may_lack_commands: false,
        };
        let mut last_command_seq = Seq::NONE;
        found.for_each_record(&mut |at, record| {
            if let Some(Entry { number, body: Body::Command { .. } }) = Entry::parse(record) {
                last_command_seq = at.seq();
                left.commands += u64::from(number == left.commands + 1);
                left.discarded += u64::from(number > left.commands);
            }
            Ok(())
        })?;
        let has_lost_end = found.lost.last().is_some_and(|it| it.last_seq > last_command_seq);
        left.may_lack_commands = has_lost_end
            || has_two_writers(&found.recovery)
            || !survey.is_whole(found.recovery.first_seq);
        Ok(left)
    }

    /// Whether the new log would open with the default state, although the old one had another.
    pub(super) fn is_gone(&self) -> bool {
        self.commands == 0 && self.may_lack_commands
    }

    /// The replacement of a command that follows the gap.
    pub(super) fn discard(&self, record: &[u8]) -> Option<Vec<u8>> {
        let Entry { number, body } = Entry::parse(record).filter(|it| it.number > self.commands)?;
        let Body::Command { version, bytes } = body else { return None };
        let mut replacement = Vec::new();
        Entry { number, body: Body::Discarded { version, bytes } }.encode(&mut replacement);
        Some(replacement)
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "commands": self.commands,
            "snapshot_covers": self.covered,
            "commands_discarded": self.discarded,
            "may_lack_commands": self.may_lack_commands,
        })
    }
}

impl fmt::Display for StateLeft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_gone() {
            return writeln!(
                f,
                "machine: no state is left: no complete snapshot, and no command 1"
            );
        }
        let StateLeft { covered, has_snapshot, commands, discarded, may_lack_commands } = *self;
        let replayed = count(commands - covered, "command");
        let snapshot = if covered > 0 { "a snapshot and " } else { "" };
        writeln!(f, "machine: the state after command {commands}, from {snapshot}{replayed}")?;
        if !has_snapshot {
            writeln!(f, "         No snapshot is left, so it starts from a new default state.")?;
        }
        match (discarded, may_lack_commands) {
            (0, false) => writeln!(f, "         No command is lost."),
            (0, true) => writeln!(f, "         Later commands may be among the lost records."),
            _ => writeln!(
                f,
                "         Command {} is lost, so the new log does not apply {} after it.\n         \
                 Until its next snapshot, `ringwal dump` shows them as discarded.",
                commands + 1,
                count(discarded, "intact command")
            ),
        }
    }
}
