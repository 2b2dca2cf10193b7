//! `inspect --damage`: each damaged location with its bytes and likely cause, and the runs of valid
//! batches around it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringwal::cli_support::{Disk, time};
use ringwal::format::{self, State, dense};
use ringwal::replication::ShardId;
use ringwal::{Island, Log, Salvage};
use serde_json::json;

use super::cause::{DamageSite, WINDOW_BYTES};
use super::hex::Hex;
use crate::options::log_dir::{segment_files, segment_number};
use crate::options::old_kind::read_state;
use crate::output::advice::log_arguments;
use crate::output::damage::{
    damage_to_json, has_two_writers, is_beyond_repair, lost_to_json, warn_if_cached,
};
use crate::output::exit::{FAILED, Failure};
use crate::output::json::exact;
use crate::output::stdio::print;
use crate::util::text::{count, span};

/// Number of bytes shown for each location.
const SHOWN_BYTES: usize = 128;
/// Maximum number of locations shown.
const PLACES_SHOWN: usize = 20;

pub(super) fn show(dir: &Path, shard: ShardId, is_json: bool) -> Result<ExitCode, Failure> {
    let disk = Disk::keeping_cache(dir);
    let found = Log::builder(dir).shard(shard).search_disk(&disk)?;
    let state = read_state(dir, shard);
    let files = segment_files(dir, shard);
    let finder =
        SiteFinder { disk: &disk, found: &found, files: &files, shard, state: state.as_ref() };
    let all = finder.places();
    let places: Vec<Place> = all.iter().take(PLACES_SHOWN).map(|it| finder.examine(*it)).collect();
    match is_json {
        true => print(to_json(&found, &places))?,
        false => {
            let hidden = all.len() - places.len();
            print(Page { found: &found, dir, places: &places, hidden })?;
        }
    }
    warn_if_cached(disk.has_read_cache());
    Ok(if is_damaged(&found) { ExitCode::from(FAILED) } else { ExitCode::SUCCESS })
}

fn is_damaged(found: &Salvage) -> bool {
    found.recovery.corruption.is_some() || found.is_unreadable
}

/// A location where a batch is missing, and the bytes found there.
struct Place {
    path: PathBuf,
    offset: u64,
    /// The expected first sequence number.
    expected_seq: u64,
    /// At most [`SHOWN_BYTES`].
    bytes: Vec<u8>,
    /// The likely cause, unless the file cannot be read.
    likely: ringwal::Result<String>,
}

struct SiteFinder<'a> {
    disk: &'a Disk,
    found: &'a Salvage,
    files: &'a BTreeMap<u64, PathBuf>,
    shard: ShardId,
    state: Option<&'a State>,
}

impl<'a> SiteFinder<'a> {
    /// Returns the file, offset and expected sequence number of each missing batch.
    fn places(&self) -> Vec<(&'a Path, u64, u64)> {
        let mut places: Vec<(&'a Path, u64, u64)> = Vec::new();
        if let Some(damage) = self.found.recovery.corruption.as_ref().filter(|it| it.path.is_file())
            && segment_number(self.shard, &name_of(&damage.path)).is_some()
        {
            places.push((&damage.path, damage.offset, damage.first_seq.get()));
        }
        let mut seqs = BTreeSet::from_iter(places.iter().map(|place| place.2));
        let mut offsets = BTreeSet::from_iter(places.iter().map(|place| (place.0, place.1)));
        let mut add = |path: &'a Path, offset: u64, seq: u64| {
            if !seqs.contains(&seq) && offsets.insert((path, offset)) {
                seqs.insert(seq);
                places.push((path, offset, seq));
            }
        };
        for lost in self.found.covered.iter().chain(&self.found.lost) {
            let (first, last) = (lost.first_seq.get(), lost.last_seq.get());
            let islands = &self.found.islands;
            let before = islands.binary_search_by_key(&lost.first_seq, |it| it.last_seq.next());
            if !self.files.contains_key(&first)
                && let Ok(island) = before.map(|at| &islands[at])
            {
                let offset = if island.is_in_damaged_batch { island.offset } else { island.end };
                add(&island.path, offset, first);
            }
            // Segments that begin with a lost record.
            self.files.range(first..=last).for_each(|(seq, path)| add(path, 0, *seq));
        }
        places
    }

