//! Reads one batch, which may be damaged, and determines whether it is part of the log.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use ringwal::cli_support::Disk;
use ringwal::format::v1::{decode_either, is_v1, parse_either};
use ringwal::format::{
    BatchHeader, HEADER_SIZE, Place, RECORD_HEAD_SIZE, RecordHead, State, dense,
};
use ringwal::replication::ShardId;
use ringwal::{Island, Log, LostRecords, Salvage, Verdict};

use crate::options::log_dir::segment_number;
use crate::options::old_kind::read_state;
use crate::output::advice::log_arguments;
use crate::output::exit::Failure;
use crate::util::text::span;

/// Maximum number of bytes to read for one batch.
const FRAME_BYTES_MAX: u64 = 1 << 30;

/// The bytes at a possible batch position, and their context.
pub(super) struct Batch {
    pub(super) path: PathBuf,
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
    state: Option<State>,
    /// The segment's first sequence number, from its file name.
    segment: Option<u64>,
    /// Whether damage precedes the batch, so that only a scan for valid batches finds it.
    is_after_damage: bool,
    /// Whether the bytes may be those of the page cache, and not of the disk.
    pub(super) has_read_cache: bool,
}

/// A record in a batch, which may be damaged.
pub(super) struct Found<'a> {
    pub(super) seq: u64,
    /// The file offset of the record header.
    pub(super) offset: u64,
    pub(super) head: RecordHead,
    /// `None` if the record's length extends past the end of the batch.
    pub(super) data: Option<&'a [u8]>,
}

impl Batch {
    /// Finds the batch that contains record `seq`.
    pub(super) fn of_record(dir: &Path, shard: ShardId, seq: u64) -> Result<Batch, Failure> {
        let log = Log::builder(dir).shard(shard);
        if let Some((path, offset)) = log.clone().locate(seq.into())? {
            // A damaged header can mislead the search.
            let batch = Batch::read(dir, shard, path, offset);
            return match batch.ok().filter(|batch| batch.defect().is_none()) {
                Some(batch) => Ok(batch),
                None => Batch::by_headers(dir, shard, seq),
            };
        }
        // A mistyped number must not cost a scan of the whole log.
        let reader = log.fast_open(true).read_only()?;
        let is_clean = reader.recovery().is_some_and(|found| found.verdict == Verdict::Clean);
        let (first, last) = (reader.next_seq().get(), reader.end_seq().get());
        if is_clean && !(first..=last).contains(&seq) {
            return Err(Failure::Request(outside(seq, (first <= last).then_some((first, last)))));
        }
        Batch::by_headers(dir, shard, seq)
    }

    /// Finds record `seq` by reading every batch header.
    fn by_headers(dir: &Path, shard: ShardId, seq: u64) -> Result<Batch, Failure> {
        let mut found = None;
        Log::builder(dir).shard(shard).stats_of_each(|path, offset, header| {
            if (header.first_seq..=header.last_seq()).contains(&seq) {
                found = Some((path.to_path_buf(), offset));
            }
        })?;
        match found {
            Some((path, offset)) => Batch::read(dir, shard, path, offset),
            None => Batch::after_damage(dir, shard, seq),
        }
    }

    /// Scans the whole log for record `seq`, when the chain of batch headers does not reach it.
    fn after_damage(dir: &Path, shard: ShardId, seq: u64) -> Result<Batch, Failure> {
        let found = Log::builder(dir).shard(shard).search_disk(&Disk::keeping_cache(dir))?;
        let has_it = |island: &&Island| (island.first_seq..=island.last_seq).contains(&seq.into());
        let Some(island) = found.islands.iter().find(has_it) else {
            return Err(Failure::Request(why_absent(&found, dir, seq)));
        };
        let path = island.path.clone();
        let offset = offset_in(island, seq).map_err(|error| Failure::Raw(path.clone(), error))?;
        let Some(offset) = offset else {
            let why = format!("no batch has record {seq}: the log has changed; try again");
            return Err(Failure::Request(why));
        };
        let batch = Batch::read(dir, shard, path, offset)?;
        // The file may have been renamed, so its name is not trusted.
        Ok(Batch { segment: Some(island.segment.get()), is_after_damage: true, ..batch })
    }

