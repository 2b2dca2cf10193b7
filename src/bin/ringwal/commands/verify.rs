//! `ringwal verify`: checks every record without modifying the log.
//!
//! Exits 0 for a clean log or a torn tail, 1 for a corrupt log or a failing disk, and 2 for a path
//! that is unreadable or not a log. `--json` prints an object in every case. With
//! several shards, that holds for each shard, and a code of 1 takes precedence.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringwal::cli_support::Disk;
use ringwal::cli_support::parse::parse_bytes;
use ringwal::replication::ShardId;
use ringwal::streams::{CutStream, StreamsStats};
use ringwal::{Error, Kind, Log, Loss, Recovery, Seq, Verdict};
use serde_json::json;

use crate::options::log_dir::{
    listed_log, log_dir, require_log, segment_files, segment_number, share_listing,
};
use crate::output::advice::{log_arguments, shard_option};
use crate::output::damage::{ExportRange, damage_to_json, hint_if_covered, is_beyond_repair};
use crate::output::exit::{Failure, exit_code};
use crate::output::json::{cut_stream_to_json, kind_name};
use crate::output::machine::MachineStats;
use crate::output::reading::verified_at;
use crate::output::shards::{AllShards, each_shard, json_line};
use crate::output::stdio::{print, say_also};
use crate::util::text::count;

/// `ringwal verify`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal verify /srv/log
  ringwal verify /srv/log --json | jq -r .verdict
  # Scrub the disk while the log is in use.
  ringwal verify /srv/log --rate 20MiB

Exit code 1 means that the log is damaged, a shard is missing or the disk is failing.
`ringwal repair` takes the lost records from a copy. `ringwal inspect --damage` shows the damage,
and `ringwal salvage` copies the intact records to a new log.

JSON fields: verdict, rule, format_version, kind, label, first_seq, last_seq, records, batches,
segments, bytes, padding_bytes, bytes_cut, cut_at (path, offset), torn_tails, corruption (path,
offset, first_seq, last_seq, message), losses (path, first_seq, last_seq), checkpoint_gap
(first_seq, last_seq), state_missing, state_torn, streams (a count), streams_cut (as in salvage,
if known), machine (as in stat), export_range (from, to: what repair needs of a copy),
elapsed_seconds.

The verdict is clean, torn-tail, stale, corrupt, not-a-log, unsupported-version or unreadable.
The last three come with path and message. Unless --shard is given or shard 0 is the only log,
there is one object per line for each shard, with the field shard. A missing shard is not-a-log.
--all-shards always selects that form.")]
pub(crate) struct VerifyArgs {
    /// The log directory. For an event log, this may also be the parent of `wal/`.
    pub(crate) dir: PathBuf,
    /// Print the report, or the reason why there is none, as one JSON object for each shard.
    #[arg(long)]
    pub(crate) json: bool,
    /// Read at most this many bytes per second (64KiB or more). This checks every record, but not
    /// the indexes of streams or the numbers of commands.
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    pub(crate) rate: Option<u64>,
    /// Check only this shard [default: every shard].
    #[arg(long, value_name = "N")]
    pub(crate) shard: Option<u16>,
    /// Also fail if a shard has another shard count, and name the shard even if it is the only one.
    #[arg(long, conflicts_with = "shard")]
    pub(crate) all_shards: bool,
}

/// Parses a size, which may end in `/s`.
fn parse_rate(text: &str) -> Result<u64, String> {
    match parse_bytes(text.trim_suffix("/s"))? {
        rate @ 65_536.. => Ok(rate),
        _ => Err("the rate must be at least 64KiB per second".to_owned()),
    }
}

pub(crate) fn run(args: &VerifyArgs) -> Result<ExitCode, Failure> {
    let dir = log_dir(&args.dir);
    if let Some(shard) = args.shard {
        return verify_one(args, &dir, ShardId::new(shard));
    }
    match AllShards::of(&dir) {
        Ok(shards) if args.all_shards || !shards.is_one_log() => verify_all(args, &dir, &shards),
        Ok(shards) => {
            let checked = verify_one(args, &dir, ShardId::SINGLE);
            let Err(missing) = shards.require_all_present() else { return checked };
            if let Err(failure) = checked {
                say_also(format_args!("ringwal: {failure}"));
            }
            Err(missing)
        }
        Err(failure) => {
            report(args, &dir, ShardId::SINGLE, args.all_shards, Err(failure), None).map(exit_code)
        }
    }
}

