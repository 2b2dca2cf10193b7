//! The names of a log's files: builds and parses them.
//!
//! ```text
//!              the single shard                shard 7
//! segment      wal-00000000000000000042.seg    s00007-wal-00000000000000000042.seg
//! spare        spare-00000000000000000003.tmp  s00007-spare-00000000000000000003.tmp
//! state, lock  state, lock                     s00007-state, s00007-lock
//! older cuts   state.cuts                      s00007-state.cuts
//! watermark    state.durable                   s00007-state.durable
//! history      history                         s00007-history
//! lost         lost-{first}-{last}-{count}.bin s00007-lost-{first}-{last}-{count}.bin
//! torn tail    torn-{time}-{segment}.bin       s00007-torn-{time}-{segment}.bin
//! damaged      damaged-{segment}-{count}.bin   s00007-damaged-{segment}-{count}.bin
//! consumer     consumer-{name}.cursor          s00007-consumer-{name}.cursor
//! replica      replica, replica.incomplete     s00007-replica, s00007-replica.incomplete
//! promoted     replica.promoted                s00007-replica.promoted
//! no limits    consumers.unlimited             s00007-consumers.unlimited
//! ```
//!
//! 1. No name of one shard parses as a name of another.
//! 2. Numbers have 20 digits, so names sort like numbers.
//! 3. The name of a spare never parses as that of a segment: only a rename turns one into the
//!    other.

use std::ffi::OsStr;
use std::ops::Range;

use crate::format::is_consumer_name;
use crate::io::{UNSHARE_SUFFIX, copy_name};
use crate::shard::ShardId;

/// The subdirectory in which an event log keeps its files.
pub(crate) const EVENTS_DIR: &str = "wal";

/// The empty file that exists while a router has yet to create some of its shards.
pub(crate) const SHARDS_INCOMPLETE: &str = "shards.incomplete";

/// How the name of the subdirectory begins in which a replacement for a log is made.
pub(crate) const REPLACEMENT: &str = "replacement";

/// Whether `name` is that of a subdirectory in which a replacement is made.
pub(crate) fn is_replacement(name: &str) -> bool {
    name.strip_prefix(REPLACEMENT).is_some_and(|it| it.starts_with('.') && it.ends_with(".partial"))
}

/// The name of a subdirectory with the files of a log that was replaced at this Unix time.
pub(crate) fn aside_name(seconds: u64) -> String {
    format!("replaced-{seconds}")
}

/// Whether `name` is an [`aside_name`].
pub(crate) fn is_aside(name: &str) -> bool {
    let seconds = name.strip_prefix("replaced-").and_then(|seconds| seconds.parse().ok());
    seconds.is_some_and(|seconds| aside_name(seconds) == name)
}

/// Whether the file is part of a log, and so leaves when that is replaced. Locks stay, because they
/// are held meanwhile, and spares because they have no records.
pub(crate) fn is_replaced_with_log(name: &str) -> bool {
    let shard = ShardId::of_file(name);
    let name = name.trim_suffix(UNSHARE_SUFFIX);
    let stays = [lock_name, replaced_history_name].iter().any(|own| own(shard) == name)
        || ConsumerFile::Lock.parse(shard, name).is_some();
    parse_segment(shard, name).is_some() || is_auxiliary(shard, name) && !stays
}

/// The name of the segment that begins with record `first_seq`.
pub(crate) fn segment_filename(shard: ShardId, first_seq: u64) -> String {
    format!("{}wal-{first_seq:020}.seg", prefix(shard))
}

/// The first sequence number in a segment's name; `None` if `name` is not a segment of this shard.
pub(crate) fn parse_segment(shard: ShardId, name: &str) -> Option<u64> {
    let number = own_part(shard, name)?.strip_prefix("wal-")?.strip_suffix(".seg")?;
    parse_number(number).filter(|&first_seq| first_seq > 0)
}

