//! The clients, their own record of what they sent and saw, and the audit of a bank against it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use support::poll_until;
use support::rng::Rng;

use crate::process::{Connection, Leader};

pub const CLIENTS: usize = 8;
const OPENING_BALANCE: u64 = 1000;

/// The names are long, so that few accounts make a large snapshot.
fn account(index: usize) -> String {
    format!("{index:064}")
}

struct Transfer {
    from: usize,
    to: usize,
    amount: u64,
    /// `None` while the outcome is unknown.
    reply: Option<String>,
}

impl Transfer {
    fn request(&self, client: usize, number: usize) -> String {
        let Transfer { from, to, amount, .. } = *self;
        format!("transfer {client} {number} {} {} {amount}", account(from), account(to))
    }
}

struct Client {
    rng: Rng,
    /// Command 1 is the first.
    sent: Vec<Transfer>,
}

/// For each client, the number of the last command that a reply or a read has shown.
pub type Shown = [u64; CLIENTS];

pub struct Ledger {
    accounts: usize,
    clients: [Mutex<Client>; CLIENTS],
    shown: [AtomicU64; CLIENTS],
    pub confirmed: AtomicU64,
    pub unconfirmed: AtomicU64,
    pub reads: AtomicU64,
}

/// The commands whose outcome was unknown to their clients at an audit.
#[derive(Debug, Default)]
pub struct Unknown {
    pub applied: u64,
    pub not_applied: u64,
}

impl Ledger {
    /// Opens the accounts. Afterwards, money only moves.
    pub fn open(leader: &Leader, accounts: usize, seed: u64) -> Arc<Ledger> {
        thread::scope(|scope| {
            for teller in 0..CLIENTS {
                let mut bank = leader.connect();
                scope.spawn(move || {
                    for index in (teller..accounts).step_by(CLIENTS) {
                        let id = format!("{} {}", CLIENTS + teller, index + 1);
                        let request = format!("deposit {id} {} {OPENING_BALANCE}", account(index));
                        assert_eq!(bank.number(&request), OPENING_BALANCE);
                    }
                });
            }
        });
        let client = |id| Client { rng: Rng::of_step(seed, id as u64), sent: Vec::new() };
        Arc::new(Ledger {
            accounts,
            clients: std::array::from_fn(|id| Mutex::new(client(id))),
            shown: Default::default(),
            confirmed: AtomicU64::new(0),
            unconfirmed: AtomicU64::new(0),
            reads: AtomicU64::new(0),
        })
    }

    pub fn shown(&self) -> Shown {
        std::array::from_fn(|id| self.shown[id].load(SeqCst))
    }

    /// Starts the clients. They work until the leader ends.
    pub fn load(self: &Arc<Self>, leader: &Leader) -> Load {
        let start = |id| {
            let ledger = Arc::clone(self);
            let mut bank = leader.connect();
            thread::spawn(move || while ledger.step(id, &mut bank).is_some() {})
        };
        Load((0..CLIENTS).map(start).collect())
    }

    /// Sends one request. `None` if the connection has ended.
    fn step(&self, id: usize, bank: &mut Connection) -> Option<()> {
        let Client { rng, sent } = &mut *self.clients[id].lock().unwrap();
        if rng.percent(20) {
            return self.read(rng.below(CLIENTS as u64) as usize, bank);
        }
        if sent.last().is_none_or(|last| last.reply.is_some()) {
            let from = rng.below(self.accounts as u64) as usize;
            let to = rng.below(self.accounts as u64) as usize;
            sent.push(Transfer { from, to, amount: rng.between(1, OPENING_BALANCE), reply: None });
        }
        let number = sent.len();
        let transfer = &mut sent[number - 1];
        let reply = bank.try_ask(&transfer.request(id, number))?;
        if reply.starts_with("retry ") {
            assert!(reply.contains("has not confirmed"), "{reply}");
            self.unconfirmed.fetch_add(1, SeqCst);
        } else {
            transfer.reply = Some(reply);
            self.shown[id].fetch_max(number as u64, SeqCst);
            self.confirmed.fetch_add(1, SeqCst);
        }
        Some(())
    }

    /// Reads how far a client has come, which may show a command before its own reply does.
    fn read(&self, other: usize, bank: &mut Connection) -> Option<()> {
        let shown = self.shown[other].load(SeqCst);
        let reply = bank.try_ask(&format!("last {other}"))?;
        if let Some(number) = reply.strip_prefix("ok ") {
            let number = number.parse().unwrap();
            assert!(number >= shown, "client {other} went back from {shown} to {number}");
            self.shown[other].fetch_max(number, SeqCst);
            self.reads.fetch_add(1, SeqCst);
        }
        Some(())
    }

    /// Asserts that the bank has every command in `shown` with the reply that its client got, and
    /// that its balances result from applying each of its commands once. No client may be working,
    /// because a retry would put back a command that the bank has lost.
    pub fn audit(&self, leader: &Leader, shown: Shown) -> Unknown {
        let mut bank = leader.connect();
        let mut unknown = Unknown::default();
        let mut balances = vec![OPENING_BALANCE as i64; self.accounts];
        for (id, client) in self.clients.iter().enumerate() {
            let sent = &client.lock().unwrap().sent;
            let last = bank.number(&format!("last {id}")) as usize;
            assert!(last as u64 >= shown[id], "client {id} saw {}, and {last} is left", shown[id]);
            assert!(last <= sent.len(), "client {id} never sent {last}");
            if sent.last().is_some_and(|it| it.reply.is_none()) {
                unknown.applied += u64::from(last == sent.len());
                unknown.not_applied += u64::from(last < sent.len());
            }
            let Some((newest, earlier)) = sent[..last].split_last() else { continue };
            let retried = bank.ask(&newest.request(id, last));
            if let Some(reply) = &newest.reply {
                assert_eq!(retried, *reply, "the retry of command {last} of client {id}");
            }
            let earlier = earlier.iter().map(|it| (it, it.reply.as_ref().unwrap()));
            for (transfer, reply) in earlier.chain([(newest, &retried)]) {
                if reply.starts_with("ok ") {
                    balances[transfer.from] -= transfer.amount as i64;
                    balances[transfer.to] += transfer.amount as i64;
                }
            }
        }
        for (index, expected) in balances.into_iter().enumerate() {
            let balance = bank.number(&format!("balance {}", account(index)));
            assert_eq!(balance as i64, expected, "account {index}");
        }
        assert_eq!(bank.number("total"), self.accounts as u64 * OPENING_BALANCE);
        unknown
    }
}

/// The threads of working clients.
pub struct Load(Vec<JoinHandle<()>>);

impl Load {
    /// Waits until `counter` has grown by `more`, and calls `check` meanwhile.
    pub fn wait(&self, counter: &AtomicU64, more: u64, mut check: impl FnMut()) {
        let goal = counter.load(SeqCst) + more;
        poll_until(|| {
            check();
            assert!(!self.0.iter().any(JoinHandle::is_finished), "a client has stopped");
            counter.load(SeqCst) >= goal
        });
    }

    /// Waits for the clients, once their leader has ended.
    pub fn join(self) {
        self.0.into_iter().for_each(|client| client.join().unwrap());
    }
}
