//! `ringwal promote`: makes a replica an ordinary log.

use std::path::PathBuf;
use std::process::ExitCode;

use ringwal::replication::ShardId;
use ringwal::{ConsumerInfo, Error, Log, Seq};
use serde_json::json;

use crate::options::log_dir::{log_dir, require_log};
use crate::output::advice::shard_option;
use crate::output::exit::Failure;
use crate::output::json::exact;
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
    let opened = Log::builder(&dir).shard(shard).fast_open(args.fast_open).replica();
    if let Err(Error::Locked { .. }) = opened {
        say_also(
            "ringwal: if `ringwal follow` is running on this replica, stop it with SIGTERM or \
             through its supervisor, and promote again",
        );
    }
    let replica = opened?;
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
