//! `ringwal consumers`: lists, creates, resets and removes the named consumers of a log.

mod show;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use ringwal::cli_support::left_out::require_one_shard;
use ringwal::cli_support::parse::parse_time;
use ringwal::cli_support::time;
use ringwal::replication::ShardId;
use ringwal::{ConsumerError, ConsumerInfo, ConsumerOptions, Consumers, Error, Log, TailFrom};
use serde_json::json;

use self::show::Entry;
use crate::options::consumer_limits::{Limit, parse_idle, parse_lag};
use crate::options::log_dir::{log_dir, require_log};
use crate::options::range::parse_start;
use crate::output::advice::shard_option;
use crate::output::exit::{Failure, exit_code};
use crate::output::health::Health;
use crate::output::shards::{json_line, judge_shards};
use crate::output::stdio::{print, say, say_also};
use crate::output::times::start_at_time;
use crate::output::view::View;

/// `ringwal consumers`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("places").args(["set", "reset"]))]
#[command(group = clap::ArgGroup::new("start").args(["from", "since"]))]
#[command(after_help = "\
Examples:
  # List each consumer with its owner and its lag.
  ringwal consumers /srv/log
  # Create a consumer.
  ringwal consumers /srv/log --set billing
  # Let a consumer lose records once it is 8 GiB behind.
  ringwal consumers /srv/log --set mailer --lag-bytes-max 8GiB
  # Move a consumer to the first record.
  ringwal consumers /srv/log --reset billing --from first
  # Let it process the last two hours again.
  ringwal consumers /srv/log --reset billing --since 2h
  # Remove it.
  ringwal consumers /srv/log --remove billing

The log may be in use, but a consumer that is to be changed may not. After a change, the command \
prints that consumer. Without one, the exit code is 1 if any consumer cannot resume, or its next \
batch is damaged.

A replica also lists its leader's consumers, which do not affect the exit code.

JSON fields: consumers (name, status, error, committed_seq, committed_nanos, lag_records,
lag_bytes, lag_bytes_max, idle_seconds_max, limit_used), leader_consumers (the same, for the
consumers that a replica has from its leader). In a directory with several shards, each object
also has shard. \"Monitoring\" in the manual has further fields.

The status is ok, near_limit, over_limit, lost, diverged, refused, damaged, unreadable, or
corrupt if the next batch is damaged. A consumer of the leader is ahead if the replica has yet to
receive its records. A limit is null if there is none.")]
pub(crate) struct ConsumersArgs {
    /// The log's directory, or the base directory of an event log.
    dir: PathBuf,
    /// Create this consumer if it is missing, and store the given limits.
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
    /// Move this consumer, forwards or backwards. This repairs a lost, diverged or damaged one. If
    /// its sink stores a bookmark, that decides instead; see `ringwal help tail`.
    #[arg(long, value_name = "NAME", requires = "start")]
    reset: Option<String>,
    /// Remove this consumer, so that its records can be freed. On a replica, it may be one of
    /// the leader's.
    #[arg(long, value_name = "NAME", conflicts_with = "places")]
    remove: Option<String>,
    /// The next record of the consumer that is reset or created [default for --set: first, or on a
    /// replica the next record of the leader's consumer of that name]
    #[arg(long, value_name = "SEQ|first|checkpoint|end", value_parser = parse_start,
          requires = "places")]
    from: Option<TailFrom>,
    /// Move the consumer back to the first record written at or after this time: 2026-12-18,
    /// "2026-12-18 03:00", 2026-12-18T03:00:00+01:00, or an age such as 15m. A time without an
    /// offset is UTC.
    ///
    /// The consumer gets every record from that one on, even if some have earlier times. One that
    /// is further behind keeps its place, unless it cannot resume there. Standard error says so,
    /// and also if records of that time may have been freed, or if no record is that late.
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "reset",
          conflicts_with_all = ["set", "remove"])]
    since: Option<u64>,
    /// The most bytes of the log that are kept for the consumer [default for a new one: none]
    #[arg(long, value_name = "BYTES|none", value_parser = parse_lag, requires = "set",
          conflicts_with_all = ["reset", "remove"])]
    lag_bytes_max: Option<Limit<u64>>,
    /// How long a record is kept for a consumer that commits nothing [default for a new one: none]
    #[arg(long, value_name = "DURATION|none", value_parser = parse_idle, requires = "set",
          conflicts_with_all = ["reset", "remove"])]
    idle_max: Option<Limit<Duration>>,
    /// Print one JSON object for each shard.
    #[arg(long)]
    json: bool,
    /// The shard, if the directory holds several logs. A change needs it then [default: list every
    /// shard].
    #[arg(long, value_name = "N")]
    shard: Option<u16>,
}

impl ConsumersArgs {
    /// The consumer that is to be changed, if any.
    fn changed(&self) -> Option<&String> {
        self.set.as_ref().or(self.reset.as_ref()).or(self.remove.as_ref())
    }
}

