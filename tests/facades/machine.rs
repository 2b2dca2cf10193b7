//! State machines on real files: commands, replies and reads.

mod followers;
#[cfg(feature = "sim")]
mod healthy;
mod opening;
mod order;
mod snapshots;
#[cfg(feature = "sim")]
mod tasks;
mod types;
#[cfg(feature = "sim")]
mod upgrades;

use std::cell::Cell;
use std::path::Path;
use std::thread;

use ringwal::machine::{Durable, DurableBuilder, StateMachine};
use ringwal::{BackendKind, Error, Log, MachineError};
use serde::{Deserialize, Serialize};
use support::executor::{block_on, poll_and_drop, run_all};

thread_local! {
    /// Runs inside this thread's next command to a [`Diary`].
    static INSIDE_APPLY: Cell<Option<Box<dyn FnOnce()>>> = const { Cell::new(None) };
}

/// Keeps every line, so that a lost, repeated or reordered command shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Diary {
    lines: Vec<String>,
    refused: u64,
}

impl StateMachine for Diary {
    type Command = String;
    type Reply = Option<usize>;

    fn apply(&mut self, line: &String) -> Option<usize> {
        INSIDE_APPLY.take().into_iter().for_each(|run| run());
        if line.is_empty() {
            self.refused += 1;
            return None;
        }
        self.lines.push(line.clone());
        assert!(line != "panic", "the diary is half changed");
        Some(self.lines.len())
    }
}

/// Stays small, whatever the size of its commands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = Vec<u8>;
    type Reply = ();

    fn apply(&mut self, bytes: &Vec<u8>) {
        self.0 += bytes.len() as u64;
    }
}

fn small<S: StateMachine>(dir: &Path) -> DurableBuilder<S> {
    Durable::builder(dir).segment_bytes(64 << 10).snapshot_after_bytes(64 << 10)
}

fn write(diary: &Durable<Diary>, line: impl ToString) -> usize {
    diary.execute(&line.to_string()).unwrap().unwrap()
}

fn state<S: StateMachine>(durable: &Durable<S>) -> S {
    durable.read(S::clone).unwrap()
}

fn reopened<S: StateMachine>(dir: &Path) -> S {
    state(&Durable::open(dir).unwrap())
}

