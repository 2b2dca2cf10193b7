//! What a writer and a shipper show each other without a sync: the durable watermark, and the
//! follower's last acknowledgement. The reader and the shipper see only the files, as other
//! processes do.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use ringwal::io::{Access, Storage};
use ringwal::replication::{Follower, SimSession, WalShipper};
use ringwal::{Builder, Durability, Log, Result, Seq, SimDisk, SimFault, Tail, TailFrom};
use support::rng::Rng;
use support::wire::Wire;

use crate::seeds;

const NAME: &str = "standby";
const WATERMARK: &str = "state.durable";
const ACK: &str = "consumer-standby.ack";

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(32_768).sync_after(None)
}

fn follower_on(disk: &SimDisk) -> Result<Follower> {
    Follower::new(builder().disk(disk).replica()?, NAME)
}

fn session_on(disk: &SimDisk) -> SimSession {
    WalShipper::new(builder().disk(disk).consumers()).stepped_session()
}

/// Lets the follower send this many requests. The session is left as the last one has found it.
fn ship(follower: &mut Follower, session: &mut SimSession, requests: u64) {
    let _cut_short = follower
        .follow(Wire::new(0, 0, requests, |it| session.reply(it)), |_| ControlFlow::Continue(()));
}

fn position(log: &Log) -> Option<u64> {
    WalShipper::new(log.consumers()).position(NAME).unwrap().map(Seq::get)
}

fn next_seq(tail: &mut Tail) -> Option<u64> {
    tail.next_timeout(Duration::ZERO).unwrap().map(|record| record.seq().get())
}

/// Puts a file back, as a killed process, a power cut or a copy of the directory may.
fn put_back(disk: &SimDisk, name: &str, content: &[u8]) {
    let _absent = disk.remove(name);
    disk.open(name, Access::Create).unwrap().write_at(content, 0).unwrap();
}

/// What the two machines have been promised.
#[derive(Default)]
struct Promises {
    /// The records that the reader has got.
    seen: BTreeMap<Seq, Vec<u8>>,
    /// The last record that a wait has confirmed.
    confirmed: Seq,
}

/// One life of the writer, which ends with a power cut of either machine or after its steps.
fn live(disk: &SimDisk, copy: &SimDisk, rng: &mut Rng, promises: &mut Promises) -> Result<Life> {
    let durability = rng.pick(&[Durability::Synced, Durability::Written]);
    let log = builder().durability(durability).disk(disk).open()?;
    let mut life = Life { show: Box::new(log.showing()), session: session_on(disk), log };
    let _cut = life.run(disk, copy, rng, promises).inspect_err(|error| {
        assert!(disk.is_off() || copy.is_off(), "{error}");
    });
    Ok(life)
}

/// The processes of the leader's machine. They remove their files if they end before the power.
struct Life {
    log: Log,
    show: Box<dyn FnMut()>,
    session: SimSession,
}

impl Life {
    fn run(
        &mut self,
        disk: &SimDisk,
        copy: &SimDisk,
        rng: &mut Rng,
        promises: &mut Promises,
    ) -> Result<()> {
        let log = &self.log;
        let mut tail = builder().disk(disk).tail(TailFrom::First)?;
        let mut follower = follower_on(copy)?;
        let waits = WalShipper::new(log.consumers());
        for _ in 0..rng.between(20, 120) {
            match rng.below(16) {
                0..=2 => drop(log.submit(rng.next_u64().to_le_bytes().repeat(9))?),
                3..=6 => drop(log.step()),
                7 => drop(log.flush()?),
                8..=10 => (self.show)(),
                11 | 12 => {
                    drop(std::mem::replace(&mut self.session, session_on(disk)));
                    ship(&mut follower, &mut self.session, rng.between(2, 5));
                }
                13 => self.session.commit()?,
                // Only the follower's cursor holds records, once it has one.
                14 if promises.confirmed > Seq::NONE => {
                    log.rotate()?;
                    log.truncate_before(tail.next_seq())?;
                }
                _ => {}
            }
            while let Some(record) = tail.next_timeout(Duration::ZERO)? {
                promises.seen.insert(record.seq(), record.into_data());
            }
            let last = waits.position(NAME)?.unwrap_or(Seq::NONE);
            if last > promises.confirmed {
                assert!(waits.wait_for(NAME, last, Duration::ZERO)?);
                promises.confirmed = last;
            }
        }
        Ok(())
    }
}