pub(crate) fn run(args: &ConsumersArgs) -> Result<ExitCode, Failure> {
    if args.shard.is_none() && args.changed().is_some() {
        require_one_shard(&log_dir(&args.dir)).map_err(Failure::Request)?;
        return run_on(args, ShardId::SINGLE, None).map(exit_code);
    }
    judge_shards(&[&args.dir], args.shard, args.json, |shard, named| run_on(args, shard, named))
}

/// Changes or lists the consumers of one shard. Returns whether all that it has listed can resume.
fn run_on(args: &ConsumersArgs, shard: ShardId, named: Option<ShardId>) -> Result<bool, Failure> {
    let dir = log_dir(&args.dir);
    require_log(&dir, shard)?;
    let consumers = Log::builder(&dir).shard(shard).consumers();
    if let Some(name) = &args.set {
        if args.from.is_some() && consumers.list()?.iter().any(|info| info.name == *name) {
            say(format_args!("ringwal: {name} exists, so --from has no effect; use --reset"))?;
        }
        let start = match args.from {
            Some(from) => from,
            None => default_start(&consumers, name)?,
        };
        let options = ConsumerOptions::new();
        let options = args.lag_bytes_max.map_or(options, |it| options.lag_bytes_max(it.0));
        let options = args.idle_max.map_or(options, |it| options.idle_max(it.0));
        match consumers.set(name, options.start(start)) {
            // Nobody has asked for that record. The leader's consumer is ahead of the replica.
            Err(Error::Consumer(ConsumerError::NotDurable { .. })) if args.from.is_none() => {
                consumers.set(name, options.start(TailFrom::END))?;
            }
            set => set?,
        }
    } else if let (Some(name), Some(from)) = (&args.reset, args.from) {
        consumers.reset(name, from)?;
    } else if let (Some(name), Some(since)) = (&args.reset, args.since) {
        let mut view = View::open(&dir, shard, true)?;
        let rewind = |seq| Ok((seq, consumers.rewind(name, seq)?));
        let (found, next) = start_at_time(&mut view, since, rewind)?;
        if next < found {
            say_also(format_args!(
                "ringwal: {name} has yet to process records {next} to {}, which are from before \
                 that time, so it keeps its place (to skip them: ringwal consumers DIR{} --reset \
                 {name} --from {found})",
                found.prev(),
                shard_option(),
            ));
        } else if next > view.reader.end_seq() {
            say_also(format_args!(
                "ringwal: no record was written at or after {}, so {name} continues at the end of \
                 the log",
                time::show(since)
            ));
        }
    } else if let Some(name) = &args.remove {
        consumers.remove(name)?;
    }
    let changed = args.changed();
    let mut listed =
        if changed.is_some() { consumers.list()? } else { consumers.list_verified()? };
    listed.retain(|info| changed.is_none_or(|name| *name == info.name));
    let lists_leader = changed.is_none() && consumers.is_replica()?;
    let of_leader = if lists_leader { consumers.list_of_leader()? } else { Vec::new() };
    if listed.iter().any(|info| has_suspended_limit(args, info)) {
        say("ringwal: the limit is stored, but a log that refuses appends when full ignores it")?;
    }
    let health = Health::of(&dir, shard, lists_leader);
    let own = listed.iter().map(|info| Entry::new(info, &health, false));
    let of_leader = of_leader.iter().map(|info| Entry::new(info, &health, true));
    print(match &args.remove {
        _ if args.json => {
            let own: Vec<_> = own.map(|it| it.to_json()).collect();
            let of_leader: Vec<_> = of_leader.map(|it| it.to_json()).collect();
            let mut object = json!({ "consumers": own, "leader_consumers": of_leader });
            health.add_disk_to(&mut object);
            json_line(object, named)
        }
        Some(name) => format!("removed consumer {name}\n"),
        None => {
            let entries = Vec::from_iter(own.chain(of_leader).map(|it| it.to_string()));
            match changed {
                Some(_) => entries.concat(),
                None => show::page(entries, &health, &args.dir),
            }
        }
    })?;
    Ok(listed.iter().all(|info| info.error.is_none()))
}

/// Where `--set` creates a consumer. A tool that sets its limits on both machines must not make it
/// start again at the first record of the replica.
fn default_start(consumers: &Consumers, name: &str) -> ringwal::Result<TailFrom> {
    if consumers.is_replica()?
        && let Some(info) = consumers.list_of_leader()?.iter().find(|info| info.name == name)
        && let Some(position) = info.committed
    {
        match info.error {
            None => return Ok(position.seq().next().into()),
            // The leader's consumer is ahead of the replica.
            Some(Error::Diverged { .. }) => return Ok(TailFrom::END),
            Some(_) => {}
        }
    }
    Ok(TailFrom::First)
}

/// Whether the consumer has no limit, although one was just set.
fn has_suspended_limit(args: &ConsumersArgs, info: &ConsumerInfo) -> bool {
    let sets_lag = args.lag_bytes_max.is_some_and(|it| it.0.is_some_and(|max| max < u64::MAX));
    let sets_idle = args.idle_max.is_some_and(|it| it.0.is_some());
    sets_lag && info.lag_bytes_max.is_none() || sets_idle && info.idle_max.is_none()
}