/// The segments of a shard among the names in a directory, ascending.
pub(crate) fn segments_among(
    shard: ShardId,
    names: impl IntoIterator<Item = String>,
) -> Vec<(u64, String)> {
    let numbered = |name: String| parse_segment(shard, &name).map(|first_seq| (first_seq, name));
    let mut segments: Vec<_> = names.into_iter().filter_map(numbered).collect();
    segments.sort_unstable();
    segments
}

/// The number of these ascending segments that lie entirely before `first_seq`. Their files outlive
/// a truncation briefly, or until the next open after a crash.
pub(crate) fn count_truncated(segments: &[(u64, String)], first_seq: u64) -> usize {
    segments.windows(2).take_while(|pair| pair[1].0 <= first_seq).count()
}

/// Whether the names in a directory include the `state` file, its copy or a segment of this shard.
pub(crate) fn has_log(shard: ShardId, names: &[String]) -> bool {
    let state = state_name(shard);
    let copy = copy_name(&state);
    names.iter().any(|name| *name == state || *name == copy || parse_segment(shard, name).is_some())
}

/// The name of a shard's `state` file.
pub(crate) fn state_name(shard: ShardId) -> String {
    format!("{}state", prefix(shard))
}

/// The temporary name of a new `state` or `state.cuts`.
pub(crate) fn state_temp_name(shard: ShardId) -> String {
    format!("{}state.tmp", prefix(shard))
}

/// The name of the file with the cuts for which `state` has no space.
pub(crate) fn cuts_name(shard: ShardId) -> String {
    format!("{}state.cuts", prefix(shard))
}

/// The name of the file in which a writer shows its durable watermark to other processes.
pub(crate) fn shown_name(shard: ShardId) -> String {
    format!("{}state.durable", prefix(shard))
}

/// The name of a shard's `history` file.
pub(crate) fn history_name(shard: ShardId) -> String {
    format!("{}history", prefix(shard))
}

/// Where a file is moved that has the name of the history and is not one.
pub(crate) fn replaced_history_name(shard: ShardId) -> String {
    format!("{}history.replaced", prefix(shard))
}

/// The name of a shard's lock file.
pub(crate) fn lock_name(shard: ShardId) -> String {
    format!("{}lock", prefix(shard))
}

/// What a log is, by the markers in its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Log,
    Replica,
    IncompleteReplica,
}

impl Role {
    /// The role of a shard in whose directory `has` finds a file.
    pub(crate) fn of(shard: ShardId, has: impl Fn(&String) -> bool) -> Role {
        if has(&incomplete_name(shard)) {
            Role::IncompleteReplica
        } else if has(&replica_name(shard)) {
            Role::Replica
        } else {
            Role::Log
        }
    }
}

/// The name of the file that marks a replica.
pub(crate) fn replica_name(shard: ShardId) -> String {
    format!("{}replica", prefix(shard))
}

/// The name of the file that marks an incomplete replica.
pub(crate) fn incomplete_name(shard: ShardId) -> String {
    format!("{}replica.incomplete", prefix(shard))
}

/// The name under which a promoted log keeps its marker, with its name as a follower.
pub(crate) fn promoted_name(shard: ShardId) -> String {
    format!("{}replica.promoted", prefix(shard))
}

/// The name of the file that suspends the limits of all consumers.
pub(crate) fn unlimited_name(shard: ShardId) -> String {
    format!("{}consumers.unlimited", prefix(shard))
}

/// The name of a shard's spare number `number`.
pub(crate) fn spare_name(shard: ShardId, number: u64) -> String {
    format!("{}spare-{number:020}.tmp", prefix(shard))
}

/// Whether `name` is the name of a spare of this shard.
pub(crate) fn is_spare(shard: ShardId, name: &str) -> bool {
    parse_spare(shard, name).is_some()
}

fn parse_spare(shard: ShardId, name: &str) -> Option<u64> {
    parse_number(own_part(shard, name)?.strip_prefix("spare-")?.strip_suffix(".tmp")?)
}

/// The spare numbers of emergency segments.
const EMERGENCY: Range<u64> = 4_000_000_000_000_000_000..4_000_000_000_000_000_100;

