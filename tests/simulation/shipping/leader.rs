//! A leader that appends, truncates, crashes and is restored, and remembers all that it did.
//!
//! Each record holds its own id and that of the record before it, so a mix of two histories shows.

use std::collections::{BTreeMap, BTreeSet};

use ringwal::replication::{SimSession, WalShipper};
use ringwal::{
    Batch, Builder, ConsumerOptions, Durability, Log, Position, Record, Result, Seq, SimDisk,
    SimFault,
};
use support::rng::Rng;

/// A record's id, and that of the record before it.
pub(super) fn ids_of(record: &Record) -> (u64, u64) {
    let number = |at| u64::from_le_bytes(*record.data()[at..].first_chunk().unwrap());
    (number(0), number(8))
}

pub(super) struct Leader {
    rng: Rng,
    disk: SimDisk,
    builder: Builder,
    pub(super) log: Log,
    pub(super) shipper: WalShipper,
    session: Option<SimSession>,
    backup: Option<(SimDisk, BTreeMap<u64, u64>)>,
    /// The id of each record of the current history.
    pub(super) ids: BTreeMap<u64, u64>,
    last: u64,
    next_id: u64,
    /// Every record that was ever durable, by id.
    pub(super) durable: BTreeMap<u64, Position>,
    /// The ids of the records that `truncate_after` was asked to remove.
    pub(super) cut: BTreeSet<u64>,
    /// The follower's consumer holds no records.
    pub(super) is_limited: bool,
    may_cut: bool,
    may_restore: bool,
    pub(super) was_restored: bool,
    /// The cursor may be from a backup, so it says nothing about the follower.
    pub(super) is_cursor_stale: bool,
}

impl Leader {
    pub(super) fn new(seed: u64, builder: Builder) -> Leader {
        let (mut rng, disk) = (Rng::of_step(seed, 1), SimDisk::new(seed));
        let log = builder.clone().open_sim(&disk).unwrap();
        let mut leader = Leader {
            is_limited: rng.percent(15),
            may_cut: rng.percent(75),
            may_restore: rng.percent(50),
            shipper: WalShipper::new(log.consumers()),
            rng,
            disk,
            builder,
            log,
            session: None,
            backup: None,
            ids: BTreeMap::new(),
            last: 0,
            next_id: 0,
            durable: BTreeMap::new(),
            cut: BTreeSet::new(),
            was_restored: false,
            is_cursor_stale: false,
        };
        leader.reopen(leader.disk.kill());
        leader
    }

    fn reopen(&mut self, disk: SimDisk) {
        (self.session, self.disk) = (None, disk);
        self.disk.heal();
        self.log = self.builder.clone().open_sim(&self.disk).unwrap();
        self.last = self.log.durable_seq().get();
        let consumers = match self.rng.percent(50) {
            true => self.log.consumers(),
            false => self.builder.clone().consumers_sim(&self.disk),
        };
        let options = ConsumerOptions::new().lag_bytes_max(self.is_limited.then_some(0));
        self.shipper = WalShipper::new(consumers).options(options);
        self.note_durable();
    }

    fn note_durable(&mut self) {
        let durable = self.log.durable_seq();
        for record in self.log.reader().unwrap().map(Result::unwrap) {
            if record.seq() <= durable {
                self.durable.insert(ids_of(&record).0, record.position());
            }
        }
    }

    /// Runs `call`, sometimes with a power cut or a kill during or after it.
    fn risking<T>(&mut self, risk: u64, call: impl FnOnce(&mut Leader) -> T) -> Option<T> {
        let is_dying = self.rng.percent(risk);
        if is_dying {
            self.disk.fail_at(self.rng.below(12), SimFault::PowerCut);
        }
        let outcome = Some(call(self)).filter(|_| !self.disk.is_off());
        if is_dying {
            let is_killed = outcome.is_some() && self.rng.percent(50);
            self.reopen(if is_killed { self.disk.kill() } else { self.disk.crash() });
        }
        outcome
    }

    pub(super) fn connect(&mut self) {
        self.session = Some(self.shipper.session_sim());
    }

    pub(super) fn disconnect(&mut self) {
        if let Some(mut session) = self.session.take().filter(|_| self.rng.percent(80)) {
            session.commit().unwrap();
        }
    }

    pub(super) fn reply(&mut self, request: &[u8], risk: u64) -> Option<Vec<u8>> {
        let commits = self.rng.percent(30);
        let reply = self.risking(risk, |leader| {
            let session = leader.session.as_mut()?;
            let reply = session.reply(request);
            assert!(!commits || session.commit().is_ok() || leader.disk.is_off());
            reply
        });
        reply.flatten()
    }

    /// One random action. None may wait for the follower, which shares this thread.
    pub(super) fn act(&mut self) {
        match self.rng.below(100) {
            0..5 if self.may_restore => self.backup = Some((self.disk.fork(), self.ids.clone())),
            5..8 if self.backup.is_some() => {
                let (disk, ids) = self.backup.take().unwrap();
                (self.ids, self.was_restored, self.is_cursor_stale) = (ids, true, true);
                self.reopen(disk);
                if self.rng.percent(50) {
                    self.truncate_after().unwrap();
                }
            }
            _ => self.risking(6, Leader::change).unwrap_or(Ok(())).unwrap(),
        }
        self.note_durable();
    }

    fn checkpoint(&self) -> u64 {
        self.log.last_checkpoint().map_or(0, |last| last.seq.get())
    }

    fn change(&mut self) -> Result<()> {
        let (first, durable) = (self.log.first_seq().get(), self.log.durable_seq().get());
        match self.rng.below(100) {
            0..7 if self.may_cut => self.truncate_after(),
            7..15 => {
                let seq = self.rng.between(first, durable + 1);
                self.log.truncate_before(Seq::new(seq)).map(drop)
            }
            15..20 => {
                let seq = self.rng.between(self.checkpoint(), durable);
                self.log.checkpoint(Seq::new(seq), self.next_id.to_le_bytes())
            }
            20..24 => self.log.rotate(),
            24..45 => self.append(Durability::Written),
            _ => self.append(Durability::Synced),
        }
    }

    fn truncate_after(&mut self) -> Result<()> {
        let min = self.log.first_seq().prev().get().max(self.checkpoint());
        let seq = self.rng.between(min.max(self.last.saturating_sub(10)), self.last);
        self.cut.extend((seq + 1..=self.last).map(|seq| self.ids[&seq]));
        self.last = seq;
        self.log.truncate_after(Seq::new(seq)).map(drop)
    }

    pub(super) fn append(&mut self, durability: Durability) -> Result<()> {
        let mut batch = Batch::new();
        for _ in 0..self.rng.between(1, 3) {
            let before = self.ids.get(&self.last).copied().unwrap_or(0);
            (self.next_id, self.last) = (self.next_id + 1, self.last + 1);
            let mut record = [self.next_id, before].map(u64::to_le_bytes).concat();
            record.resize(self.rng.between(16, 900) as usize, 7);
            batch.push(record)?;
            self.ids.insert(self.last, self.next_id);
        }
        self.log.at(durability).append(&batch).map(drop)
    }

    /// Restarts, so that every record is known to be durable, also through the files.
    pub(super) fn settle(&mut self) {
        self.log.close().unwrap();
        self.reopen(self.disk.kill());
    }
}
