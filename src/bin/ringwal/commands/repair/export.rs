//! Offers the records of an export to a repair.
//!
//! Only the digest on the last line shows that the records are those that were exported. An export
//! that has stopped at damage has one too, and serves up to there.

use ringwal::cli_support::Lineage;
use ringwal::{CopiedRecord, Error, Repairing};

use crate::output::exit::Failure;
use crate::output::export_file::ExportFile;
use crate::output::export_line::{Content, Record};
use crate::util::records_digest::RecordsDigest;

/// Reads all of `input`, and fails unless it is one unchanged export.
pub(super) fn offer(input: &mut ExportFile, repair: &mut Repairing) -> Result<(), Failure> {
    match offer_lines(input, repair) {
        // The message of that error speaks of an import.
        Err(Failure::Log(Error::Line { path, line, reason })) => {
            Err(Error::WrongCopy { path, reason: format!("line {line}: {reason}") }.into())
        }
        offered => offered,
    }
}

fn offer_lines(input: &mut ExportFile, repair: &mut Repairing) -> Result<(), Failure> {
    let path = input.path().to_path_buf();
    let refusal =
        |reason: &str| Failure::Log(Error::WrongCopy { path: path.clone(), reason: reason.into() });
    let Some(first) = input.next_line()? else {
        return Err(refusal("it is empty; check that the export succeeded"));
    };
    let Content::Header(header) = first.content else {
        return Err(refusal("it does not begin with the first line of an export"));
    };
    let Some(log_id) = header.log_id else {
        return Err(refusal(
            "the export does not say which log it comes from, because its ringwal was older than \
             this one, or that log had no readable `state` or was being reopened",
        ));
    };
    if header.is_marked && !Lineage::new(log_id, header.history.origin()).has_mark() {
        return Err(refusal("it is marked as the export of another log than its id says"));
    }
    repair.use_copy(&path, log_id, header.history)?;

    let mut digest = RecordsDigest::default();
    let mut stated = first.digest;
    // A record waits for the next one, which shows whether it ends its batch.
    let mut held: Option<Held> = None;
    while let Some(line) = input.next_line()? {
        let (Content::Record(record), None) = (line.content, &stated) else {
            return Err(refusal("more lines follow the export; repair from one export at a time"));
        };
        let seq = record.seq.ok_or_else(|| input.bad_line("it has no field seq".to_owned()))?;
        digest.add(seq, record.time_nanos, &record.data);
        stated = line.digest;
        let before = held.as_ref().map(|it| (it.seq + 1, it.record.time_nanos));
        let starts_batch = record.starts_batch.unwrap_or(before != Some((seq, record.time_nanos)));
        if let Some(before) = held.replace(Held { seq, starts_batch, record }) {
            repair.push(before.copied(starts_batch))?;
        }
    }
    if let Some(last) = held {
        repair.push(last.copied(last.record.ends_batch))?;
    }
    match stated {
        Some(stated) if stated == digest.to_hex() => Ok(()),
        Some(_) => Err(refusal("its records were changed after the export")),
        None => Err(refusal("the export is incomplete, so nothing shows that it is unchanged")),
    }
}

struct Held {
    seq: u64,
    starts_batch: bool,
    record: Record,
}

impl Held {
    fn copied(&self, ends_batch: bool) -> CopiedRecord<'_> {
        CopiedRecord {
            seq: self.seq,
            time_nanos: self.record.time_nanos,
            data: &self.record.data,
            starts_batch: self.starts_batch,
            ends_batch,
        }
    }
}
