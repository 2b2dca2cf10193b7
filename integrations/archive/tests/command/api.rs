//! Every public item of the released library, with its type. Removing or changing one breaks this
//! file's compilation. Add the items of each release, and delete none.

#![allow(dead_code, reason = "the compiler does the checking")]

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ringwal::replication::{LogIdentity, Replica};
use ringwal::{BackupReport, ConsumerOptions, Consumers, Position, Seq};
use ringwal_archive::object_store::ObjectStore;
use ringwal_archive::{
    Archive, Archiver, ArchiverBuilder, ArchiverStatus, DEFAULT_NAME, Error, Lag, Plan, Pruned,
    Reason, Restore, Result, Standby, Start, Status, Target, Timeline, Verified,
};

async fn functions(store: Arc<dyn ObjectStore>, log: Consumers, replica: Replica) -> Result<()> {
    let (archive, progress) = (Archive::new(store, "prefix"), |_: u64, _: u64| ());
    let archive: Archive = archive.retry_for(Duration::ZERO).on_notice(|_: &str| ());
    let () = archive.pack().await?;
    let builder: ArchiverBuilder = archive.archiver(log.clone()).name(DEFAULT_NAME).take_over(true);
    let builder = builder.interval(Duration::ZERO).limits(ConsumerOptions::new());
    let archiver: Archiver = builder.start().await?;
    let () = archiver.wait_archived(Seq::FIRST).await?;
    let _: Vec<(&'static str, f64)> = archiver.status().gauges();
    let error: Error = archiver.stopped().await;
    let _: [bool; 2] = [error.is_transient(), error.is_request()];
    let _: ArchiverStatus = archiver.close().await?;
    let restore: Restore = archive.restore().timeline(1_u64).last_entry(1_u64);
    let restore = restore.from(Start::Seq(Seq::FIRST)).from(Start::TimeNanos(1_u64));
    let restore = restore.from(Start::Retained);
    let restore = restore.to(Target::Latest).to(Target::Seq(Seq::FIRST));
    let plan: Plan = restore.to(Target::TimeNanos(1_u64)).plan().await?;
    let _: BackupReport = plan.run("dir", progress).await?;
    let mut standby: Standby = archive.standby(replica);
    let _: [Seq; 2] = [standby.catch_up().await?, archive.fence().await?];
    let _: Replica = standby.into_replica();
    let _: Lag = archive.status().await?.lag_of(&log, "name")?;
    let _: Verified = archive.verify(progress).await?;
    let _: Pruned = archive.prune(Duration::MAX, true, progress).await?;
    use Reason::{Fence, First, Gap, Resume, Rewind, TakeOver, Truncation};
    let _: [&'static str; 7] =
        [First, Resume, Truncation, Rewind, Gap, TakeOver, Fence].map(Reason::name);
    Ok(())
}

macro_rules! fields {
    ($($owner:ty { $($field:ident: $type:ty),* })*) => {
        $(const _: fn($owner) = |it| { $(let _: $type = it.$field;)* };)*
    };
}

fields! {
    ArchiverStatus {
        archived_seq: Seq, lag_records: u64, lag: Duration, timeline: u64, entries: u64, bytes: u64,
        failures: u64, gaps: u64, failure: Option<Error>, stopped: Option<Error>,
        notices: Vec<String>, unsynced_records: u64, is_waiting: bool
    }
    Lag { is_running: bool, records: u64, age: Duration, problem: Option<String> }
    Plan {
        identity: LogIdentity, timeline: u64, first_seq: Seq, last_seq: Seq, last_time_nanos: u64,
        entries: u64
    }
    Pruned { first_entry: u64, entries: u64, bytes: u64 }
    Status {
        identity: LogIdentity, first_entry: u64, last_entry: u64, last: Position,
        written_nanos: u64, is_fenced: bool, timelines: Vec<Timeline>
    }
    Timeline {
        number: u64, reason: Reason, after: Seq, last_seq: Seq, restorable_from: Option<Seq>,
        missing: Option<RangeInclusive<Seq>>, first_seq: Seq
    }
    Verified { entries: u64, records: u64, bytes: u64, problems: Vec<Error>, problem_count: u64 }
}

fn errors(seq: Seq, text: &'static str, number: u64, log: ringwal::Error) -> Vec<Error> {
    vec![
        Error::Store { op: text, cause: String::new() },
        Error::Unconditional,
        Error::Empty,
        Error::Foreign { found: String::new() },
        Error::Version { found: number },
        Error::Damaged { entry: number, problem: text },
        Error::OtherLog { is_related: true },
        Error::Fenced,
        Error::Copy,
        Error::Superseded,
        Error::Memory { bytes: number },
        Error::Diverged { seq, last_common: Some(seq) },
        Error::NotArchived { seq },
        Error::NotRestorable { timeline: number, reason: text },
        Error::Excerpt { reason: text },
        Error::Option { name: text, expected: text },
        Error::Stopped,
        Error::Log(log.clone()),
        log.into(),
    ]
}

fn traits() {
    fn is_send<T: Debug + Send>() {}
    fn is_shared<T: Debug + Send + Sync>() {}
    fn is_clone<T: Clone + Debug + Send + Sync>() {}
    fn is_default<T: Default>() {}
    fn is_plain<T: Copy + Eq + Debug + Send + Sync>() {}
    fn is_error<T: std::error::Error>() {}
    is_send::<Standby>();
    is_shared::<(Archiver, ArchiverBuilder)>();
    is_clone::<(Archive, ArchiverStatus, Error, Lag, Plan, Restore, Status, Timeline, Verified)>();
    is_default::<(ArchiverStatus, Pruned, Verified)>();
    is_plain::<(Pruned, Reason, Start, Target)>();
    is_error::<Error>();
}

#[test]
fn the_default_consumer_and_the_features_keep_their_names() {
    assert_eq!(DEFAULT_NAME, "archive");
    for feature in ["cli", "s3", "gcs", "azure", "https", "metrics"] {
        assert!(
            include_str!("../../Cargo.toml").contains(&format!("\n{feature} = [")),
            "{feature}"
        );
    }
}
