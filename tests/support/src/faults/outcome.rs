//! The result of a run, in a form that does not depend on times and random ids.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ringwal::cli_support::ShardSet;
use ringwal::{Builder, ConsumerInfo, Log};

/// What a run has printed, and left in its working directory.
#[derive(Debug)]
pub struct Outcome {
    pub code: Option<i32>,
    pub printed: String,
    /// Its standard error.
    pub said: String,
    /// A line for each file, and for each fact about a log.
    pub files: String,
    /// The number of its calls, and the one that has failed.
    pub calls: u64,
    pub failed: String,
}

impl Outcome {
    /// What is wrong with a run in which a call has failed, given the undisturbed one.
    pub fn fault(&self, sound: &Outcome) -> Option<String> {
        let is_warning = |line: &str| line.contains("os error 5") || line.starts_with("warning:");
        let mut said = self.said.lines().filter(|it| !is_retry(it) && !sound.said.contains(it));
        let has_warned = said.any(is_warning);
        match self.code {
            Some(0) if has_warned => None,
            Some(0) => self.difference(sound),
            Some(1 | 2) if !self.said.is_empty() || !self.printed.is_empty() => None,
            code => Some(format!("it ended with {code:?}: {}", self.said)),
        }
    }

    /// The lines that only one of the two outcomes has.
    pub fn difference(&self, sound: &Outcome) -> Option<String> {
        let [own, theirs] = [self, sound].map(Outcome::lines);
        let gained = own.difference(&theirs).map(|line| format!("\n    + {line}"));
        let lost = theirs.difference(&own).map(|line| format!("\n    - {line}"));
        gained.chain(lost).reduce(|all, line| all + &line)
    }

    fn lines(&self) -> BTreeSet<String> {
        let texts = [&self.printed, &self.said, &self.files];
        let lines = texts.into_iter().flat_map(|text| text.lines());
        let lines = lines.filter(|line| !is_retry(line) && !is_about_speed(line));
        let lines = lines.map(without_times);
        lines.chain([format!("exit code {:?}", self.code)]).collect()
    }
}

/// Whether a message only reports another attempt, which excuses no other result.
fn is_retry(line: &str) -> bool {
    ["retrying:", "works again", "the next try is in"].iter().any(|text| line.contains(text))
}

/// Whether a line depends on the schedule or on probes: it says how records were written, or how
/// far an archiver had come when its start was reported.
fn is_about_speed(line: &str) -> bool {
    ["backend:", "commits:", "pinning:", "took:", "ringwal-archive: archiving to"]
        .iter()
        .any(|label| line.starts_with(label))
}

/// Masks every word with a digit, except for the names of segments and entries, and for short
/// integers that measure neither a time nor a size.
fn without_times(line: &str) -> String {
    const UNITS: [&str; 10] =
        ["second", "seconds", "s", "ms", "us", "µs", "records/s", "B", "KiB", "MiB"];
    let is_separator = |c: char| c.is_whitespace() || ",\"'()[]{}".contains(c);
    let words = line.split(is_separator).map(|word| word.trim_matches([':', ';', '.']));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let mut kept = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let is_measure = words.get(at + 1).is_some_and(|next| UNITS.contains(next));
        if is_measure || UNITS.contains(word) {
            continue;
        }
        kept.extend(word.split('/').map(|part| {
            let is_fixed = part.len() < 6 && part.parse::<u32>().is_ok()
                || part.contains("0000000000")
                || !part.contains(|c: char| c.is_ascii_digit());
            if is_fixed { part } else { "#" }
        }));
    }
    kept.join(" ")
}

pub(super) fn describe(root: &Path) -> String {
    let mut text = String::new();
    for path in crate::tree(root) {
        let name = path.strip_prefix(root).unwrap().display().to_string();
        // The number of spares depends on the schedule of a background thread. A local archive
        // ignores the file `NAME#1` of an upload that had to be repeated.
        if name.contains("spare-") || name.contains('#') {
            continue;
        }
        text += &format!("{name} has mode {:o}\n", path.metadata().unwrap().mode() & 0o7777);
        let Ok(shards) = ShardSet::of(&path) else { continue };
        for &shard in shards.logs().iter() {
            for fact in facts(Log::builder(&path).shard(shard)) {
                text += &format!("{name}, shard {shard}: {fact}\n");
            }
        }
    }
    text
}

fn facts(log: Builder) -> Vec<String> {
    let consumers = log.clone().consumers();
    let mut facts = Vec::new();
    if let Ok(state) = consumers.state() {
        let checkpoint = state.checkpoint.map(|it| it.seq);
        facts.push(format!("{:?} from {}, checkpoint {checkpoint:?}", state.kind, state.first_seq));
    }
    if let Ok(lineage) = consumers.lineage() {
        facts.push(format!("is marked: {}", lineage.has_mark()));
    }
    for (at, epoch) in consumers.history().unwrap_or_default().epochs().iter().enumerate() {
        facts.push(format!("epoch {at}: {:?} after {}", epoch.reason, epoch.after));
    }
    let own = consumers.list().unwrap_or_default();
    facts.extend(own.iter().map(|it| format!("consumer {}", position(it))));
    let of_leader = consumers.list_of_leader().unwrap_or_default();
    facts.extend(of_leader.iter().map(|it| format!("leader's consumer {}", position(it))));
    for record in log.read_only().into_iter().flatten().map_while(Result::ok) {
        let data = record.data();
        let start = data[..data.len().min(16)].escape_ascii();
        facts.push(format!("record {}, {} bytes: {start}", record.seq(), data.len()));
    }
    facts
}

fn position(info: &ConsumerInfo) -> String {
    let seq = info.committed.map(|it| it.seq().get());
    let has_limit = info.lag_bytes_max.is_some();
    format!("{} at {seq:?}, limited: {has_limit}, fails: {}", info.name, info.error.is_some())
}