/// Checks both machines after the power has returned.
fn check(disk: &SimDisk, copy: &SimDisk, promises: &Promises) {
    let report = builder().disk(disk).verify().unwrap();
    assert!(report.corruption.is_none(), "{report}");
    // Before recovery, which would remove the file that the power cut has left.
    let mut tail = builder().disk(disk).tail(TailFrom::First).unwrap();
    std::iter::from_fn(|| next_seq(&mut tail)).for_each(drop);
    let log = builder().disk(&disk.fork()).open().unwrap();
    assert!(tail.next_seq() <= log.appended_seq().next());
    let read = |log: &Log| -> BTreeMap<_, _> {
        log.reader().unwrap().map(Result::unwrap).map(|it| (it.seq(), it.into_data())).collect()
    };
    let records = read(&log);
    for (seq, data) in promises.seen.range(log.first_seq()..) {
        assert_eq!(records.get(seq), Some(data), "the reader has got record {seq}");
    }
    if let Some(info) = log.consumers().list().unwrap().first() {
        assert!(info.error.is_none(), "{:?}", info.error);
    }
    let confirmed = promises.confirmed.max(Seq::new(position(&log).unwrap_or(0)));
    if confirmed > Seq::NONE {
        let copy = copy.fork();
        follower_on(&copy).unwrap().promote(u64::MAX).unwrap();
        let promoted = builder().disk(&copy).open().unwrap();
        assert!(promoted.durable_seq() >= confirmed, "record {confirmed} was confirmed");
        for (seq, data) in read(&promoted).range(log.first_seq()..) {
            assert_eq!(records.get(seq), Some(data), "the replica has record {seq}");
        }
    }
}

// Checks promises 24, 27 and 28.
#[test]
fn no_power_cut_undoes_what_a_reader_has_got_or_a_shipper_has_confirmed() {
    let mut fates = BTreeSet::new();
    seeds::assert_each_seed(60, |seed| {
        let mut rng = Rng::new(seed);
        let (mut disk, mut copy) = (SimDisk::new(seed), SimDisk::new(!seed));
        let mut promises = Promises::default();
        drop(builder().disk(&disk).open().unwrap());
        for _ in 0..4 {
            rng.pick(&[&disk, &disk, &copy]).fail_at(rng.below(6000), SimFault::PowerCut);
            let life = live(&disk, &copy, &mut rng, &mut promises);
            assert!(life.is_ok() || disk.is_off());
            let before = [WATERMARK, ACK].map(|name| (name, disk.content(name)));
            (disk, copy) = (disk.crash(), copy.crash());
            disk.heal();
            copy.heal();
            for (name, before) in before {
                let Some(before) = before.filter(|it| !it.is_empty()) else { continue };
                let fate = match disk.content(name) {
                    Some(after) if after == before => "kept",
                    Some(after) if after.iter().any(|byte| *byte != 0) => "torn or older",
                    _ => "lost",
                };
                fates.insert((name, fate));
            }
            check(&disk, &copy, &promises);
        }
    });
    assert!(fates.len() == 6 || seeds::number("RINGWAL_SIM_SEED").is_some(), "{fates:?}");
}

#[test]
fn a_watermark_says_nothing_about_records_that_reuse_its_numbers() {
    for reopens in [false, true] {
        let disk = SimDisk::new(1);
        let mut log = builder().disk(&disk).open().unwrap();
        let mut show = log.showing();
        for _ in 0..5 {
            log.append("old").unwrap();
        }
        show();
        let shown = disk.content(WATERMARK).unwrap();
        log.truncate_after(Seq::new(2)).unwrap();
        if reopens {
            log.close().unwrap();
            log = builder().disk(&disk).open().unwrap();
            assert_eq!(disk.content(WATERMARK), None, "an open removes a leftover");
        }
        log.append("new").unwrap();
        log.at(Durability::Written).append("not durable").unwrap();
        put_back(&disk, WATERMARK, &shown);
        let mut tail = builder().disk(&disk).tail(Seq::new(3)).unwrap();
        assert_eq!([next_seq(&mut tail), next_seq(&mut tail)], [Some(3), None]);
    }
}

#[test]
fn a_watermark_that_is_ahead_of_the_segment_or_damaged_is_no_damage() {
    let disk = SimDisk::new(1);
    let log = builder().disk(&disk).open().unwrap();
    let mut show = log.showing();
    log.append("one").unwrap();
    let copy = disk.fork();
    log.append("two").unwrap();
    show();
    let shown = disk.content(WATERMARK).unwrap();
    let records_with = |content: &[u8]| {
        put_back(&copy, WATERMARK, content);
        assert!(builder().disk(&copy).verify().unwrap().corruption.is_none());
        let mut tail = builder().disk(&copy).tail(TailFrom::First).unwrap();
        std::iter::from_fn(|| next_seq(&mut tail)).count()
    };
    assert_eq!(records_with(&shown), 1);
    for at in 0..shown.len() {
        let mut damaged = shown.clone();
        damaged[at] ^= 1;
        assert_eq!((records_with(&damaged), records_with(&shown[..at])), (0, 0));
    }
}