#[track_caller]
fn machine_error<T>(result: ringwal::Result<T>) -> MachineError {
    match result.map(drop) {
        Err(Error::Machine(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_fails<T>(result: ringwal::Result<T>, text: &str) {
    let error = machine_error(result).to_string();
    assert!(error.contains(text), "{error}");
}

#[test]
fn concurrent_commands_are_replayed_in_the_order_of_their_replies() {
    for backend in [BackendKind::Auto, BackendKind::Std] {
        let dir = tempfile::tempdir().unwrap();
        let diary = small::<Diary>(dir.path()).backend(backend).open().unwrap();
        let mut replies: Vec<(usize, String)> = thread::scope(|scope| {
            let writer = |thread| {
                let diary = diary.clone();
                let lines =
                    (0..support::short_or_full(10, 25)).map(move |n| format!("{thread}.{n}"));
                scope.spawn(move || lines.map(|line| (write(&diary, &line), line)).collect())
            };
            let writers: Vec<_> = (0..8).map(writer).collect();
            writers.into_iter().flat_map::<Vec<_>, _>(|it| it.join().unwrap()).collect()
        });
        drop(diary);
        replies.sort();
        let lines: Vec<_> = replies.into_iter().map(|(_, line)| line).collect();
        assert_eq!(reopened::<Diary>(dir.path()).lines, lines);
    }
}

#[test]
fn the_refused_commands_of_tasks_are_logged() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::<Diary>::open(dir.path()).unwrap();
    let lines: Vec<String> = (0..2000).map(|n| "x".repeat(n % 2)).collect();
    let replies = run_all(lines.iter().map(|line| diary.execute_async(line)));
    assert_eq!(replies.into_iter().filter_map(Result::unwrap).count(), 1000);
    assert_eq!(block_on(diary.read_async(|diary| diary.refused)).unwrap(), 1000);
    drop(diary);
    assert_eq!(reopened::<Diary>(dir.path()).refused, 1000);
}

#[test]
fn the_futures_can_be_spawned() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::<Diary>::open(dir.path()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let task = runtime.spawn(async move {
        diary.execute_async(&"one".to_owned()).await?;
        diary.submit_async(&"two".to_owned()).await?.await?;
        diary.read_async(|diary| diary.lines.len()).await
    });
    assert_eq!(runtime.block_on(task).unwrap().unwrap(), 2);
}

#[test]
fn a_cancelled_command_is_both_applied_and_logged_or_neither() {
    let dir = tempfile::tempdir().unwrap();
    // The queue fits one batch, so some commands are cancelled while they wait for it.
    let builder = small::<Diary>(dir.path()).batch_bytes(4096).queue_bytes(4096);
    let diary = builder.open().unwrap();
    for n in 0..600 {
        poll_and_drop(diary.execute_async(&format!("{n:900}")), n % 3);
        poll_and_drop(diary.read_async(|_| ()), n % 2);
    }
    write(&diary, "last");
    let before = state(&diary);
    drop(diary);
    assert!((2..=401).contains(&before.lines.len()), "{}", before.lines.len());
    assert_eq!(reopened::<Diary>(dir.path()), before);
}

#[test]
fn a_panic_in_apply_fails_every_later_call_and_is_not_logged() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::<Diary>::open(dir.path()).unwrap();
    write(&diary, "one");
    let panicked = MachineError::Panicked { message: "the diary is half changed".to_owned() };
    assert_eq!(machine_error(diary.execute(&"panic".to_owned())), panicked);
    assert_eq!(machine_error(diary.execute(&"two".to_owned())), panicked);
    assert_eq!(machine_error(diary.read(|_| ())), panicked);
    assert_eq!(machine_error(diary.snapshot()), panicked);
    assert_eq!(machine_error(diary.close()), panicked);
    assert_eq!(reopened::<Diary>(dir.path()).lines, ["one"]);
}

#[test]
fn a_command_that_is_too_large_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::<Diary>::builder(dir.path()).record_bytes_max(4096).open().unwrap();
    // The header has 14 bytes, and that of the string 3.
    let too_large = diary.execute(&"x".repeat(4080));
    assert!(matches!(too_large, Err(Error::RecordTooLarge { bytes: 4097, limit: 4096 })));
    assert_eq!([write(&diary, "x".repeat(4079)), write(&diary, "y".repeat(4079))], [1, 2]);
    // A snapshot is not bound by the limit.
    diary.close().unwrap();
    assert_eq!(reopened::<Diary>(dir.path()).lines.len(), 2);
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Odd(Vec<u64>);

#[derive(Serialize, Deserialize)]
enum OddCommand {
    #[serde(skip_serializing)]
    Unwritable,
    #[serde(skip_deserializing)]
    Unreadable,
    Nested(serde_json::Value),
    Partly {
        #[serde(skip)]
        skipped: u64,
    },
}

impl StateMachine for Odd {
    type Command = OddCommand;
    type Reply = ();

    fn apply(&mut self, command: &OddCommand) {
        self.0.push(if let OddCommand::Partly { skipped } = command { *skipped } else { 1 });
    }
}

#[test]
fn a_command_is_applied_only_as_it_will_be_replayed() {
    let dir = tempfile::tempdir().unwrap();
    let odd = Durable::<Odd>::open(dir.path()).unwrap();
    let nested = |depth| OddCommand::Nested((0..depth).fold(0.into(), |it, _| vec![it].into()));
    for command in [OddCommand::Unwritable, OddCommand::Unreadable, nested(129)] {
        assert!(matches!(machine_error(odd.execute(&command)), MachineError::Encode { .. }));
    }
    odd.execute(&nested(120)).unwrap();
    odd.execute(&OddCommand::Partly { skipped: 7 }).unwrap();
    assert_eq!(state(&odd), Odd(vec![1, 0]));
    drop(odd);
    assert_eq!(reopened::<Odd>(dir.path()), Odd(vec![1, 0]));
}

#[test]
fn closing_ends_every_handle_and_releases_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::<Diary>::open(dir.path()).unwrap();
    let other = diary.clone();
    write(&diary, "one");
    diary.close().unwrap();
    other.close().unwrap();
    assert!(matches!(other.execute(&"two".to_owned()), Err(Error::Closed)));
    assert!(matches!(other.read(|_| ()), Err(Error::Closed)));
    assert!(matches!(other.snapshot(), Err(Error::Closed)));

    let diary = Durable::<Diary>::open(dir.path()).unwrap();
    let _outlives_it = diary.shipper();
    drop(diary);
    assert_eq!(reopened::<Diary>(dir.path()).lines, ["one"]);
    assert!(matches!(Log::open(dir.path()), Err(Error::OtherKind { .. })));
}

#[test]
fn closing_under_load_keeps_exactly_the_commands_that_had_a_reply() {
    let dir = tempfile::tempdir().unwrap();
    let diary = small::<Diary>(dir.path()).open().unwrap();
    let replies: usize = thread::scope(|scope| {
        let write = || (0..100_000).take_while(|n| diary.execute(&n.to_string()).is_ok()).count();
        let writers: Vec<_> = (0..4).map(|_| scope.spawn(write)).collect();
        support::poll_until(|| diary.read(|diary| diary.lines.len()).unwrap() > 100);
        diary.close().unwrap();
        writers.into_iter().map(|it| it.join().unwrap()).sum()
    });
    assert_eq!(reopened::<Diary>(dir.path()).lines.len(), replies);
}
