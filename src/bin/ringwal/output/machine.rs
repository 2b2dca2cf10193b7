//! Shows the records of a state machine as JSON, and what state they amount to.

use std::fmt;
use std::io::{self, Write};
use std::path::Path;

use indicatif::{BinaryBytes, HumanCount};
use ringwal::cli_support::hex::hex;
use ringwal::cli_support::time;
use ringwal::format::machine::{Body, Encoding, Entry, SOME_EXTENSION, Survey};
use ringwal::replication::ShardId;
use ringwal::{Log, Result};
use rmpv::ValueRef;
use serde_json::{Value, json};

use crate::output::json::{Integer, LineHead, exact, write_string};
use crate::util::text::count;

/// Writes an entry as a line of JSON. The bytes of a snapshot are left out.
pub(super) fn write_entry(out: &mut dyn Write, head: LineHead, entry: Entry<'_>) -> io::Result<()> {
    let number = Integer(entry.number);
    write!(out, "{{{head},")?;
    match entry.body {
        Body::Command { version, bytes } | Body::Discarded { version, bytes } => {
            let is_command = matches!(entry.body, Body::Command { .. });
            let name = if is_command { "command" } else { "discarded" };
            write!(out, r#""type":"{name}","number":{number},"version":{version},"#)?;
            match Encoding::split(bytes).map(|(_, mut it)| rmpv::decode::read_value_ref(&mut it)) {
                Some(Ok(command)) => {
                    out.write_all(br#""command":"#)?;
                    write_value(out, &command)?;
                }
                Some(Err(_)) | None => {
                    out.write_all(br#""hex":"#)?;
                    write_hex(out, bytes)?;
                }
            }
        }
        Body::Chunk { offset, bytes } => {
            let offset = Integer(offset);
            let bytes = bytes.len();
            write!(out, r#""type":"chunk","covers":{number},"offset":{offset},"bytes":{bytes}"#)?;
        }
        Body::End { version, bytes, .. } => {
            let bytes = Integer(bytes);
            write!(out, r#""type":"end","covers":{number},"version":{version},"bytes":{bytes}"#)?;
        }
    }
    out.write_all(b"}\n")
}

/// Writes MessagePack as JSON, with the fields in their stored order.
fn write_value(out: &mut dyn Write, value: &ValueRef<'_>) -> io::Result<()> {
    let is_name = |key: &ValueRef<'_>| matches!(key, ValueRef::String(_) | ValueRef::Integer(_));
    match value {
        ValueRef::Nil | ValueRef::Ext(SOME_EXTENSION, [_]) => out.write_all(b"null"),
        ValueRef::Boolean(truth) => write!(out, "{truth}"),
        ValueRef::Integer(number) => match number.as_u64() {
            Some(number) => write!(out, "{}", Integer(number)),
            None => write!(out, "{}", exact(json!(number.as_i64()))),
        },
        ValueRef::F32(number) if number.is_finite() => write!(out, "{number:?}"),
        ValueRef::F64(number) if number.is_finite() => write!(out, "{number:?}"),
        ValueRef::F32(_) | ValueRef::F64(_) => write!(out, "\"{value}\""),
        ValueRef::String(text) => write_string(out, &String::from_utf8_lossy(text.as_bytes())),
        ValueRef::Binary(bytes) | ValueRef::Ext(_, bytes) => write_hex(out, bytes),
        ValueRef::Array(values) => write_list(out, *b"[]", values, write_value),
        ValueRef::Map(pairs) if pairs.iter().all(|(key, _)| is_name(key)) => {
            write_list(out, *b"{}", pairs, |out, (key, value)| {
                match key {
                    ValueRef::Integer(number) => write!(out, "\"{number}\"")?,
                    name => write_value(out, name)?,
                }
                out.write_all(b":")?;
                write_value(out, value)
            })
        }
        ValueRef::Map(pairs) => write_list(out, *b"[]", pairs, |out, (key, value)| {
            write_list(out, *b"[]", &[key, value], |out, value| write_value(out, value))
        }),
    }
}

fn write_list<T>(
    out: &mut dyn Write,
    [open, close]: [u8; 2],
    items: &[T],
    write_item: impl Fn(&mut dyn Write, &T) -> io::Result<()>,
) -> io::Result<()> {
    out.write_all(&[open])?;
    for (at, item) in items.iter().enumerate() {
        if at > 0 {
            out.write_all(b",")?;
        }
        write_item(out, item)?;
    }
    out.write_all(&[close])
}

fn write_hex(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    write!(out, "\"{}\"", hex(bytes))
}

/// The last snapshot and the commands in the log of a state machine.
pub(crate) struct MachineStats {
    survey: Survey,
    snapshot_nanos: Option<u64>,
    /// Whether the log has every record that its state needs.
    pub(crate) is_whole: bool,
}

impl MachineStats {
    /// Reads the whole log.
    pub(crate) fn of(dir: &Path, shard: ShardId) -> Result<MachineStats> {
        MachineStats::of_log(Log::builder(dir).shard(shard))
    }

    pub(crate) fn of_log(log: ringwal::Builder) -> Result<MachineStats> {
        let mut survey = Survey::default();
        let mut reader = log.read_only_replaying(|at, record| {
            Entry::parse(record).into_iter().for_each(|entry| survey.add(at.seq(), entry));
            Ok(())
        })?;
        let is_whole = survey.is_whole(reader.next_seq());
        let end = survey.snapshot.and_then(|snapshot| {
            reader.seek(snapshot.last_seq);
            reader.next()
        });
        let snapshot_nanos = end.transpose()?.map(|end| end.time_nanos());
        Ok(MachineStats { survey, snapshot_nanos, is_whole })
    }

    pub(crate) fn to_json(&self) -> Value {
        let snapshot = self.survey.snapshot.map(|snapshot| {
            json!({
                "covers": snapshot.covers,
                "version": snapshot.version,
                "bytes": snapshot.bytes,
                "first_seq": snapshot.first_seq.get(),
                "last_seq": snapshot.last_seq.get(),
                "time_nanos": self.snapshot_nanos,
            })
        });
        json!({ "commands": self.survey.commands(), "snapshot": snapshot, "whole": self.is_whole })
    }
}

impl fmt::Display for MachineStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.survey.snapshot.zip(self.snapshot_nanos) {
            Some((snapshot, time_nanos)) => write!(
                f,
                "after command {}, version {}, {}, created {}",
                HumanCount(snapshot.covers),
                snapshot.version,
                BinaryBytes(snapshot.bytes),
                time::show(time_nanos)
            )?,
            None => f.write_str("none")?,
        }
        match self.is_whole {
            true => {
                let since = self.survey.commands() - self.survey.covered();
                write!(f, "; {} to replay", count(since, "command"))
            }
            false => f.write_str("; commands are missing, so the log does not open"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn shown(bytes: &[u8]) -> String {
        let mut line = Vec::new();
        let body = Body::Command { version: 2, bytes };
        write_entry(&mut line, LineHead { seq: 9, time_nanos: None }, Entry { number: 7, body })
            .unwrap();
        serde_json::from_slice::<Value>(&line).unwrap();
        let line = String::from_utf8(line).unwrap();
        let rest = line.strip_prefix(r#"{"seq":9,"type":"command","number":7,"version":2,"#);
        rest.unwrap().strip_suffix("}\n").unwrap().to_owned()
    }

    #[test]
    fn every_command_is_shown_as_valid_json() {
        let numbers = ((), true, u64::MAX, -1, 0.1_f32, 1e300, f64::NAN, 1_u128);
        assert_eq!(
            shown(&rmp_serde::to_vec(&numbers).unwrap()),
            concat!(
                r#""command":[null,true,"18446744073709551615",-1,0.1,1e300,"NaN","#,
                r#""00000000000000000000000000000001"]"#
            )
        );
        let maps = (BTreeMap::from([(1, "\"\n")]), BTreeMap::from([((1, 2), 3)]));
        let json = r#""command":[{"1":"\"\n"},[[[1,2],3]]]"#;
        assert_eq!(shown(&rmp_serde::to_vec(&maps).unwrap()), json);
        let separators = rmp_serde::to_vec(&BTreeMap::from([("\u{85}", "\u{2028}")])).unwrap();
        assert_eq!(shown(&separators), r#""command":{"\u0085":"\u2028"}"#);
        assert_eq!(shown(b"\xdd\xff\xff\xff\xff"), r#""hex":"ddffffffff""#);
        assert_eq!(shown(b"\xc1\x02\x01\x91\xd4\x80\x01"), r#""command":[null]"#);
        assert!(shown(&[0x91; 5000]).starts_with(r#""hex":"9191"#));
    }
}