fn verify_one(args: &VerifyArgs, dir: &Path, shard: ShardId) -> Result<ExitCode, Failure> {
    report(args, dir, shard, false, Findings::of(dir, shard, args.rate), None).map(exit_code)
}

fn verify_all(args: &VerifyArgs, dir: &Path, shards: &AllShards<'_>) -> Result<ExitCode, Failure> {
    let _listing = share_listing(dir)?;
    let code = each_shard(&shards.expected, args.json, |shard| {
        let present = shards.require_present(shard);
        let found = present.and_then(|()| Findings::of(dir, shard, args.rate));
        let other_count =
            if args.all_shards { shards.require_same_count(shard).err() } else { None };
        report(args, dir, shard, true, found, other_count)
    })?;
    if code == ExitCode::SUCCESS && !args.json {
        print(format_args!("passed:   {}\n", count(shards.expected.len() as u64, "shard")))?;
    }
    Ok(code)
}

/// Prints the report on one shard, and returns whether the shard is sound. `other_count` is a
/// failure that does not keep its records from being checked.
fn report(
    args: &VerifyArgs,
    dir: &Path,
    shard: ShardId,
    names_shard: bool,
    found: Result<Findings, Failure>,
    other_count: Option<Failure>,
) -> Result<bool, Failure> {
    let print_json = |json| print(json_line(json, names_shard.then_some(shard)));
    let found = match found {
        Ok(found) => found,
        Err(failure) => {
            let range = unreadable_range(dir, shard, &failure, args.rate);
            let printed = match &range {
                _ if args.json => print_json(refusal_to_json(dir, &failure, range.as_ref())),
                Some(range) => print_repair(&args.dir, range),
                None => Ok(()),
            };
            if let Err(unprinted) = printed {
                say_also(format_args!("ringwal: {unprinted}"));
            }
            return Err(failure);
        }
    };
    if args.json {
        let mut json = found.to_json();
        if let Some(failure) = &other_count {
            json["message"] = json!(failure.to_string());
        }
        print_json(json)?;
    } else {
        found.print(&args.dir)?;
    }
    if let Some(damage) = &found.report.corruption {
        hint_if_covered(damage, &args.dir, shard);
    }
    match other_count {
        Some(failure) => Err(failure),
        None => Ok(found.is_sound()),
    }
}

/// What the check of one log has found.
struct Findings {
    report: Recovery,
    /// The statistics of an intact log of streams.
    streams: Option<StreamsStats>,
    /// The streams with gaps in a damaged one.
    cut: Option<Vec<CutStream>>,
    machine: Option<MachineStats>,
    /// What a repair needs, if one can mend the damage.
    to_export: Option<ExportRange>,
}

impl Findings {
    fn of(dir: &Path, shard: ShardId, rate: Option<u64>) -> Result<Findings, Failure> {
        let (report, streams) = verify_log(dir, shard, rate)?;
        let cut = streams_with_gaps(dir, shard, &report);
        let has_machine = report.kind == Some(Kind::Machine) && report.verdict != Verdict::Corrupt;
        let machine = (has_machine && rate.is_none()).then(|| machine_stats(dir, shard));
        let to_export = range_to_export(dir, shard, &report, rate);
        Ok(Findings { machine: machine.transpose()?, report, streams, cut, to_export })
    }

    fn is_sound(&self) -> bool {
        let is_whole = self.machine.as_ref().is_none_or(|it| it.is_whole);
        self.report.verdict != Verdict::Corrupt && is_whole
    }

    fn to_json(&self) -> serde_json::Value {
        let Findings { report, streams, cut, machine, to_export } = self;
        let mut json = to_json(report);
        json["streams"] = json!(streams.as_ref().map(|found| found.streams.len()));
        let cut = cut.as_ref().map(|cut| cut.iter().map(cut_stream_to_json).collect::<Vec<_>>());
        json["streams_cut"] = json!(cut);
        json["machine"] = json!(machine.as_ref().map(MachineStats::to_json));
        json["export_range"] = json!(to_export.as_ref().map(ExportRange::to_json));
        json
    }

