//! The options and the help of `ringwal tail`.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use ringwal::cli_support::argument_word;
use ringwal::cli_support::parse::parse_time;
use ringwal::{Bookmark, TailFrom};

use crate::commands::tail::bookmark::{Stored, parse_stored};
use crate::options::format::StyleArgs;
use crate::options::range::parse_start;
use crate::output::advice::log_arguments;

const EXAMPLES: &str = "\
Examples:
  # The last ten records.
  ringwal tail /var/lib/app/log
  # The last hundred, with their times.
  ringwal tail /var/lib/app/log -n 100 --timestamps
  # The last 15 minutes, and what follows.
  ringwal tail /var/lib/app/log --since 15m --follow
  # From record 4711 on.
  ringwal tail /var/lib/app/log --from 4711 --format jsonl | jq .text
  # What is new since the last such call.
  ringwal tail /var/lib/app/log --consumer audit --output audit.txt
  # The same for a program, which writes back each bookmark once it has processed the records.
  mkfifo pipe && my-sink < pipe | ringwal tail /var/lib/app/log --consumer billing --acks > pipe

Only durable records are printed; standard error names the others, which `ringwal dump` prints.
Without --follow, tail ends with the records that were written when it began. The exit code is 1 if
the next record is freed, or if a followed log is deleted, moved, replaced or rolled back.
Without --acks, --follow waits out a lack of threads or descriptors.

--consumer needs one of --output, --acks, --bookmark and --commit-on-read.

With --output, tail appends lines to a regular file outside the log's directory, and locks it. A
symbolic link is refused. A new file has no more readers than the log, or than the file that it
replaces. Tail commits records once it has synced them, if the path still names that file and no
other program has changed its length. Otherwise it prints them again, as it does after a kill or a
failure, so a record can be repeated. It gives up after 10 such changes of the length in a row.
It cuts off an unfinished last line that begins an uncommitted record, with up to 256 MiB of zeros
after it. For any other, the exit code is 1, and the file must be renamed.
In a backlog, it commits after each 16 MiB of records, so the disk needs space for their lines.

To rotate the file, rename it; tail needs no restart and no signal. Never use logrotate's
copytruncate, which destroys committed records. For a directory that tail's user, app, owns:

  /var/log/app/audit.txt {
      su app app
      daily
      rotate 30
      missingok
      nocreate
      compress
      delaycompress
  }

With --commit-on-read, tail commits what its reader takes, even if that program then fails, and on
a terminal or outside Linux all that it writes. It waits until all is read, the reader closes its
end, or a signal arrives. It syncs a file before each commit, and exits 1 if that is deleted. Like
--output, it stops at a record that contains a newline, unless you pass --format or --framing.