/// The names of the first `count` emergency segments of a shard.
pub(crate) fn emergency_names(shard: ShardId, count: usize) -> Vec<String> {
    EMERGENCY.take(count).map(|number| spare_name(shard, number)).collect()
}

/// Whether `name` is a spare of this shard that stays when the log is closed.
pub(crate) fn is_emergency(shard: ShardId, name: &str) -> bool {
    parse_spare(shard, name).is_some_and(|number| EMERGENCY.contains(&number))
}

/// The name of a file that holds records removed by tolerated damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LostName {
    /// The first and last lost record.
    pub(crate) first_seq: u64,
    pub(crate) last_seq: u64,
    /// Distinguishes losses of the same records.
    pub(crate) count: u32,
    /// Whether a user has acknowledged the loss.
    pub(crate) seen: bool,
}

impl LostName {
    pub(crate) fn name(&self, shard: ShardId) -> String {
        let LostName { first_seq, last_seq, count, seen } = self;
        let ending = if *seen { "seen" } else { "bin" };
        format!("{}lost-{first_seq:020}-{last_seq:020}-{count:03}.{ending}", prefix(shard))
    }

    /// Parses a name; `None` if it is not a loss file of this shard.
    pub(crate) fn parse(shard: ShardId, name: &str) -> Option<LostName> {
        let (numbers, ending) = own_part(shard, name)?.strip_prefix("lost-")?.split_once('.')?;
        let mut numbers = numbers.split('-');
        let lost = LostName {
            first_seq: parse_number(numbers.next()?)?,
            last_seq: parse_number(numbers.next()?)?,
            count: numbers.next()?.parse().ok()?,
            seen: ending == "seen",
        };
        // Accept only the canonical spelling of the numbers.
        (lost.name(shard) == name).then_some(lost)
    }
}

/// The name of a file with the batches that recovery has cut off the end of a segment.
pub(crate) fn torn_name(shard: ShardId, time_nanos: u64, segment: u64) -> String {
    format!("{}torn-{time_nanos:020}-{segment:020}.bin", prefix(shard))
}

/// Whether `name` is a [`torn_name`] of this shard.
pub(crate) fn is_torn(shard: ShardId, name: &str) -> bool {
    parse_torn(shard, name).is_some()
}

fn parse_torn(shard: ShardId, name: &str) -> Option<(u64, u64)> {
    let numbers = own_part(shard, name)?.strip_prefix("torn-")?.strip_suffix(".bin")?;
    let (time_nanos, segment) = numbers.split_once('-')?;
    Some((parse_number(time_nanos)?, parse_number(segment)?))
}

/// The name under which a repair keeps the old file of a segment.
pub(crate) fn damaged_name(shard: ShardId, segment: u64, count: u32) -> String {
    format!("{}damaged-{segment:020}-{count:03}.bin", prefix(shard))
}

fn parse_damaged(shard: ShardId, name: &str) -> Option<(u64, u32)> {
    let numbers = own_part(shard, name)?.strip_prefix("damaged-")?.strip_suffix(".bin")?;
    let (segment, count) = numbers.split_once('-')?;
    Some((parse_number(segment)?, count.parse().ok()?))
}

/// Whether `name` is a file or a subdirectory in which a recovery, a repair or a replacement has
/// left records of this shard outside the log.
pub(crate) fn is_evidence(shard: ShardId, name: &str) -> bool {
    is_torn(shard, name)
        || LostName::parse(shard, name).is_some()
        || parse_damaged(shard, name).is_some()
        || is_aside(name)
        || is_replacement(name)
}

/// The temporary name of a new lost file or torn tail.
pub(crate) fn lost_temp_name(shard: ShardId) -> String {
    format!("{}lost.tmp", prefix(shard))
}

fn leader_temp_name(shard: ShardId) -> String {
    format!("{}leader.tmp", prefix(shard))
}

