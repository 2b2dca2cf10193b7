//! A replica that overwrites the files of its freed segments.

use std::time::Duration;

use ringwal::replication::{Feed, Follower, Replica, WalShipper};
use ringwal::{Builder, ConsumerOptions, Durability, Log, Result, Seq, SimDisk, SimFault};
use support::rng::Rng;
use support::wire::Wire;

use crate::seeds;

fn builder() -> Builder {
    Log::builder("sim").always_busy(64 << 10).batch_bytes(8192).queue_bytes(64 << 10)
}

fn spares(disk: &SimDisk) -> Vec<String> {
    disk.names().into_iter().filter(|name| name.starts_with("spare-")).collect()
}

fn last_segment(disk: &SimDisk) -> Vec<u8> {
    let name = disk.names().into_iter().filter(|name| name.ends_with(".seg")).max();
    disk.content(&name.unwrap()).unwrap()
}

fn catch_up(replica: Replica, shipper: &WalShipper, name: &str) -> Replica {
    let mut follower = Follower::new(replica, name).unwrap();
    let mut session = shipper.stepped_session();
    follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap();
    follower.into_replica()
}

struct Pair {
    log: Log,
    log_disk: SimDisk,
    feed: Feed,
    replica: Replica,
    disk: SimDisk,
    /// The leader's records, from the first that it ever had.
    records: Vec<Vec<u8>>,
    confirmed: Seq,
    rng: Rng,
}

impl Pair {
    /// Odd seeds have dense segments.
    fn new(seed: u64) -> Pair {
        Pair::open(SimDisk::new(seed), SimDisk::new(!seed), Vec::new(), seed)
    }

    fn open(log_disk: SimDisk, disk: SimDisk, records: Vec<Vec<u8>>, seed: u64) -> Pair {
        let durability = if seed % 2 == 1 { Durability::Written } else { Durability::Synced };
        let log = builder().segment_bytes(128 << 10).durability(durability);
        let log = log.disk(&log_disk).open().unwrap();
        let mut replica = builder().disk(&disk).replica().unwrap();
        let feed =
            log.consumers().feed("copy", ConsumerOptions::new(), replica.position()).unwrap();
        if replica.position().is_none() {
            replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
        }
        let confirmed = replica.position().unwrap().seq();
        Pair { log, log_disk, feed, replica, disk, records, confirmed, rng: Rng::new(seed) }
    }

    fn copy(&mut self) -> Result<()> {
        for _ in support::rounds() {
            let update = self.feed.next(Duration::ZERO).unwrap();
            if let Some(batches) = &update.batches {
                self.replica.append(batches)?;
            }
            if let Some(point) = &update.point {
                self.replica.retain(point)?;
            }
            if update.batches.is_none() {
                break;
            }
        }
        let position = self.replica.sync()?;
        self.confirmed = position.seq();
        self.feed.commit(position)
    }

    fn append(&mut self, count: u64) -> Result<()> {
        for _ in 0..count {
            let record =
                self.rng.next_u64().to_le_bytes().repeat(self.rng.between(1, 400) as usize);
            self.log.at(Durability::Synced).append(&record).unwrap();
            self.records.push(record);
        }
        self.copy()
    }

    fn add_segment(&mut self, records: u64) -> Result<()> {
        self.log.rotate().unwrap();
        // A segment that begins with many small batches would be packed, in a new file.
        self.append(1)?;
        self.append(records - 1)
    }

    fn free(&mut self) -> Result<()> {
        self.log.truncate_before(self.confirmed).unwrap();
        self.copy()
    }

    /// Leaves two recycled files with eight batches each.
    fn recycle(&mut self) {
        for _ in 0..3 {
            self.add_segment(8).unwrap();
        }
        self.free().unwrap();
        assert!(spares(&self.disk).len() >= 2);
    }

    /// The replica on `disk` must confirm, ship and promote the leader's records and no others.
    /// Returns the last one.
    fn check(&self, disk: &SimDisk) -> Seq {
        // A shipper reads the files as the crash has left them.
        let shipper = WalShipper::new(builder().disk(&disk.fork()).consumers());
        let second_disk = SimDisk::new(0);
        let second = catch_up(builder().disk(&second_disk).replica().unwrap(), &shipper, "second");
        let shipped = self.check_promoted(second, &second_disk);
        let disk = disk.fork();
        let replica = builder().disk(&disk).replica().unwrap();
        assert_eq!(spares(&disk), [""; 0]);
        let last = self.check_promoted(replica, &disk);
        assert!(last >= self.confirmed && last >= shipped);
        last
    }

