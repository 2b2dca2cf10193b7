//! Imports JSON lines into a new log.
//!
//! 1. Sequence numbers in the input must be consecutive, as in a log.
//! 2. Consecutive records with the same time become one batch, unless a line says otherwise.
//! 3. A header may come first, and again where exports were concatenated.
//! 4. An export whose header announces an end mark must have one, with the right record count.
//!    One of version 1 has none, so it must reach the header's `next_seq`.
//! 5. After an error, no directory is left.
//! 6. The new log gets the mark of a salvage if the exported log had it, or if a digest is missing
//!    or is not that of all records up to its line. A standby of the exported log would otherwise
//!    take one common record as proof of all earlier ones. Joined exports get the mark too, because
//!    a cut or a restore may lie between them.
//! 7. The new log continues the exported history only if a digest covers all its records. An epoch
//!    must never claim a record that its writer did not write.
//! 8. A part of a store, of streams or of a state machine is refused unless the user allows it.
//!    Such a log moves old data to its end, so a part may open as a state that never existed.

use std::collections::BTreeSet;
use std::path::Path;

use ringwal::cli_support::kept::kept_consumers;
use ringwal::cli_support::left_out::CREATE_CONSUMERS;
use ringwal::replication::ShardId;
use ringwal::streams::StreamsStats;
use ringwal::wal::{WalConfig, WalHandle};
use ringwal::{BackupReport, Error, Kind, Log, Rebuild, Seq};

use crate::options::log_dir::knows_what_it_needs;
use crate::output::exit::Failure;
use crate::output::export_file::ExportFile;
use crate::output::export_line::{Content, Header, Line, Record};
use crate::output::losses::warn_of_part;
use crate::output::machine::MachineStats;
use crate::output::stdio::say;
use crate::util::records_digest::RecordsDigest;
use crate::util::text::count;

/// The memory that one batch may take, in bytes. A larger batch is split.
const BATCH_BYTES: usize = 64 << 20;
/// The most names of ignored fields that are reported.
const IGNORED_MAX: usize = 8;

pub(super) struct Options<'a> {
    /// `None` for standard input.
    pub(super) file: Option<&'a Path>,
    pub(super) new_dir: &'a Path,
    /// Overrides the shard in the header.
    pub(super) shard: Option<u16>,
    pub(super) line_bytes_max: u64,
    pub(super) accepts_incomplete: bool,
    pub(super) accepts_part: bool,
}

struct Importer<'a> {
    options: &'a Options<'a>,
    /// The last header.
    header: Header,
    /// That header announced an end mark, which has not come yet.
    is_export_open: bool,
    /// An export has ended without its end mark or with another count of records, or the input
    /// begins later than the exported log.
    is_part: bool,
    /// The number of records since the last header or end mark, or since the start of the input.
    records: u64,
    /// The digest of all records so far.
    digest: RecordsDigest,
    /// No digest has come since the last header, or since the start of the input.
    is_digest_due: bool,
    /// A record has come since the last digest.
    is_extended: bool,
    /// A digest has differed from that of the records before it.
    is_edited: bool,
    /// A header has said that its log had the mark of a salvage.
    was_marked: bool,
    /// Starts with the first record, which sets its first sequence number.
    log: Option<Rebuild>,
    /// The records that are not written yet, their time and their memory.
    batch: Vec<Vec<u8>>,
    time_nanos: u64,
    bytes: usize,
    ignored: BTreeSet<String>,
}

pub(super) fn import(options: &Options<'_>) -> Result<BackupReport, Failure> {
    let mut input = ExportFile::open(options.file, options.line_bytes_max)?;
    input.accepts_torn_line = options.accepts_incomplete;
    let (mut importer, mut is_empty) = (Importer::new(options), true);
    while let Some(line) = input.next_line()? {
        importer.check(&line).map_err(|reason| input.bad_line(reason))?;
        importer.add(line)?;
        is_empty = false;
    }
    let path = input.path().display();
    if is_empty {
        return Err(Failure::Loss(format!(
            "{path} is empty, so nothing was imported; check that the export succeeded"
        )));
    }
    if importer.is_incomplete() {
        let cut = format!(
            "the export in {path} is incomplete: it stops after {}",
            count(importer.records, "record")
        );
        if !options.accepts_incomplete {
            let next = "export it again, or import that part with --up-to-damage";
            return Err(Failure::Loss(format!("{cut}; nothing was imported; {next}")));
        }
        say(format_args!("warning:  {cut}"))?;
    }
    importer.finish()
}