    fn print(&self, dir: &Path) -> Result<(), Failure> {
        let Findings { report, streams, cut, machine, to_export } = self;
        print(format_args!("{report}{}\n", Speed(report)))?;
        if let Some(found) = streams {
            let (count, live, all) = (found.streams.len(), found.live_bytes, found.log_bytes);
            print(format_args!("{count} streams, all complete; {live} of {all} bytes are live\n"))?;
        }
        if let Some(machine) = machine {
            print(format_args!("snapshot: {machine}\n"))?;
        }
        if let Some(cut) = cut {
            cut.iter().try_for_each(print_cut)?;
            print("any stream may also have lost its last records, or a truncation\n")?;
        }
        to_export.iter().try_for_each(|range| print_repair(dir, range))
    }
}

fn print_repair(dir: &Path, range: &ExportRange) -> Result<(), Failure> {
    let repair = format!("ringwal repair {} --from", log_arguments(dir));
    let export = format!("ringwal export COPY{} {range}", shard_option());
    print(format_args!(
        "repair:   if a backup, a replica or the archive has the records, take them from \
         there:\n          {repair} COPY\n          {export} | {repair} -\n          \
         If the copy lacks the first of these records, export from the next one.\n"
    ))
}

/// Prints which records a stream is missing.
fn print_cut(cut: &CutStream) -> Result<(), Failure> {
    let CutStream { id, missing_at_front: front, gap, records_lost, .. } = cut;
    if !front.is_empty() {
        let (first, last) = (front.start, front.end - 1);
        print(format_args!("stream {id} lacks records {first} to {last}, or their truncation\n"))?;
    }
    if *records_lost > 0 {
        let later = count(*records_lost, "later record");
        let missing = match gap.end - gap.start {
            0 | 1 => format!("record {}", gap.start),
            _ => format!("records {} to {}", gap.start, gap.end - 1),
        };
        print(format_args!("stream {id} lacks {missing}, and has {later}\n"))?;
    }
    Ok(())
}

/// Verifies the log, and collects stream statistics for an intact log of streams.
fn verify_log(
    dir: &Path,
    shard: ShardId,
    rate: Option<u64>,
) -> Result<(Recovery, Option<StreamsStats>), Error> {
    require_log(dir, shard)?;
    let report = verified_at(dir, shard, rate)?;
    let has_streams = report.kind == Some(Kind::Streams) && report.verdict != Verdict::Corrupt;
    // The statistics would read the log again, at full speed.
    let streams =
        (has_streams && rate.is_none()).then(|| StreamsStats::of(listed_log(dir, shard)?));
    Ok((report, streams.transpose()?))
}

fn machine_stats(dir: &Path, shard: ShardId) -> Result<MachineStats, Error> {
    let stats = MachineStats::of_log(listed_log(dir, shard)?)?;
    // The shared listing may lack the segment with the end of a new snapshot.
    if stats.is_whole { Ok(stats) } else { MachineStats::of(dir, shard) }
}

/// The range that covers all lost records, or only those of the first damage in a scrub, because
/// the search would read the log at full speed. `None` unless a repair can mend the damage.
fn range_to_export(
    dir: &Path,
    shard: ShardId,
    report: &Recovery,
    rate: Option<u64>,
) -> Option<ExportRange> {
    let damage = report.corruption.as_ref()?;
    if is_beyond_repair(report) {
        return None;
    }
    match rate {
        Some(_) => Some(ExportRange::around(dir, shard, damage.first_seq, Some(damage.last_seq))),
        None => lost_range(dir, shard),
    }
}

/// Like [`range_to_export`], after a block that cannot be read. A scrub gets its whole segment.
fn unreadable_range(
    dir: &Path,
    shard: ShardId,
    failure: &Failure,
    rate: Option<u64>,
) -> Option<ExportRange> {
    let Failure::Log(error @ Error::Io { path, .. }) = failure else { return None };
    if !error.is_unreadable() {
        return None;
    }
    if rate.is_none() {
        return lost_range(dir, shard);
    }
    let first = segment_number(shard, path.file_name()?.to_str()?)?;
    let next = segment_files(dir, shard).into_keys().find(|segment| *segment > first);
    Some(ExportRange::around(dir, shard, Seq::new(first), next.map(|it| Seq::new(it).prev())))
}

