//! A state machine with clients, and what their replies and reads have promised.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use ringwal::machine::{Durable, StateMachine};
use ringwal::{Error, Result, SimDisk};
use serde::{Deserialize, Serialize, Serializer};
use support::rng::Rng;

/// Room for three chunks of a snapshot, which has six.
pub(super) const SEGMENT_BYTES: u64 = 16 << 10;
pub(super) const PAGES: u64 = 24;
pub(super) const PAGE_BYTES: usize = 900;

/// Runs before a page is encoded. Returns a text to encode in its place, or an error.
type Hook = Box<dyn FnMut() -> Result<Option<String>, &'static str>>;

thread_local! {
    /// The commands in the running machine's state, whether they are durable or not.
    static APPLIED: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
    static HOOK: RefCell<Option<Hook>> = const { RefCell::new(None) };
}

/// Keeps the id of every command, so that a lost, repeated or reordered one shows. Commands
/// overwrite its pages in turn, so a snapshot is smaller than they are.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Book {
    ids: Vec<u64>,
    pages: BTreeMap<u64, Page>,
}

#[derive(Clone, PartialEq, Deserialize)]
struct Page(String);

impl Serialize for Page {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = HOOK.with_borrow_mut(|hook| hook.as_mut().map_or(Ok(None), |hook| hook()));
        text.map_err(serde::ser::Error::custom)?.as_ref().unwrap_or(&self.0).serialize(serializer)
    }
}

impl StateMachine for Book {
    type Command = (u64, String);
    /// The number of commands so far.
    type Reply = usize;

    fn apply(&mut self, (id, text): &(u64, String)) -> usize {
        APPLIED.with_borrow_mut(|applied| applied.push(*id));
        self.pages.insert(self.ids.len() as u64 % PAGES, Page(text.clone()));
        self.ids.push(*id);
        self.ids.len()
    }
}

pub(super) fn command(id: u64) -> (u64, String) {
    (id, format!("{id:020}").repeat(PAGE_BYTES / 20))
}

/// Runs `call` with a hook, which lets one thread act between the chunks of a snapshot.
pub(super) fn with_hook<T>(
    hook: impl FnMut() -> Result<Option<String>, &'static str> + 'static,
    call: impl FnOnce() -> T,
) -> T {
    HOOK.set(Some(Box::new(hook)));
    let outcome = call();
    HOOK.set(None);
    outcome
}

/// What the next process may find: `applied`, or a prefix of it that has at least `shown` commands.
#[derive(Clone, Default)]
pub(super) struct Promise {
    pub(super) applied: Vec<u64>,
    pub(super) shown: usize,
}

impl Promise {
    fn assert_kept_by(&self, book: &Book) {
        assert!(self.applied.starts_with(&book.ids), "the state is no prefix of the commands");
        let kept = book.ids.len();
        assert!(kept >= self.shown, "{kept} commands are left, and {} were shown", self.shown);
        let last = book.ids.iter().enumerate().skip(kept.saturating_sub(PAGES as usize));
        let pages = last.map(|(at, &id)| (at as u64 % PAGES, Page(command(id).1)));
        assert!(book.pages == pages.collect(), "the pages are not those of the commands");
    }
}

/// A command or a read in flight. It returns the number of commands that it shows.
type Call = Pin<Box<dyn Future<Output = Result<usize>>>>;

struct Clients {
    machine: Durable<Book>,
    rng: Rng,
    calls: Vec<Call>,
    shown: usize,
    errors: Vec<Error>,
}

impl Clients {
    /// Makes a random call, cancels one, or lets the log make a little progress.
    fn act(&mut self) {
        let machine = self.machine.clone();
        let command = command(self.rng.next_u64());
        match self.rng.below(12) {
            0 => self.note(machine.execute(&command)),
            1 => self.note(machine.read(|book| book.ids.len())),
            2..5 => self.submit(Box::pin(async move { machine.execute_async(&command).await })),
            5..8 => {
                let read = async move { machine.read_async(|book| book.ids.len()).await };
                self.calls.push(Box::pin(read));
            }
            8 => drop(self.calls.pop()),
            _ => drop(machine.step()),
        }
        self.poll_all();
    }