    fn check_promoted(&self, replica: Replica, disk: &SimDisk) -> Seq {
        let last = replica.position().unwrap().seq();
        assert_eq!(replica.promote(u64::MAX).unwrap(), last);
        let log = builder().disk(disk).open().unwrap();
        let found: Vec<_> = log.reader().unwrap().map(|it| it.unwrap().data().to_vec()).collect();
        assert!(found == self.records[log.first_seq().get() as usize - 1..last.get() as usize]);
        last
    }

    /// Replaces the last record on both sides.
    fn rewind(&mut self) -> Result<()> {
        self.append(2)?;
        let seq = self.confirmed.prev();
        self.confirmed = seq;
        self.replica.rewind(seq)?;
        self.log.truncate_after(seq).unwrap();
        self.records.pop();
        let consumers = self.log.consumers();
        let old = consumers.list().unwrap().remove(0).name;
        let name = format!("copy{}", self.rng.next_u64());
        self.feed = consumers.feed(&name, ConsumerOptions::new(), self.replica.position()).unwrap();
        consumers.remove(&old).unwrap();
        self.append(1)
    }

    fn step(&mut self) -> Result<()> {
        let records = self.rng.between(1, 4);
        match self.rng.below(12) {
            0 => self.rewind(),
            1..=3 => self.free(),
            4..=7 => self.add_segment(records),
            _ => self.append(1),
        }
    }
}

#[test]
fn no_power_cut_rewind_or_demotion_revives_a_stale_batch() {
    seeds::assert_each_seed(12, |seed| {
        let mut pair = Pair::new(seed);
        for _ in 0..6 {
            pair.recycle();
            pair.disk.fail_at(pair.rng.below(120), SimFault::PowerCut);
            let error = support::rounds().find_map(|_| pair.step().err()).unwrap();
            assert!(pair.disk.is_off(), "{error}");
            let mut disk = pair.disk.crash();
            disk.heal();
            let last = pair.check(&disk);
            drop(pair.feed);
            let consumers = pair.log.consumers();
            consumers.remove(&consumers.list().unwrap()[0].name).unwrap();
            let mut log_disk = pair.log_disk.kill();
            if pair.rng.percent(40) {
                builder().disk(&disk).replica().unwrap().promote(u64::MAX).unwrap();
                builder().disk(&log_disk).demote().unwrap().rewind(last).unwrap();
                pair.records.truncate(last.get() as usize);
                std::mem::swap(&mut disk, &mut log_disk);
            }
            pair = Pair::open(log_disk, disk, pair.records, pair.rng.next_u64());
        }
    });
}

#[test]
fn the_space_returns_at_a_close_a_promotion_and_the_end_of_a_session() {
    for end in ["close", "promotion", "session"] {
        let mut pair = Pair::new(0);
        pair.recycle();
        pair.add_segment(1).unwrap();
        let disk = pair.disk;
        let reused_bytes = last_segment(&disk).len();
        assert_eq!(spares(&disk).len(), 1);
        let _still_open;
        match end {
            "close" => drop(pair.replica),
            "promotion" => {
                disk.set_capacity(Some(disk.used_bytes()));
                pair.replica.promote(u64::MAX).unwrap();
            }
            _ => {
                let shipper = WalShipper::new(pair.log.consumers());
                _still_open = catch_up(pair.replica, &shipper, "standby");
            }
        }
        assert_eq!(spares(&disk), [""; 0], "{end}");
        assert_eq!(last_segment(&disk).len(), reused_bytes / 8, "{end}");
    }
}

#[test]
fn a_write_that_finds_the_disk_full_takes_the_space_of_the_files() {
    let mut pair = Pair::new(0);
    pair.recycle();
    pair.disk.set_capacity(Some(pair.disk.used_bytes()));
    // More than the zeros that the replica may have written ahead.
    pair.append(10).unwrap();
    assert_eq!(spares(&pair.disk), [""; 0]);
    pair.disk.set_capacity(None);
    pair.check(&pair.disk.crash());
}
