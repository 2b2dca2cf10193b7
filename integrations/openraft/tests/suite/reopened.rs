//! A group on a simulated disk that reopens its log for each call and records every write.

use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::ops::RangeBounds;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{OptionalSend, StorageError};
use ringwal::SimDisk;
use ringwal::streams::Streams;
use ringwal_openraft::RaftLogs;

use super::Group;
use super::support::{Machine, TypeConfig};

/// Opens the log of a node, and its group.
pub fn open(disk: &SimDisk) -> io::Result<(RaftLogs, Group)> {
    // Small segments, so that names and seals are among the I/Os.
    let streams = Streams::builder("raft").segment_bytes(8192).disk(disk.holding_polls()).open();
    let logs = RaftLogs::new(streams.map_err(io::Error::other)?);
    let group = logs.group(7)?;
    Ok((logs, group))
}

/// Polls a future and steps the log alternately. Returns `None` if the power fails.
pub async fn run<T>(disk: &SimDisk, logs: &RaftLogs, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let turn = poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending if disk.is_off() => Poll::Ready(None),
        Poll::Pending => {
            logs.streams().step();
            context.waker().wake_by_ref();
            Poll::Pending
        }
    });
    turn.await
}

/// A call that writes.
#[derive(Clone, Debug)]
pub enum Write {
    Vote(VoteOf<TypeConfig>),
    Committed(Option<LogIdOf<TypeConfig>>),
    Append(Vec<EntryOf<TypeConfig>>),
    TruncateAfter(Option<LogIdOf<TypeConfig>>),
    Purge(LogIdOf<TypeConfig>),
}

#[derive(Clone)]
struct Reopened {
    disk: SimDisk,
    written: Arc<Mutex<Vec<Write>>>,
}

impl Reopened {
    async fn call<T>(&self, call: impl AsyncFnOnce(&mut Group) -> io::Result<T>) -> io::Result<T> {
        let (logs, mut group) = open(&self.disk)?;
        let answer = run(&self.disk, &logs, call(&mut group)).await;
        logs.close()?;
        answer.expect("nobody cuts the power")
    }

    fn note(&self, write: Write) {
        self.written.lock().unwrap().push(write);
    }
}

impl RaftLogStorage<TypeConfig> for Reopened {
    type LogReader = Reopened;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.call(async |group| group.get_log_state().await).await
    }

    async fn get_log_reader(&mut self) -> Reopened {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> io::Result<()> {
        self.note(Write::Vote(*vote));
        self.call(async |group| group.save_vote(vote).await).await
    }

    async fn save_committed(&mut self, last: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        self.note(Write::Committed(last));
        self.call(async |group| group.save_committed(last).await).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<TypeConfig>>> {
        self.call(async |group| group.read_committed().await).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        self.note(Write::Append(entries.clone()));
        self.call(async |group| group.append(entries, callback).await).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        self.note(Write::TruncateAfter(last));
        self.call(async |group| group.truncate_after(last).await).await
    }

    async fn purge(&mut self, log_id: LogIdOf<TypeConfig>) -> io::Result<()> {
        self.note(Write::Purge(log_id));
        self.call(async |group| group.purge(log_id).await).await
    }
}

impl RaftLogReader<TypeConfig> for Reopened {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let read =
            async |group: &mut Group| group.get_log_reader().await.try_get_log_entries(range).await;
        self.call(read).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<TypeConfig>>> {
        self.call(async |group| group.get_log_reader().await.read_vote().await).await
    }
}

/// The writes that each store received.
#[derive(Default)]
struct Builder(Mutex<Vec<Arc<Mutex<Vec<Write>>>>>);

impl StoreBuilder<TypeConfig, Reopened, Machine> for &Builder {
    async fn build(&self) -> Result<((), Reopened, Machine), StorageError<TypeConfig>> {
        let written = Arc::default();
        self.0.lock().unwrap().push(Arc::clone(&written));
        Ok(((), Reopened { disk: SimDisk::new(0), written }, Machine::default()))
    }
}

/// Runs the suite, and returns what each of its cases wrote.
pub async fn run_the_suite() -> Vec<Vec<Write>> {
    let builder = Builder::default();
    Suite::test_all(&builder).await.unwrap();
    let cases = builder.0.into_inner().unwrap();
    cases.into_iter().map(|written| std::mem::take(&mut *written.lock().unwrap())).collect()
}

#[tokio::test]
async fn a_group_passes_the_suite_with_its_log_opened_anew_after_each_call() {
    run_the_suite().await;
}
