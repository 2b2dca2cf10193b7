//! Formats a batch as a table of its fields, and as JSON.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringwal::cli_support::hex::hex;
use ringwal::cli_support::time;
use ringwal::format::BatchHeader;
use ringwal::format::v1::{is_v1, parse_either};
use serde_json::{Value, json};

use super::batch::{Batch, Found};
use super::hex::Hex;
use crate::output::json::exact;

/// Maximum number of records in the table.
const RECORDS_SHOWN: usize = 16;
/// Maximum number of bytes shown of each record.
const RECORD_BYTES_SHOWN: usize = 32;

/// The text report.
pub(super) struct Page<'a>(pub(super) &'a Batch);

impl fmt::Display for Page<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Page(batch) = self;
        writeln!(f, "{}, byte {}\n", batch.path.display(), batch.offset)?;
        let Ok((header, digest)) = parse_either(&batch.bytes) else {
            write!(f, "{}", Hex { bytes: &batch.bytes, at: batch.offset })?;
            return writeln!(f, "\nin the log: no: {}", batch.defect().unwrap_or_default());
        };
        self.fmt_header(f, &header, &digest)?;
        self.fmt_records(f, &header)?;
        match batch.why_not(&header) {
            Some(reason) => writeln!(f, "in the log: no: {reason}"),
            None => writeln!(
                f,
                "in the log: yes, if all earlier batches are valid (ringwal verify checks them)"
            ),
        }
    }
}

impl Page<'_> {
    fn fmt_header(
        &self,
        f: &mut fmt::Formatter<'_>,
        header: &BatchHeader,
        digest: &[u8; 16],
    ) -> fmt::Result {
        let Page(batch) = self;
        let cuts = header.salt as u16;
        let unit = match header.unit() {
            1 => "not padded".to_owned(),
            unit => format!("aligned and padded to {unit} bytes"),
        };
        let of_log = match batch.is_of_this_log(digest) {
            _ if header.salt == 0 => "part of the digest of a stand-alone batch",
            _ if is_v1(&batch.bytes) => "part of the digest; format 1 has no log tag",
            Some(true) => "the tag of this log",
            Some(false) => "the tag of ANOTHER log",
            None => "log tag; not checked, because the state file is unreadable",
        };
        let salt = match header.salt {
            0 => "a stand-alone batch, encoded without a log".to_owned(),
            _ if is_v1(&batch.bytes) => "identifies this use of the segment file".to_owned(),
            _ => {
                format!("identifies this use of the segment file; {cuts} earlier tail truncations")
            }
        };
        let is_valid = batch.defect().is_none();
        let of_hash =
            if is_valid { "matches" } else { "MISMATCH in the batch digest or a record checksum" };
        let durable = format!("up to record {} when this was written", header.durable_seq);
        let payload = format!("{} bytes of records and their headers", header.payload_bytes);
        let rows: [(usize, usize, &str, String); 12] = [
            (0, 4, "magic", "\"RWAL\"".to_owned()),
            (4, 1, "version", batch.bytes[4].to_string()),
            (5, 1, "unit", unit),
            (6, 2, "shard", header.shard.to_string()),
            (8, 8, "first record", header.first_seq.to_string()),
            (16, 8, "time", time::show(header.time_nanos)),
            (24, 8, "salt", salt),
            (32, 8, "durable", durable),
            (40, 4, "records", format!("{}, the last is {}", header.records, header.last_seq())),
            (44, 4, "payload", payload),
            (48, 8, "log", of_log.to_owned()),
            (56, 8, "digest", of_hash.to_owned()),
        ];
        writeln!(f, "    byte  bytes             field         meaning")?;
        for (at, len, name, meaning) in rows {
            let bytes = hex(&batch.bytes[at..at + len]).to_string();
            writeln!(f, "{:>8}  {bytes:<16}  {name:<12}  {meaning}", batch.offset + at as u64)?;
        }
        writeln!(f)
    }

    fn fmt_records(&self, f: &mut fmt::Formatter<'_>, header: &BatchHeader) -> fmt::Result {
        writeln!(f, "    byte  bytes     record        crc32c         content")?;
        for Found { seq, offset, head, data } in self.0.records(header).take(RECORDS_SHOWN) {
            let Some(data) = data else {
                writeln!(
                    f,
                    "{offset:>8}  its length of {} bytes extends past the batch",
                    head.len
                )?;
                break;
            };
            let crc = if head.matches(data) { "matches" } else { "does NOT match" };
            let shown = data[..data.len().min(RECORD_BYTES_SHOWN)].escape_ascii();
            let more = if data.len() > RECORD_BYTES_SHOWN { "..." } else { "" };
            writeln!(f, "{offset:>8}  {:<8}  {seq:<12}  {crc:<13}  \"{shown}{more}\"", head.len)?;
        }
        let more = (header.records as usize).saturating_sub(RECORDS_SHOWN);
        if more > 0 {
            writeln!(f, "          and {more} more")?;
        }
        writeln!(f)
    }
}

/// A batch as a line of JSON, with all of its records.
pub(super) fn to_json(batch: &Batch) -> String {
    let header = parse_either(&batch.bytes).ok();
    let why_not = match &header {
        Some((header, _)) => batch.why_not(header),
        None => batch.defect(),
    };
    let records = header.iter().flat_map(|(header, _)| batch.records(header));
    let value = json!({
        "path": batch.path.display().to_string(),
        "offset": batch.offset,
        "counts": why_not.is_none(),
        "why_not": why_not,
        "batch": header.as_ref().map(|(header, digest)| header_to_json(batch, header, digest)),
        "records": records.map(|record| record_to_json(&record)).collect::<Vec<_>>(),
    });
    format!("{}\n", exact(value))
}

fn header_to_json(batch: &Batch, header: &BatchHeader, digest: &[u8; 16]) -> Value {
    json!({
        "version": batch.bytes[4],
        "unit_bytes": header.unit(),
        "shard": header.shard,
        "first_seq": header.first_seq,
        "last_seq": header.last_seq(),
        "time_nanos": header.time_nanos,
        "salt": header.salt,
        "durable_seq": header.durable_seq,
        "records": header.records,
        "payload_bytes": header.payload_bytes,
        "of_this_log": batch.is_of_this_log(digest).filter(|_| header.salt != 0),
    })
}

fn record_to_json(record: &Found<'_>) -> Value {
    json!({
        "seq": record.seq,
        "offset": record.offset,
        "bytes": record.head.len,
        "crc_matches": record.data.map(|data| record.head.matches(data)),
        "data_b64": record.data.map(|data| STANDARD.encode(data)),
    })
}