    /// Polls a command until it is applied. One that still waited for its turn in the queue would
    /// keep the next blocking call on this thread waiting for ever.
    fn submit(&mut self, mut call: Call) {
        let before = applied_count();
        for _ in 0..10_000 {
            if self.poll(&mut call) {
                return;
            } else if applied_count() > before {
                return self.calls.push(call);
            }
            self.machine.step();
        }
        panic!("a command is neither applied nor refused");
    }

    /// Returns whether the call has ended.
    fn poll(&mut self, call: &mut Call) -> bool {
        let polled = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        polled.map(|outcome| self.note(outcome)).is_ready()
    }

    fn poll_all(&mut self) {
        let mut calls = std::mem::take(&mut self.calls);
        calls.retain_mut(|call| !self.poll(call));
        self.calls = calls;
    }

    fn note(&mut self, outcome: Result<usize>) {
        match outcome {
            Ok(shown) => self.shown = self.shown.max(shown),
            Err(error) => self.errors.push(error),
        }
    }
}

pub(super) fn applied_count() -> usize {
    APPLIED.with_borrow(Vec::len)
}

/// One process. A thread runs one at a time.
pub(super) struct Service {
    pub(super) machine: Durable<Book>,
    clients: Rc<RefCell<Clients>>,
}

impl Service {
    /// Opens the state machine, and asserts that its state keeps the last process's promise.
    pub(super) fn open(disk: &SimDisk, promise: &Promise, seed: u64) -> Result<Service> {
        let builder = Durable::<Book>::builder("sim").segment_bytes(SEGMENT_BYTES);
        // Small buffers: to clear large ones would take most of the time.
        let machine =
            builder.batch_bytes(8192).queue_bytes(64 << 10).disk(disk.holding_polls()).open()?;
        let book = machine.read(Book::clone)?;
        promise.assert_kept_by(&book);
        let clients = Clients {
            machine: machine.clone(),
            rng: Rng::new(seed),
            calls: Vec::new(),
            shown: book.ids.len(),
            errors: Vec::new(),
        };
        APPLIED.set(book.ids);
        Ok(Service { machine, clients: Rc::new(RefCell::new(clients)) })
    }

    pub(super) fn execute(&self) -> Result<()> {
        let mut clients = self.clients.borrow_mut();
        clients.shown = self.machine.execute(&command(clients.rng.next_u64()))?;
        Ok(())
    }

    /// Lets the clients act. Some of their calls stay in flight.
    pub(super) fn serve(&self, acts: u64) {
        (0..acts).for_each(|_| self.clients.borrow_mut().act());
    }

    /// Runs a call that takes a snapshot, while the clients act before each page.
    pub(super) fn serve_during(&self, call: fn(&Durable<Book>) -> Result<()>) -> Result<()> {
        let clients = Rc::clone(&self.clients);
        let act = move || {
            clients.borrow_mut().act();
            Ok(None)
        };
        with_hook(act, || call(&self.machine))
    }

    /// Leaves the first chunks of a snapshot in the log.
    pub(super) fn abandon_snapshot(&self) -> Result<()> {
        let mut pages = 0..PAGES / 2;
        with_hook(move || pages.next().map(|_| None).ok_or("abandoned"), || self.machine.snapshot())
    }

    /// The errors that the clients have got since the last call.
    pub(super) fn errors(&self) -> Vec<Error> {
        std::mem::take(&mut self.clients.borrow_mut().errors)
    }

    /// What the clients have seen, including the calls that have just ended.
    pub(super) fn promise(&self) -> Promise {
        let mut clients = self.clients.borrow_mut();
        clients.poll_all();
        Promise { applied: APPLIED.with_borrow(Vec::clone), shown: clients.shown }
    }
}

/// Runs a history on a new thread. A thread's earlier async calls decide when its next ones yield,
/// so only then does a seed repeat a history.
pub(super) fn isolated<T: Send>(name: &str, history: impl FnOnce() -> T + Send) -> T {
    let outcome = std::thread::scope(|scope| scope.spawn(history).join());
    outcome.unwrap_or_else(|_| panic!("{name} has failed"))
}
