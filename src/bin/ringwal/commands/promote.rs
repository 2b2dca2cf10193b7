//! `ringwal promote`: makes a replica an ordinary log.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ringwal::cli_support::Disk;
use ringwal::replication::{Replica, ShardId};
use ringwal::{ConsumerInfo, Error, Log, Seq};
use serde_json::json;

use crate::options::log_dir::{log_dir, require_log, writer_of};
use crate::output::advice::{log_arguments, shard_option};
use crate::output::damage::warn_if_cached;
use crate::output::exit::Failure;
use crate::output::json::exact;
use crate::output::reading::verified;
use crate::output::stdio::{print, say, say_also};
use crate::util::text::count;

/// `ringwal promote`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringwal promote /srv/standby
  # Without verifying the whole replica.
  ringwal promote /srv/standby --fast-open
  # If the leader is lost, and its service confirmed every write.
  ringwal promote /srv/standby --max-loss any

Stop the leader and `ringwal follow` first. Nothing prevents the old leader and the promoted \
replica from both accepting appends. Followers and archives that have seen the new leader \
refuse the old one, and `ringwal demote` makes that a replica.

The whole replica is first verified from the disk, without evicting it from the page cache. Damage \
is refused with exit code 1, and the message says how to repair or salvage the replica.

A replica that is known to lack records of its leader is refused with exit code 1, unless \
--max-loss allows it. The JSON field missing_records counts them. A replica knows only what the \
leader had at their last contact.

The leader's consumers continue at the positions that `follow` last received. If the replica \
has a consumer of the same name, standard error says which of the two cursors is used. If that \
consumer is running and would skip records, the command fails; stop the consumer, and repeat it.

JSON fields: last_seq, consumers, missing_records (those that the leader is known to have had
beyond last_seq; 0 if none is known).")]
pub(crate) struct PromoteArgs {
    /// The replica's directory.
    dir: PathBuf,
    /// Read only the last segment of the replica when opening it. Damage in the others is found
    /// when they are read, or by `ringwal verify`.
    #[arg(long)]
    fast_open: bool,
    /// Promote a replica that is known to lack up to N records of its leader. The count can include
    /// records that were never confirmed.
    #[arg(long, value_name = "N|any", default_value = "0", value_parser = parse_loss)]
    max_loss: u64,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    shard: u16,
}