impl<'a> Importer<'a> {
    fn new(options: &'a Options<'a>) -> Importer<'a> {
        Importer {
            options,
            header: Header::default(),
            is_export_open: false,
            is_part: false,
            records: 0,
            digest: RecordsDigest::default(),
            is_digest_due: true,
            is_extended: false,
            is_edited: false,
            was_marked: false,
            log: None,
            batch: Vec::new(),
            time_nanos: 0,
            bytes: 0,
            ignored: BTreeSet::new(),
        }
    }

    /// Whether the last export lacks its end: invariant 4.
    fn is_incomplete(&self) -> bool {
        let header = &self.header;
        let Some(end) = header.next_seq.filter(|_| !header.marks_end) else {
            return self.is_export_open;
        };
        // A header does not say where its log begins. Without a record, only the checkpoint can
        // show that none is needed.
        let covered = header.checkpoint.as_ref().map_or(0, |(seq, ..)| *seq);
        self.next_seq().unwrap_or(covered.saturating_add(1)) < end
    }

    /// Checks that `line` may follow the lines before it.
    fn check(&self, line: &Line) -> Result<(), String> {
        let is_strict = !self.options.accepts_incomplete;
        let records = match &line.content {
            Content::Header(_) if is_strict && self.is_export_open => {
                return Err("it starts a new export, but the one before is incomplete".to_owned());
            }
            Content::Header(new) => {
                let old = &self.header;
                let is_other = new.kind != old.kind || self.shard_of(new) != self.shard_of(old);
                if is_other && self.log.is_some() {
                    return Err("it starts a log of another kind or shard".to_owned());
                }
                0
            }
            Content::Record(record) => {
                if let Some(kind) = self.header.kind.filter(|kind| !record.fits(*kind)) {
                    return Err(format!("its record does not fit {kind}, which the header names"));
                }
                if let Some((seq, next)) = record.seq.zip(self.next_seq()).filter(|(a, b)| a != b) {
                    return Err(format!(
                        "it has record {seq}, but record {next} must come next; a log has no gaps, \
                         so export a range with --from and --to"
                    ));
                }
                self.records + 1
            }
        };
        match line.ends {
            Some(stated) if is_strict && stated != records => Err(format!(
                "it ends an export of {}, but the input has {records}; --up-to-damage accepts that",
                count(stated, "record")
            )),
            _ => Ok(()),
        }
    }

    fn add(&mut self, line: Line) -> Result<(), Failure> {
        match line.content {
            Content::Header(header) => {
                self.is_part |= self.is_export_open;
                (self.is_export_open, self.records) = (header.marks_end, 0);
                self.is_digest_due = true;
                self.was_marked |= header.is_marked;
                self.header = *header;
            }
            Content::Record(record) => {
                self.records += 1;
                self.is_extended = true;
                self.add_record(record)?;
            }
        }
        if let Some(stated) = line.digest {
            self.is_edited |= stated != self.digest.to_hex();
            self.is_digest_due = false;
            self.is_extended = false;
        }
        if let Some(stated) = line.ends {
            self.is_part |= stated != self.records;
            (self.is_export_open, self.records) = (false, 0);
        }
        Ok(())
    }

    fn add_record(&mut self, record: Record) -> Result<(), Failure> {
        if self.log.is_none() {
            self.log = Some(self.start(record.seq)?);
        }
        let seq = self.next_seq().expect("the log has been started");
        self.digest.add(seq, record.time_nanos, &record.data);
        let bytes = record.data.len() + size_of::<Vec<u8>>();
        let starts_batch =
            record.time_nanos != self.time_nanos || record.starts_batch == Some(true);
        if starts_batch || self.bytes + bytes > BATCH_BYTES {
            self.write_batch()?;
        }
        self.time_nanos = record.time_nanos;
        self.bytes += bytes;
        self.batch.push(record.data);
        for name in record.ignored {
            if self.ignored.len() < IGNORED_MAX {
                self.ignored.insert(name);
            }
        }
        Ok(())
    }

    fn write_batch(&mut self) -> Result<(), Failure> {
        if let Some(log) = self.log.as_mut().filter(|_| !self.batch.is_empty()) {
            log.push(self.time_nanos, self.batch.drain(..))?;
            self.bytes = 0;
        }
        Ok(())
    }

    fn next_seq(&self) -> Option<u64> {
        Some(self.log.as_ref()?.next_seq().get().saturating_add(self.batch.len() as u64))
    }

    fn shard_of(&self, header: &Header) -> ShardId {
        ShardId::new(self.options.shard.or(header.shard).unwrap_or(0))
    }

    /// Notes that the input lacks these records of the exported log: invariant 8.
    fn lacks(&mut self, first: u64, last: u64) -> Result<(), Failure> {
        self.is_part = true;
        match self.header.kind {
            Some(kind) if knows_what_it_needs(kind) && !self.options.accepts_part => {
                Err(Failure::Loss(format!(
                    "the input lacks records {first} to {last} of {kind}, so the new log could \
                     have a wrong state; nothing was imported; export the whole log, or import \
                     this part with --allow-partial"
                )))
            }
            _ => Ok(()),
        }
    }

    fn start(&mut self, first_seq: Option<u64>) -> Result<Rebuild, Failure> {
        let first_seq = first_seq.map_or(Seq::FIRST, Seq::new);
        let last = first_seq.get() - 1;
        if let Some(first) = self.header.first_seq.filter(|first| *first <= last) {
            self.lacks(first, last)?;
        }
        let (header, dir) = (&self.header, self.options.new_dir);
        if let Some((seq, ..)) = header.checkpoint.as_ref().filter(|(seq, ..)| *seq < last) {
            say(format_args!("missing:  records {} to {last}, after the checkpoint", seq + 1))?;
        }
        let (label, shard) = (header.label.unwrap_or_default(), self.shard_of(header));
        let mut log = if header.kind == Some(Kind::Events) {
            let config = WalConfig { dir: dir.to_path_buf(), ..WalConfig::default() };
            WalHandle::builder(config).label(label).shard(shard).rebuild(first_seq)?
        } else {
            Log::builder(dir).kind(header.kind).label(label).shard(shard).rebuild(first_seq)?
        };
        log.permissions_from(self.options.file.unwrap_or(Path::new("/dev/stdin")));
        Ok(log)
    }

    fn finish(mut self) -> Result<BackupReport, Failure> {
        self.write_batch()?;
        let mut log = match self.log.take() {
            Some(log) => log,
            None => self.start(self.header.next_seq)?,
        };
        let is_edited = self.is_edited || self.is_digest_due;
        let has_consumers = self.header.consumers.is_some();
        match self.header.consumers.take() {
            Some(consumers) if is_edited => log.keep_consumers_of_edited(consumers),
            Some(consumers) => log.keep_consumers(consumers),
            None => {}
        }
        if is_edited || self.was_marked {
            log.mark_salvaged();
        }
        if !is_edited && !self.is_extended && !self.header.history.epochs().is_empty() {
            log.keep_epochs(std::mem::take(&mut self.header.history));
        }
        let next = log.next_seq().get();
        if let Some(end) = self.header.next_seq.filter(|end| *end > next) {
            self.lacks(next, end - 1)?;
            say(format_args!("missing:  records {next} to {} of the exported log", end - 1))?;
        }
        let (header, shard) = (&self.header, self.shard_of(&self.header));
        if self.is_part || self.is_export_open {
            warn_of_part(header.kind)?;
        }
        match &header.checkpoint {
            Some((seq, ..)) if *seq >= next => {
                say(format_args!("left out: the checkpoint, because its record {seq} is missing"))?;
            }
            Some((seq, time, payload)) => log.checkpoint(Seq::new(*seq), *time, payload)?,
            None => {}
        }
        if !self.ignored.is_empty() {
            let names = Vec::from_iter(self.ignored.iter().map(String::as_str)).join(", ");
            say(format_args!("left out: fields that are not part of a record, such as {names}"))?;
        }
        log.save_vote(&header.vote)?;
        let (made, dir) = (log.finish()?, self.options.new_dir);
        if shard != ShardId::SINGLE {
            say(format_args!("shard:    {shard}"))?;
        }
        if header.kind == Some(Kind::Streams)
            && let Err(Error::NotALog { reason, .. }) =
                StreamsStats::of(Log::builder(dir).shard(shard))
        {
            return Err(Failure::Loss(format!(
                "{} was created but does not open: {reason}. The input is only part of a log of \
                 streams; import all of it",
                dir.display()
            )));
        }
        if header.kind == Some(Kind::Machine) && !MachineStats::of(dir, shard)?.is_whole {
            return Err(Failure::Loss(format!(
                "{} was created but does not open, because it lacks commands. The input is only \
                 part of a state machine's log; import all of it",
                dir.display()
            )));
        }
        if is_edited || self.was_marked {
            let reason = match is_edited {
                true => "no digest proves that the input is one whole, unchanged export",
                false => "the exported log comes from a salvage, an edited import or an excerpt",
            };
            say(format_args!(
                "marked:   as another log, because {reason}; if it replaces the exported log, \
                 that log's standbys and archives must start anew"
            ))?;
        }
        if let Some(kept) = kept_consumers(dir, &[shard]) {
            say(kept)?;
        }
        if header.next_seq.is_some() && !has_consumers {
            say(format_args!("left out: any consumers of the exported log; {CREATE_CONSUMERS}"))?;
        }
        Ok(made)
    }
}