/// The files of a named consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConsumerFile {
    Cursor,
    Lock,
    /// A new cursor file.
    Temp,
    /// In a replica, the cursor of a consumer of its leader.
    Leader,
    /// An empty file which records that the consumer has a cursor file.
    Created,
    /// The last acknowledgement of a follower, which its cursor may not have yet.
    Ack,
}

impl ConsumerFile {
    fn ending(self) -> &'static str {
        match self {
            ConsumerFile::Cursor => ".cursor",
            ConsumerFile::Lock => ".lock",
            ConsumerFile::Temp => ".tmp",
            ConsumerFile::Leader => ".leader",
            ConsumerFile::Created => ".created",
            ConsumerFile::Ack => ".ack",
        }
    }

    pub(crate) fn name(self, shard: ShardId, consumer: &str) -> String {
        format!("{}consumer-{consumer}{}", prefix(shard), self.ending())
    }

    /// The name under which a cursor file of this kind is created.
    pub(crate) fn temp_name(self, shard: ShardId, consumer: &str) -> String {
        match self {
            // One process writes them, one at a time.
            ConsumerFile::Leader => leader_temp_name(shard),
            _ => ConsumerFile::Temp.name(shard, consumer),
        }
    }

    /// The consumer that owns the file `name`; `None` if it is no such file of this shard.
    pub(crate) fn parse(self, shard: ShardId, name: &str) -> Option<&str> {
        let consumer = own_part(shard, name.strip_suffix(self.ending())?)?;
        consumer.strip_prefix("consumer-").filter(|consumer| is_consumer_name(consumer))
    }
}

/// Whether `name` is a file of this shard other than a segment or a spare.
pub(crate) fn is_auxiliary(shard: ShardId, name: &str) -> bool {
    use ConsumerFile::{Ack, Created, Cursor, Leader, Lock, Temp};
    let of_consumers = [Cursor, Lock, Temp, Leader, Created, Ack];
    let fixed = [
        state_name,
        state_temp_name,
        cuts_name,
        shown_name,
        history_name,
        replaced_history_name,
        lock_name,
        lost_temp_name,
        leader_temp_name,
        replica_name,
        incomplete_name,
        promoted_name,
        unlimited_name,
    ];
    fixed.iter().any(|own| own(shard) == name)
        || LostName::parse(shard, name).is_some()
        || is_torn(shard, name)
        || parse_damaged(shard, name).is_some()
        || of_consumers.iter().any(|file| file.parse(shard, name).is_some())
}

/// Whether `name` is an unfinished copy that the shard's writer made of a file with another hard
/// link. Those of consumers do not count, because another process may be writing them.
pub(crate) fn is_unfinished_copy(shard: ShardId, name: &str) -> bool {
    let Some(original) = name.strip_suffix(UNSHARE_SUFFIX) else { return false };
    let is_of_consumer = own_part(shard, original).is_some_and(|it| it.starts_with("consumer-"));
    parse_segment(shard, original).is_some()
        || is_spare(shard, original)
        || is_auxiliary(shard, original) && !is_of_consumer
}

/// Whether a file system or a tool puts an entry with this name in a directory that is otherwise
/// empty. Not every hidden file is harmless: `.state.icloud` stands for a real `state`.
pub fn is_harmless(name: impl AsRef<OsStr>) -> bool {
    const NAMES: [&str; 6] =
        ["lost+found", ".DS_Store", ".gitignore", ".gitkeep", ".snapshot", ".stfolder"];
    NAMES.iter().any(|harmless| name.as_ref() == *harmless)
}

/// Whether a log of any shard may have created a file with this name, or it is harmless.
pub(crate) fn is_expected(name: &str) -> bool {
    let shard = ShardId::of_file(name);
    // NFS and FUSE keep a deleted file under such a name while it is open.
    let is_deleted = [".nfs", ".fuse_hidden"].iter().any(|start| name.starts_with(start));
    is_harmless(name)
        || is_deleted
        || name == SHARDS_INCOMPLETE
        || is_aside(name)
        || is_replacement(name)
        || name.strip_suffix(UNSHARE_SUFFIX).is_some_and(is_expected)
        || is_auxiliary(shard, name)
        || is_spare(shard, name)
        || parse_segment(shard, name).is_some()
}