    fn examine(&self, (path, offset, expected_seq): (&Path, u64, u64)) -> Place {
        let len = (dense::BLOCK_BYTES_MAX + WINDOW_BYTES) as u64;
        let mut read = self.disk.read(&name_of(path), offset, len);
        let mut bytes = read.as_mut().map(std::mem::take).unwrap_or_default();
        let filler = dense::filler_bytes(&bytes);
        bytes.drain(..filler);
        bytes.truncate(WINDOW_BYTES);
        let offset = offset + filler as u64;
        let mut segments: Vec<u64> = self.found.islands.iter().map(|it| it.segment.get()).collect();
        segments.dedup();
        let segment = segment_number(self.shard, &name_of(path)).unwrap_or_default();
        let place = format::Place { log: self.state.map(State::log_tag), segment };
        let site = DamageSite { offset, bytes: &bytes, place, segments: &segments, expected_seq };
        let recovery = &self.found.recovery;
        let is_first = recovery.corruption.as_ref().is_some_and(|it| it.path == path);
        let likely = if is_first && has_two_writers(recovery) {
            Ok("a writer continued here after it had lost its lock".to_owned())
        } else {
            read.map(|_| site.cause())
        };
        bytes.truncate(SHOWN_BYTES);
        Place { path: path.to_path_buf(), offset, expected_seq, bytes, likely }
    }
}

fn name_of(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// The text report.
struct Page<'a> {
    found: &'a Salvage,
    dir: &'a Path,
    places: &'a [Place],
    /// Number of locations that are not shown.
    hidden: usize,
}

impl fmt::Display for Page<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Page { found, dir, places, hidden } = self;
        if let Some(bad) = found.bad_blocks.first() {
            let blocks = count(found.bad_blocks.len() as u64, "block");
            let (offset, path) = (bad.offset, bad.path.display());
            writeln!(f, "the disk cannot read {blocks}, the first at byte {offset} of {path}")?;
        }
        match &found.recovery.corruption {
            Some(damage) => writeln!(f, "{damage}")?,
            None if found.is_end_hidden => writeln!(f, "the last records may be in such a block")?,
            None if found.is_unreadable => writeln!(f, "no record is lost, but no open succeeds")?,
            None => return writeln!(f, "no damage: {}", count(found.records(), "record")),
        }
        for Place { path, offset, expected_seq, bytes, likely } in *places {
            writeln!(f, "\n{}, byte {offset}: record {expected_seq}", path.display())?;
            match likely {
                Ok(cause) => writeln!(f, "{}  likely:  {cause}", Hex { bytes, at: *offset })?,
                Err(error) => writeln!(f, "  cannot be read: {error}")?,
            }
        }
        if *hidden > 0 {
            writeln!(f, "\nand {hidden} more locations")?;
        }
        Islands(found).fmt(f)?;
        let dir = log_arguments(dir);
        let salvage = format!("ringwal salvage {dir} --dry-run shows what can be recovered");
        if is_beyond_repair(&found.recovery) {
            return writeln!(f, "next:  {salvage}");
        }
        writeln!(f, "next:  ringwal repair {dir} --from COPY takes the records from a copy")?;
        writeln!(f, "or:    {salvage}")
    }
}

/// The damage as a line of JSON.
fn to_json(found: &Salvage, places: &[Place]) -> String {
    let place_to_json = |place: &Place| {
        json!({
            "path": place.path.display().to_string(),
            "offset": place.offset,
            "expected_seq": place.expected_seq,
            "data_b64": STANDARD.encode(&place.bytes),
            "likely": place.likely.as_ref().ok(),
        })
    };
    let island_to_json = |island: &Island| {
        json!({
            "path": island.path.display().to_string(),
            "offset": island.offset,
            "end": island.end,
            "first_seq": island.first_seq.get(),
            "last_seq": island.last_seq.get(),
            "first_time_nanos": island.first_time_nanos,
            "last_time_nanos": island.last_time_nanos,
        })
    };
    let value = json!({
        "corruption": found.recovery.corruption.as_ref().map(damage_to_json),
        "places": places.iter().map(place_to_json).collect::<Vec<_>>(),
        "islands": found.islands.iter().map(island_to_json).collect::<Vec<_>>(),
        "records_lost": found.records_lost(),
        "lost": found.lost.iter().map(lost_to_json).collect::<Vec<_>>(),
    });
    format!("{}\n", exact(value))
}

/// The table of runs of valid batches, and the lost records.
struct Islands<'a>(&'a Salvage);

impl fmt::Display for Islands<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Islands(found) = self;
        writeln!(f, "\nvalid batches\n{:>12} {:>12}  {:<24}  file", "first", "last", "written")?;
        for island in &found.islands {
            let (first, last) = (island.first_seq, island.last_seq);
            let (written, name) = (time::show(island.first_time_nanos), name_of(&island.path));
            let (offset, end) = (island.offset, island.end);
            writeln!(f, "{first:>12} {last:>12}  {written:<24}  {name}, bytes {offset} to {end}")?;
        }
        let spans = found.lost.iter().map(|it| span(it.first_seq.get(), it.last_seq.get()));
        let spans: Vec<String> = spans.collect();
        match spans.as_slice() {
            [] => writeln!(f, "\nlost:  no known records"),
            _ => writeln!(
                f,
                "\nlost:  {}: {}",
                count(found.records_lost(), "record"),
                spans.join(", ")
            ),
        }
    }
}