fn lost_range(dir: &Path, shard: ShardId) -> Option<ExportRange> {
    // The verdict stands without this advice.
    let repair =
        Log::builder(dir).shard(shard).begin_repair_on(&Disk::evicting(dir), true, &|_, _| ());
    let (first, last) = repair.ok()?.lost()?;
    Some(ExportRange::around(dir, shard, first, last))
}

/// Returns the streams with gaps if this is a damaged log of streams. A failure to find them is
/// reported but not returned, so that it cannot hide the verdict.
fn streams_with_gaps(dir: &Path, shard: ShardId, report: &Recovery) -> Option<Vec<CutStream>> {
    if report.kind != Some(Kind::Streams) || report.verdict != Verdict::Corrupt {
        return None;
    }
    let found = Log::builder(dir).shard(shard).search_disk(&Disk::evicting(dir));
    let found = found.and_then(|found| found.cut_streams());
    if let Err(error) = &found {
        say_also(format_args!("ringwal: cannot determine which streams are damaged: {error}"));
    }
    found.ok()
}

/// The read throughput, omitted if the run was too short to measure it.
struct Speed<'a>(&'a Recovery);

impl fmt::Display for Speed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SECONDS_MIN: f64 = 0.1;
        let (seconds, mib) =
            (self.0.elapsed.as_secs_f64(), self.0.bytes as f64 / f64::from(1 << 20));
        if seconds < SECONDS_MIN { Ok(()) } else { write!(f, ", {:.0} MiB/s", mib / seconds) }
    }
}

/// Describes why the log could not be verified.
fn refusal_to_json(
    dir: &Path,
    failure: &Failure,
    to_export: Option<&ExportRange>,
) -> serde_json::Value {
    let verdict = match failure {
        Failure::Log(Error::NotALog { .. }) | Failure::MissingShard(_) => "not-a-log",
        Failure::Log(Error::UnsupportedVersion { .. }) => "unsupported-version",
        Failure::Log(Error::Corrupt(_)) => "corrupt",
        _ => "unreadable",
    };
    let mut json = json!({ "verdict": verdict, "path": show(dir), "message": failure.to_string() });
    if let Some(range) = to_export {
        json["export_range"] = range.to_json();
    }
    json
}

fn to_json(report: &Recovery) -> serde_json::Value {
    let verdict = match report.verdict {
        Verdict::Clean => "clean",
        Verdict::TornTail => "torn-tail",
        Verdict::Corrupt => "corrupt",
        Verdict::Stale => "stale",
        _ => "unknown",
    };
    let cut_at = report.cut_at.as_ref();
    let gap = report.checkpoint_gap();
    let gap = gap.map(|gap| json!({ "first_seq": gap.start().get(), "last_seq": gap.end().get() }));
    json!({
        "verdict": verdict,
        "kind": report.kind.and_then(kind_name),
        "label": report.label.map(|label| label.escape_ascii().to_string()),
        "format_version": report.format_version,
        "rule": report.rule,
        "segments": report.segments,
        "batches": report.batches,
        "records": report.records,
        "bytes": report.bytes,
        "padding_bytes": report.padding_bytes,
        "first_seq": report.first_seq.get(),
        "last_seq": report.last_seq.get(),
        "bytes_cut": report.bytes_cut,
        "cut_at": cut_at.map(|(path, offset)| json!({ "path": show(path), "offset": offset })),
        "torn_tails": report.torn_tails.iter().map(|path| show(path)).collect::<Vec<_>>(),
        "corruption": report.corruption.as_ref().map(damage_to_json),
        "losses": report.losses.iter().map(loss_to_json).collect::<Vec<_>>(),
        "checkpoint_gap": gap,
        "state_missing": report.state_missing,
        "state_torn": report.state_torn,
        "elapsed_seconds": report.elapsed.as_secs_f64(),
    })
}

/// Unacknowledged records that earlier recoveries cut off.
fn loss_to_json(loss: &Loss) -> serde_json::Value {
    json!({
        "path": show(&loss.path),
        "first_seq": loss.first_seq.get(),
        "last_seq": loss.last_seq.get(),
    })
}

fn show(path: &Path) -> String {
    path.display().to_string()
}