With --acks, a line {\"bookmark\":\"...\"} follows whenever no more records are ready, and between
batches after about each MiB. Once the program has processed the records before it, it writes the
bare string as a line to tail's standard input, a pipe or a socket, and flushes it. A later bookmark
covers the earlier ones. Without --follow, tail closes its output after the last bookmark, and waits
for that one. The exit code is 1 if the program goes away first or writes any other line.

With --bookmark, the program stores each bookmark in one transaction with the effects of the records
before it, and then writes it back. If a restore or a failover has lost some of those records, the
first lines are {\"undo_after\":SEQ} and a bookmark: the program undoes the records after SEQ in
that bookmark's transaction. With none, the first line is the bookmark of the start, which replaces
any that the program has. To rewind a program, add --bookmark none --from SEQ after its own
bookmark. If that is in this log, it first gets an undo_after.

SIGINT, SIGTERM or SIGHUP ends the output at the end of a record, unless its reader takes nothing
for 2 seconds or a second signal arrives over 50 ms later. With --acks or --bookmark, tail instead
finishes the batch, prints its bookmark, waits for the answer, and exits 0. That wait also ends if
the program goes away or neither reads nor answers for 30 seconds, or at a second signal.

A bookmark has at most 684 characters. A slow program adds --bookmark-every N; with 1, it can
also set aside a record that it cannot process, and continue.

A rewind is refused if a limit, damage or a salvage could keep the records from coming back, and
for a diverged program until that has run once without those options. The exit code is also 1 for
a lost or unmatched bookmark, and if an emptied program would miss freed records; the message
names the options to add.

Records have the JSON fields that `ringwal help dump` lists.";

/// `ringwal tail`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TailArgs {
    /// The log's directory, or the base directory of an event log.
    pub(super) dir: PathBuf,
    /// Start at this record, at the first one, after the last checkpoint, or after the last record.
    #[arg(long, value_name = "SEQ|first|checkpoint|end", value_parser = parse_start)]
    pub(super) from: Option<TailFrom>,
    /// Start at the last N records. Damage among them is reported and skipped.
    #[arg(long, short = 'n', value_name = "N", default_value_t = 10)]
    #[arg(conflicts_with_all = ["from", "consumer"])]
    pub(super) last: u64,
    /// Only records written at or after this time: 2026-12-18, "2026-12-18 03:00",
    /// 2026-12-18T03:00:00+01:00, or an age such as 15m. A time without an offset is UTC.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    #[arg(conflicts_with_all = ["from", "last", "consumer"])]
    pub(super) since: Option<u64>,
    /// Print the records that this consumer has not committed, and commit them. A missing consumer
    /// is created at the first record.
    #[arg(long, value_name = "NAME")]
    pub(super) consumer: Option<String>,
    /// Append the records to this file, and commit them once they are durable there.
    #[arg(long, value_name = "FILE", requires = "consumer")]
    #[arg(conflicts_with_all = ["acks", "bookmark", "commit_on_read", "last", "since"])]
    pub(super) output: Option<PathBuf>,
    /// Print JSON records and bookmarks, and commit only the bookmarks that a program writes back
    /// to standard input. It gets each record at least once.
    #[arg(long, requires = "consumer", conflicts_with_all = ["last", "since"])]
    acks: bool,
    /// Like --acks, but start right after the bookmark that the program has stored, so that it gets
    /// each record exactly once. With none, start at the first record, or at --from. If the option
    /// is repeated, the last one counts.
    #[arg(long, value_name = "BOOKMARK|none", value_parser = parse_stored)]
    #[arg(requires = "consumer", conflicts_with_all = ["last", "since"])]
    pub(super) bookmark: Vec<Stored>,
    /// Also print a bookmark after every N records, and stop at the next one after a signal. This
    /// can split an atomic batch.
    #[arg(long, value_name = "N")]
    pub(super) bookmark_every: Option<NonZeroU64>,
    /// Commit each record once it is read from any output. This can skip and repeat records.
    #[arg(long, requires = "consumer", conflicts_with_all = ["acks", "bookmark", "last", "since"])]
    pub(super) commit_on_read: bool,
    /// Keep running, and print each new record once it is durable.
    #[arg(long, short)]
    pub(crate) follow: bool,
    #[command(flatten)]
    pub(super) style: StyleArgs,
    /// The shard; required if the directory holds several.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) shard: u16,
}

impl TailArgs {
    /// Fails if the options contradict each other.
    pub(super) fn check(&self) -> Result<(), String> {
        let starts_anew = self.bookmark.last() == Some(&Stored::None);
        if self.consumer.is_some() && self.from.is_some() && !starts_anew {
            let told = "a consumer continues where it left off, so remove --from; to start \
                        elsewhere, move it with `ringwal consumers --reset`, or if its sink stores \
                        bookmarks, pass --bookmark none";
            return Err(told.to_owned());
        }
        if self.has_acks() && !self.style.may_be_json() {
            let told = "--acks and --bookmark print lines of JSON; remove --framing, and leave out \
                        --format or choose jsonl";
            return Err(told.to_owned());
        }
        if self.bookmark_every.is_some() && !self.has_acks() {
            return Err("--bookmark-every needs --acks or --bookmark".to_owned());
        }
        if let Some(name) = &self.consumer
            && self.output.is_none()
            && !self.has_acks()
            && !self.commit_on_read
        {
            return Err(self.missing_choice(name));
        }
        if self.output.is_some() && self.style.has_lengths() {
            let told = "--output needs lines, because with --framing len32 a torn record cannot be \
                        told from other bytes; pass --format jsonl instead";
            return Err(told.to_owned());
        }
        if self.output.as_deref() == Some(Path::new("-")) {
            let told = "--output needs a file, and - is not one; to feed a program, use --acks";
            return Err(told.to_owned());
        }
        self.style.check()
    }

    /// The message for a consumer without an option that says when a record is committed.
    fn missing_choice(&self, name: &str) -> String {
        format!(
            "--consumer needs to know when a record is safe to commit; to append to a file, run\n  \
             ringwal tail {} --consumer {}{}{} --output FILE\n\
             For a program, pass --acks if it writes each bookmark back, --bookmark if it also \
             stores them, or --commit-on-read, which can both skip and repeat records (see \
             `ringwal help tail`)",
            log_arguments(&self.dir),
            argument_word(name.as_ref()),
            if self.follow { " --follow" } else { "" },
            self.style.options_for_lines()
        )
    }

    /// Whether the sink says what is committed.
    pub(crate) fn has_acks(&self) -> bool {
        self.acks || !self.bookmark.is_empty()
    }

    /// The bookmark that the sink has passed, before any options of its operator.
    pub(super) fn own_bookmark(&self) -> Option<&Bookmark> {
        match self.bookmark.first()? {
            Stored::None => None,
            Stored::Bookmark(own) => Some(own),
        }
    }

    /// Whether `--last` says where the output starts.
    pub(super) fn starts_at_last(&self) -> bool {
        self.from.is_none() && self.since.is_none() && self.consumer.is_none()
    }
}