#[test]
fn a_tail_reads_little_for_a_lone_record() {
    let disk = SimDisk::new(1);
    let log = Log::builder("sim").disk(&disk).open().unwrap();
    let mut show = log.showing();
    let mut tail = builder().disk(&disk).tail(TailFrom::First).unwrap();
    let mut calls_for_one = || {
        let seq = log.append("record").unwrap().get();
        show();
        let before = disk.calls();
        assert_eq!([next_seq(&mut tail), next_seq(&mut tail)], [Some(seq), None]);
        disk.calls() - before
    };
    let fewest = (0..8).map(|_| calls_for_one()).min().unwrap();
    assert!(fewest <= 10, "{fewest} calls");
}

/// A follower that has three records, of which its cursor has none.
struct Acknowledged {
    disk: SimDisk,
    log: Log,
    /// The content of the file that shows them.
    ack: Vec<u8>,
}

impl Acknowledged {
    fn new() -> Acknowledged {
        let disk = SimDisk::new(1);
        let log = builder().disk(&disk).open().unwrap();
        let mut show = log.showing();
        for _ in 0..3 {
            log.append("record").unwrap();
            log.rotate().unwrap();
        }
        log.truncate_after(Seq::new(2)).unwrap();
        log.append("record").unwrap();
        show();
        let mut session = session_on(&disk);
        let mut follower = follower_on(&SimDisk::new(2)).unwrap();
        ship(&mut follower, &mut session, 8);
        let ack = disk.content(ACK).unwrap();
        drop(session);
        assert_eq!(position(&log), Some(0), "a session removes its file");
        put_back(&disk, ACK, &ack);
        assert_eq!(position(&log), Some(3));
        Acknowledged { disk, log, ack }
    }

    /// The position after `change`, if the file outlives that.
    fn position_after(&self, change: impl FnOnce(&Log)) -> Option<u64> {
        change(&self.log);
        put_back(&self.disk, ACK, &self.ack);
        position(&self.log)
    }

    /// Connects an empty replica, which gets no further than its first update.
    fn connect_another(&self) {
        ship(&mut follower_on(&SimDisk::new(3)).unwrap(), &mut session_on(&self.disk), 2);
    }
}

#[test]
fn a_repeated_acknowledgement_writes_nothing() {
    let writes_in = |requests| {
        let disk = SimDisk::new(1);
        let log = builder().disk(&disk).open().unwrap();
        let mut show = log.showing();
        log.append("record").unwrap();
        show();
        disk.start_trace();
        ship(&mut follower_on(&SimDisk::new(2)).unwrap(), &mut session_on(&disk), requests);
        disk.trace().iter().filter(|call| call.contains(ACK)).count()
    };
    assert!(writes_in(4) > 0);
    assert_eq!(writes_in(12), writes_in(4));
}

#[test]
fn an_incomplete_replica_is_not_shown_as_confirmed() {
    let confirmed_after = |requests| {
        let disk = SimDisk::new(1);
        let log = builder().disk(&disk).open().unwrap();
        let mut show = log.showing();
        // An update ends with its segment. The replica is incomplete until it has the checkpoint.
        for _ in 0..3 {
            log.append("record").unwrap();
            log.rotate().unwrap();
        }
        log.checkpoint(Seq::new(3), "state").unwrap();
        log.append("record").unwrap();
        show();
        let mut session = session_on(&disk);
        ship(&mut follower_on(&SimDisk::new(2)).unwrap(), &mut session, requests);
        disk.content(ACK).and(position(&log))
    };
    let mut confirmed = BTreeSet::from_iter((1..12).filter_map(confirmed_after));
    // The replica may acknowledge record 3 on its own.
    confirmed.remove(&3);
    assert_eq!(confirmed, BTreeSet::from([0, 4]));
}

#[test]
fn a_shown_acknowledgement_frees_nothing() {
    let Acknowledged { log, .. } = Acknowledged::new();
    assert_eq!(log.truncate_before(Seq::new(3)).unwrap().held_segments, 2);
    assert_eq!(log.first_seq(), Seq::FIRST);
}

#[test]
fn a_shown_acknowledgement_is_void_after_a_removal_a_reset_a_cut_or_a_new_connection() {
    let it = Acknowledged::new();
    let remove = |log: &Log| {
        log.consumers().remove(NAME).unwrap();
        assert_eq!(it.disk.content(ACK), None);
    };
    assert_eq!(it.position_after(remove), None);
    assert_eq!(it.position_after(|_| it.connect_another()), Some(0));

    let reset = |log: &Log| {
        log.consumers().reset(NAME, TailFrom::First).unwrap();
    };
    assert_eq!(Acknowledged::new().position_after(reset), Some(0));

    let it = Acknowledged::new();
    let cut = |log: &Log| {
        log.truncate_after(Seq::FIRST).unwrap();
        log.append("another").unwrap();
    };
    assert_eq!(it.position_after(cut), Some(1));
    let waited = WalShipper::new(it.log.consumers()).wait_for(NAME, Seq::new(2), Duration::ZERO);
    assert!(!waited.unwrap());

    let it = Acknowledged::new();
    assert_eq!(it.position_after(|_| it.connect_another()), Some(0));
}
