//! `restore --follow`: keeps a standby up to date, or replaces one that cannot continue.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringwal::cli_support::anew::Anew;
use ringwal::cli_support::exists;
use ringwal::cli_support::pauses::Pauses;
use ringwal::cli_support::private::ModeBefore;
use ringwal::replication::LogIdentity;
use ringwal::{Builder, Kind, Log};
use ringwal_archive::{Archive, Error};
use serde_json::json;

use crate::cli::{Args, RestoreArgs};
use crate::exit::Failure;
use crate::output;
use crate::restore::{require_empty, this_command};
use crate::signals::Signals;
use crate::store;

/// How often a standby asks for new entries.
const POLL: Duration = Duration::from_secs(1);
/// The pauses after failures.
const PAUSES: Pauses = Pauses::new(POLL.saturating_mul(2), Duration::from_secs(10));
/// How often in a row a standby tries again after damage or a refusal. A reply that was damaged on
/// its way can look like either.
const RETRIES_MAX: u32 = 2;

/// Keeps a standby up to date. A signal is the normal end.
pub(crate) async fn follow(
    args: &Args,
    options: &RestoreArgs,
    signals: &mut Signals,
) -> Result<(), Failure> {
    output::print_in_background()?;
    let archive = store::open(&options.url, args)?;
    let identity = signals.cancel(archive.status()).await?.identity;
    let mut anew = None;
    if options.start_anew {
        let command = this_command(&options.dir);
        anew = Some(Anew::new(&options.dir, identity.shard, command, output::say_plain)?);
    }
    let is_events = identity.kind == Some(Kind::Events);
    let mut dir = if is_events { options.dir.join("wal") } else { options.dir.clone() };
    if is_events && !exists(&dir)? {
        require_empty(&options.dir)?;
        // A replica makes the directory that it is given private, and adds `wal` unless that is
        // its name.
        if !options.dir.ends_with("wal") {
            dir.pop();
        }
    }
    let mut standby = None;
    let mut shown = None;
    let mode = ModeBefore::of(&options.dir);
    let mut pauses = PAUSES;
    let mut retries = 0;
    let following = async {
        if let Some(anew) = anew.take_if(|it| it.is_damaged()) {
            start_anew(&archive, anew, identity).await?;
        }
        loop {
            // A replica accepts nothing after a failed write, so it is kept only after a success.
            let caught_up = async {
                let open = || builder(&dir, identity).replica();
                let mut it =
                    standby.take().map_or_else(|| open().map(|it| archive.standby(it)), Ok)?;
                it.catch_up().await.inspect(|_| standby = Some(it))
            };
            let pause;
            match caught_up.await {
                Ok(seq) => {
                    (pause, pauses) = (POLL, PAUSES);
                    retries = 0;
                    anew = None;
                    if shown.is_none()
                        && let Some(note) = mode.note()
                    {
                        output::say(&note);
                    }
                    if shown.replace(seq) != Some(seq) {
                        let json = json!({ "event": "caught_up", "last_seq": seq.get() });
                        output::report(args.json, json, &format!("caught up to record {seq}"))?;
                    }
                }
                Err(error) if let Some(anew) = anew.take_if(|it| cannot_continue(&error, it)) => {
                    start_anew(&archive, anew, identity).await?;
                    continue;
                }
                Err(Error::NotRestorable { timeline, .. }) => {
                    return Err(Failure::request(format!(
                        "timeline {timeline} lacks the replica's next record, as after a gap or a \
                         prune; run this command once with --start-anew, which makes a new replica \
                         and keeps the old files"
                    )));
                }
                Err(error) => {
                    if may_be_damaged_reply(&error) && retries < RETRIES_MAX {
                        retries += 1;
                    } else if !lacks_resources(&error) {
                        return Err(error.into());
                    }
                    pause = pauses.take();
                    output::say(&format!("{error}; the next try is in {pause:?}"));
                }
            }
            tokio::time::sleep(pause).await;
        }
    };
    tokio::select! {
        result = following => result,
        () = signals.next() => Ok(()),
    }
}

fn builder(dir: &Path, identity: LogIdentity) -> Builder {
    Log::builder(dir).shard(identity.shard)
}

/// Whether `error` shows that only a new replica can follow the archive.
fn cannot_continue(error: &Error, anew: &Anew) -> bool {
    match error {
        Error::Log(error) => anew.is_needed(error),
        _ => matches!(error, Error::OtherLog { .. } | Error::NotRestorable { .. }),
    }
}

/// Makes a new replica, and puts it in the place of the old one.
async fn start_anew(archive: &Archive, anew: Anew, identity: LogIdentity) -> Result<(), Failure> {
    let copy = |dir: PathBuf| async move {
        let mut standby = archive.standby(builder(&dir, identity).replica()?);
        standby.catch_up().await?;
        Ok::<_, Error>(standby.into_replica().is_complete())
    };
    if anew.replace(&identity.into(), copy).await? {
        return Ok(());
    }
    Err(Failure::failed(
        "the archive has no complete copy of the log yet, so the old replica stays; let the \
         archiver run, and repeat this command",
    ))
}

fn may_be_damaged_reply(error: &Error) -> bool {
    match error {
        Error::Damaged { .. } => true,
        // A transient failure has already been retried for `--retry-for`.
        Error::Store { .. } => !error.is_transient(),
        _ => false,
    }
}

/// Whether this machine lacks disk space, memory, threads or descriptors.
fn lacks_resources(error: &Error) -> bool {
    let Error::Log(error) = error else { return matches!(error, Error::Memory { .. }) };
    match error.root_cause() {
        ringwal::Error::NoSpace { .. } => true,
        ringwal::Error::Io { source, .. } => {
            // `ErrorKind` has no names for ENFILE and EMFILE.
            let lacks_files = cfg!(unix) && matches!(source.raw_os_error(), Some(23 | 24));
            lacks_files || matches!(source.kind(), ErrorKind::OutOfMemory | ErrorKind::WouldBlock)
        }
        _ => false,
    }
}