    /// Reads the batch at `offset`, or just one header's worth of bytes if there is none.
    pub(super) fn read(
        dir: &Path,
        shard: ShardId,
        path: PathBuf,
        offset: u64,
    ) -> Result<Batch, Failure> {
        let failed = |error: io::Error| Failure::Raw(path.clone(), error);
        let bytes = fs::metadata(&path).map_err(failed)?.len();
        if offset >= bytes {
            return Err(Failure::Request(format!(
                "{} has {bytes} bytes, so offset {offset} is past its end",
                path.display()
            )));
        }
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(failed(io::ErrorKind::IsADirectory.into()));
        };
        let name = name.to_string_lossy();
        let disk = Disk::keeping_cache(parent);
        let mut bytes = disk.read(&name, offset, HEADER_SIZE as u64)?;
        if let Ok((header, _)) = parse_either(&bytes) {
            bytes = disk.read(&name, offset, header.end_bytes().min(FRAME_BYTES_MAX))?;
        }
        let state = read_state(dir, shard);
        let segment = segment_number(shard, &name);
        let has_read_cache = disk.has_read_cache();
        Ok(Batch { path, offset, bytes, state, segment, is_after_damage: false, has_read_cache })
    }

    /// Returns the records, up to and including the first one with an invalid length.
    pub(super) fn records(&self, header: &BatchHeader) -> impl Iterator<Item = Found<'_>> {
        let (mut at, mut seqs) = (HEADER_SIZE, header.first_seq..=header.last_seq());
        std::iter::from_fn(move || {
            let head = self.bytes.get(at..)?.first_chunk::<RECORD_HEAD_SIZE>()?;
            let (seq, head) = (seqs.next()?, RecordHead::from_bytes(*head));
            let (offset, body) = (self.offset + at as u64, at + RECORD_HEAD_SIZE);
            let data = self.bytes.get(body..).and_then(|it| it.get(..head.len as usize));
            // An invalid length ends the iteration.
            at = data.map_or(usize::MAX, |data| body + data.len());
            Some(Found { seq, offset, head, data })
        })
    }

    /// Whether the first half of the digest is the tag of this log; `None` if the state file cannot
    /// be read, or if the batch has format 1.
    pub(super) fn is_of_this_log(&self, digest: &[u8; 16]) -> Option<bool> {
        let known = self.state.as_ref().map(|state| state.log_tag().to_le_bytes());
        known.filter(|_| !is_v1(&self.bytes)).map(|known| digest.starts_with(&known))
    }

    /// Returns why the bytes are not a valid batch at this position.
    pub(super) fn defect(&self) -> Option<String> {
        if dense::filler_bytes(&self.bytes) > 0 {
            return Some("the bytes are filler, which takes the unused end of a block".to_owned());
        }
        let place = self
            .segment
            .map(|segment| Place { log: self.state.as_ref().map(State::log_tag), segment });
        decode_either(&self.bytes, place.as_ref()).err().map(|error| error.to_string())
    }

    /// Returns why the batch is not part of the log, judging by this batch and the state file. The
    /// text is also the JSON field `why_not`.
    pub(super) fn why_not(&self, header: &BatchHeader) -> Option<String> {
        if self.segment.is_none() {
            return Some("the file has not the name of a segment".to_owned());
        }
        if let Some(defect) = self.defect() {
            return Some(defect);
        }
        if self.is_after_damage {
            let told = "it is valid, but lies behind damage: ringwal repair or salvage saves it";
            return Some(told.to_owned());
        }
        let (state, segment) = (self.state.as_ref()?, self.segment?);
        if is_v1(&self.bytes)
            && header.last_seq() >= state.first_seq
            && segment >= state.cuts.v1_before()
        {
            return Some("it has format 1, and this segment was written in format 2".to_owned());
        }
        if header.last_seq() < state.first_seq {
            return Some(format!(
                "its records were truncated; the log begins with {}",
                state.first_seq
            ));
        }
        let cut = state.cuts.end_of(segment).filter(|cut| header.last_seq() > *cut)?;
        Some(match cut < header.first_seq {
            true => format!("the end of the log was cut off behind record {cut}"),
            false => format!("only up to record {cut}, where the end of the log was cut off"),
        })
    }
}

/// The offset of the batch that contains record `seq`, from the headers of an island.
fn offset_in(island: &Island, seq: u64) -> io::Result<Option<u64>> {
    let mut file = BufReader::new(File::open(&island.path)?);
    let mut offset = file.seek(SeekFrom::Start(island.offset))?;
    while offset < island.end {
        let mut bytes = [0; HEADER_SIZE];
        file.read_exact(&mut bytes)?;
        let step = match parse_either(&bytes) {
            Ok((header, _)) if header.last_seq() >= seq => return Ok(Some(offset)),
            Ok((header, _)) => header.frame_bytes(),
            // Between valid batches, this is a gap of a dense segment.
            Err(_) => HEADER_SIZE as u64,
        };
        file.seek_relative((step - HEADER_SIZE as u64) as i64)?;
        offset += step;
    }
    Ok(None)
}

/// Explains whether record `seq` is lost or outside the log's range.
fn why_absent(found: &Salvage, dir: &Path, seq: u64) -> String {
    let is_it = |lost: &&LostRecords| (lost.first_seq..=lost.last_seq).contains(&seq.into());
    if let Some(lost) = found.lost.iter().chain(&found.covered).find(is_it) {
        let (span, dir) = (span(lost.first_seq.get(), lost.last_seq.get()), log_arguments(dir));
        return format!(
            "no batch has record {seq}: it is lost ({span}); ringwal inspect {dir} --damage shows \
             where"
        );
    }
    let ends = found.islands.first().zip(found.islands.last());
    outside(seq, ends.map(|(first, last)| (first.first_seq.get(), last.last_seq.get())))
}

/// Explains that record `seq` is not between the log's first and last record.
fn outside(seq: u64, ends: Option<(u64, u64)>) -> String {
    let records = ends.map_or("no records".to_owned(), |(first, last)| span(first, last));
    format!("no batch has record {seq}: the log has {records}")
}
