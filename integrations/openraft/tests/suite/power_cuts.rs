//! Cuts the power at each I/O of a history of writes, and compares the recovered group with a
//! model.
//!
//! The histories are the writes of each case in openraft's suite, and those of a follower.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use ringwal::{SimDisk, SimFault};

use super::reopened::{Write, open, run, run_the_suite};
use super::support::{TypeConfig, log_id};

/// The seed decides which unsynced writes survive.
const SEEDS: u64 = 8;

/// The state of a group.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    vote: Option<VoteOf<TypeConfig>>,
    committed: Option<LogIdOf<TypeConfig>>,
    purged: Option<LogIdOf<TypeConfig>>,
    entries: BTreeMap<u64, EntryOf<TypeConfig>>,
}

impl Model {
    fn take(&mut self, write: &Write) {
        match write {
            Write::Vote(vote) => self.vote = Some(*vote),
            Write::Committed(last) => self.committed = *last,
            Write::Append(entries) => {
                self.entries
                    .extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
            }
            Write::TruncateAfter(last) => {
                self.entries.retain(|index, _| last.is_some_and(|last| *index <= last.index));
            }
            Write::Purge(last) => {
                self.purged = Some(*last);
                self.entries.retain(|index, _| *index > last.index);
            }
        }
    }
}

/// Entries that a new leader replaces, a snapshot, and more entries.
fn a_follower() -> Vec<Write> {
    let vote = |term| Write::Vote(VoteOf::<TypeConfig>::new(term, 1));
    let blank = |term| move |index| EntryOf::<TypeConfig>::new_blank(log_id(term, index));
    let append = |term, indexes: std::ops::RangeInclusive<u64>| {
        Write::Append(indexes.map(blank(term)).collect())
    };
    vec![
        vote(1),
        append(1, 0..=3),
        append(1, 4..=9),
        vote(2),
        Write::TruncateAfter(Some(log_id(1, 5))),
        append(2, 6..=7),
        Write::Purge(log_id(1, 4)),
        append(2, 8..=8),
        vote(5),
        Write::TruncateAfter(Some(log_id(2, 6))),
        append(5, 7..=11),
        Write::Purge(log_id(5, 20)),
    ]
}

/// Runs a history until the power fails. Returns the number of acknowledged writes, or the error of
/// a write that failed with the power on.
async fn run_history(disk: &SimDisk, history: &[Write]) -> io::Result<usize> {
    let Ok((logs, mut group)) = open(disk) else { return Ok(0) };
    let (mut acknowledged, mut flushed) = (0, Vec::new());
    for (at, write) in history.iter().enumerate() {
        let outcome = match write {
            Write::Vote(vote) => run(disk, &logs, group.save_vote(vote)).await,
            Write::Committed(last) => run(disk, &logs, group.save_committed(*last)).await,
            Write::Append(entries) => {
                let (sender, receiver) = TypeConfig::oneshot();
                flushed.push((at + 1, receiver));
                let callback = IOFlushed::signal(sender);
                run(disk, &logs, group.append(entries.clone(), callback)).await
            }
            Write::TruncateAfter(last) => run(disk, &logs, group.truncate_after(*last)).await,
            Write::Purge(last) => run(disk, &logs, group.purge(*last)).await,
        };
        let durable_on_return = !matches!(write, Write::Committed(_) | Write::Append(_));
        if durable_on_return && matches!(outcome, Some(Ok(()))) {
            acknowledged = at + 1;
        }
        // After every second call, let the disk make progress.
        for _ in 0..at % 2 * 3 {
            logs.streams().step();
        }
        flushed.retain_mut(|(writes, receiver)| {
            match Pin::new(receiver).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => true,
                Poll::Ready(answer) => {
                    if let Ok(Ok(())) = answer {
                        acknowledged = acknowledged.max(*writes);
                    }
                    false
                }
            }
        });
        match outcome {
            Some(Ok(())) => {}
            Some(Err(error)) if !disk.is_off() => return Err(error),
            _ => break,
        }
    }
    Ok(acknowledged)
}

/// Recovers the state of the group.
async fn found(disk: &SimDisk) -> Model {
    let (logs, mut group) = open(disk).unwrap();
    let read = async {
        let state = group.get_log_state().await.unwrap();
        let committed = group.read_committed().await.unwrap();
        let mut reader = group.get_log_reader().await;
        let vote = reader.read_vote().await.unwrap();
        let entries = reader.try_get_log_entries(..).await.unwrap();
        let last = entries.last().map(|entry| entry.log_id).or(state.last_purged_log_id);
        assert_eq!(state.last_log_id, last);
        let entries = entries.into_iter().map(|entry| (entry.log_id.index, entry)).collect();
        Model { vote, committed, purged: state.last_purged_log_id, entries }
    };
    run(disk, &logs, read).await.unwrap()
}

/// Cuts the power at each I/O of a history, and returns the number of cuts.
async fn cut_everywhere(seed: u64, history: &[Write]) -> u64 {
    let mut states = vec![Model::default()];
    for write in history {
        let mut next = states[states.len() - 1].clone();
        next.take(write);
        states.push(next);
    }
    for cut in 0.. {
        assert!(cut < 100_000, "the history never ends");
        let disk = SimDisk::new(seed);
        disk.fail_at(cut, SimFault::PowerCut);
        let context = format!("seed {seed}, power cut at I/O {cut} of {history:?}");
        let acknowledged =
            run_history(&disk, history).await.unwrap_or_else(|error| panic!("{context}: {error}"));
        let survived = !disk.is_off();
        let found = found(&disk.crash()).await;
        assert!(
            states[acknowledged..].contains(&found),
            "{context}: {acknowledged} writes were acknowledged, and this is left: {found:?}"
        );
        if survived {
            return cut;
        }
    }
    unreachable!("a history has an end")
}

#[tokio::test]
async fn a_power_cut_at_any_io_takes_back_nothing_that_was_acknowledged() {
    let mut cuts = 0;
    for seed in 0..SEEDS {
        cuts += cut_everywhere(seed, &a_follower()).await;
    }
    let cases = run_the_suite().await;
    for (seed, case) in (0..).zip(&cases) {
        cuts += cut_everywhere(seed, case).await;
    }
    println!("{} histories, {cuts} power cuts", cases.len());
    assert!(cuts > 1000, "{cuts}");
}