pub(crate) fn run(args: &PromoteArgs) -> Result<ExitCode, Failure> {
    let (dir, shard) = (log_dir(&args.dir), ShardId::new(args.shard));
    require_log(&dir, shard)?;
    let replica = open(args, &dir, shard).inspect_err(|error| advise(error, &args.dir))?;
    let consumers = replica.consumers();
    // These only serve the report, so they must not stop a failover.
    let own = consumers.list().or_else(|_| consumers.list()).unwrap_or_default();
    let of_leader = consumers.list_of_leader().or_else(|_| consumers.list_of_leader());
    let of_leader = of_leader.unwrap_or_default();
    let missing = replica.missing_records();
    let last = replica.promote(args.max_loss)?;
    if missing > 0 {
        say(format_args!(
            "ringwal: the log lacks {} of its leader ({} to {}); new records will have those \
             numbers",
            count(missing, "record"),
            last.next(),
            last.get() + missing
        ))?;
    }
    let listed = consumers.list()?;
    for info in &listed {
        let [own, of_leader] =
            [&own, &of_leader].map(|all| all.iter().find(|it| it.name == info.name));
        if let Some((own, of_leader)) = own.zip(of_leader) {
            report_conflict(info, own, of_leader)?;
        }
        match (&info.error, info.committed) {
            (Some(error), _) => {
                let error = Failure::from(error.clone());
                say(format_args!(
                    "ringwal: {error}; a sink that stores a bookmark, a follower or an archiver \
                     needs no reset, so just start it"
                ))?;
            }
            (None, position) => {
                let next = position.map_or(Seq::FIRST, |it| it.seq().next());
                say(format_args!("ringwal: consumer {} continues at record {next}", info.name))?;
            }
        }
    }
    // A replica may have received no cursors. That looks the same as a leader without consumers.
    let which = match (listed.is_empty(), of_leader.is_empty()) {
        (true, _) => "the replica has no cursors; if its leader had consumers, each",
        (false, true) => {
            "the replica has no cursors of its leader; if that had other consumers, each"
        }
        (false, false) => "any other consumer",
    };
    say(format_args!("ringwal: {which} starts anew at the first record"))?;
    let names: Vec<_> = listed.iter().map(|info| &info.name).collect();
    if args.json {
        let value =
            json!({ "last_seq": last.get(), "consumers": names, "missing_records": missing });
        print(format!("{}\n", exact(value)))?;
    } else {
        print(format!("promoted {}; its next record is {}\n", args.dir.display(), last.next()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Opens the replica, after a verification unless the user has declined that.
fn open(args: &PromoteArgs, dir: &Path, shard: ShardId) -> ringwal::Result<Replica> {
    let log = || Log::builder(dir).shard(shard).fast_open(true);
    if !args.fast_open {
        // An open refuses these at once, so a failover need not wait for the whole read.
        if writer_of(dir, shard).is_some() || !log().consumers().is_replica()? {
            log().replica()?;
        }
        // An open would take the sealed segments from the page cache, and the new leader could then
        // fail to open after a reboot. It also evicts the last segment, so it must come second: the
        // cache may have the only good copy of a record.
        let disk = Disk::keeping_cache(dir);
        if let Some(damage) = verified(&disk, dir, shard)?.corruption {
            return Err(Error::Corrupt(damage));
        }
        warn_if_cached(disk.has_read_cache());
    }
    log().replica()
}

/// Prints the next step, if the replica in `dir` is in use or damaged.
fn advise(error: &Error, dir: &Path) {
    if let Error::Locked { .. } = error {
        say_also(
            "ringwal: if `ringwal follow` is running on this replica, stop it with SIGTERM or \
             through its supervisor, and promote again",
        );
    } else if matches!(error, Error::Corrupt(_)) || error.is_unreadable() {
        let dir = log_arguments(dir);
        say_also(format_args!(
            "ringwal: the replica is damaged or unreadable, and was not promoted\n\
             first:   copy it before a reboot, as the page cache may have what the disk has \
             lost:\n         ringwal salvage {dir} --to NEWDIR\n\
             next:    repair it from the old leader, a backup, or that copy if it has lost no \
             record, and promote again:\n         ringwal repair {dir} --from COPY\n\
             or else: make the salvaged log the leader, without the lost records:\n         \
             ringwal restore NEWDIR {dir}"
        ));
    }
}

fn parse_loss(text: &str) -> Result<u64, &'static str> {
    match text {
        "any" => Ok(u64::MAX),
        number => number.parse().or(Err("it is neither a number of records nor any")),
    }
}

/// Says which of a consumer's two cursors has become `used`, if they differed.
fn report_conflict(
    used: &ConsumerInfo,
    own: &ConsumerInfo,
    of_leader: &ConsumerInfo,
) -> Result<(), Failure> {
    if own.committed == of_leader.committed {
        return Ok(());
    }
    let place = |info: &ConsumerInfo| match info.committed {
        Some(position) => format!("at record {}", position.seq().next()),
        None => "unreadable".to_owned(),
    };
    // A running consumer moves on, so only the leader's position can be recognized.
    let which = if used.committed == of_leader.committed { "leader's" } else { "replica's" };
    say(format_args!(
        "ringwal: consumer {name} had two cursors: the leader's was {}, and the replica's {}; the \
         {which} is used (to move it: ringwal consumers DIR{shard} --reset {name} --from SEQ)",
        place(of_leader),
        place(own),
        name = used.name,
        shard = shard_option(),
    ))
}