fn prefix(shard: ShardId) -> String {
    match shard {
        ShardId::SINGLE => String::new(),
        ShardId(number) => format!("s{number:05}-"),
    }
}

fn own_part(shard: ShardId, name: &str) -> Option<&str> {
    name.strip_prefix(prefix(shard).as_str())
}

fn parse_number(digits: &str) -> Option<u64> {
    let is_number = digits.len() == NUMBER_DIGITS && digits.bytes().all(|b| b.is_ascii_digit());
    is_number.then(|| digits.parse().ok())?
}

const NUMBER_DIGITS: usize = 20;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_of_the_single_shard_have_no_prefix() {
        let single = ShardId::SINGLE;
        assert_eq!(segment_filename(single, 42), "wal-00000000000000000042.seg");
        assert_eq!(spare_name(single, 3), "spare-00000000000000000003.tmp");
        assert_eq!(state_name(single), "state");
        assert_eq!(lock_name(single), "lock");
        assert_eq!(state_name(ShardId(7)), "s00007-state");
    }

    #[test]
    fn a_name_that_only_looks_like_a_segment_is_not_one() {
        for name in [
            "wal-1.seg",
            "wal-00000000000000000000.seg",
            "wal-0000000000000000004x.seg",
            "wal-+0000000000000000042.seg",
            "wal-99999999999999999999.seg",
            "wal-00000000000000000042.seg.bak",
            "xwal-00000000000000000042.seg",
            "s00000-wal-00000000000000000042.seg",
            "spare-00000000000000000042.tmp",
        ] {
            assert_eq!(parse_segment(ShardId::SINGLE, name), None, "{name}");
        }
    }

    #[test]
    fn segments_are_listed_in_the_order_of_their_numbers() {
        let names = [10, 9, u64::MAX, 1].map(|n| segment_filename(ShardId(1), n));
        let other = segment_filename(ShardId::SINGLE, 5);
        let listed = segments_among(ShardId(1), names.into_iter().chain([other]));
        let numbers: Vec<_> = listed.iter().map(|(first_seq, _)| *first_seq).collect();
        assert_eq!(numbers, [1, 9, 10, u64::MAX]);
    }

    #[test]
    fn only_the_names_that_a_log_uses_are_expected() {
        for name in ["state", "s00007-state.tmp", "lock", "lost+found", "s00002-lock", ".nfs0a"] {
            assert!(is_expected(name), "{name}");
        }
        assert!(is_expected(&spare_name(ShardId(9), 1)));
        let lost = LostName { first_seq: 1, last_seq: 2, count: 3, seen: false };
        for lost in [lost, LostName { seen: true, ..lost }] {
            let name = lost.name(ShardId(9));
            assert!(is_expected(&name) && parse_segment(ShardId(9), &name).is_none());
            assert_eq!(LostName::parse(ShardId(9), &name), Some(lost));
            assert_eq!(LostName::parse(ShardId::SINGLE, &name), None);
        }
        for name in ["statement", "s7-state", "src", "s-x", "Cargo.toml", "s00000-state"] {
            assert!(!is_expected(name), "{name}");
        }
    }

    proptest! {
        #[test]
        fn a_name_is_that_of_its_shard_and_number_alone(
            shard in any::<u16>(), other in any::<u16>(), first_seq in 1..=u64::MAX,
        ) {
            let name = segment_filename(ShardId(shard), first_seq);
            prop_assert_eq!(parse_segment(ShardId(shard), &name), Some(first_seq));
            prop_assert!(other == shard || parse_segment(ShardId(other), &name).is_none());
            let spare = spare_name(ShardId(shard), first_seq);
            prop_assert!(is_spare(ShardId(shard), &spare) && !is_spare(ShardId(shard), &name));
            prop_assert_eq!(parse_segment(ShardId(shard), &spare), None);
        }
    }
}
