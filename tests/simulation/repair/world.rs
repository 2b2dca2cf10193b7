//! A random log of any kind, a copy of it, and damage to either.

use std::path::Path;
use std::time::Duration;

use ringwal::io::{Access, Storage};
use ringwal::kv::DataWal;
use ringwal::replication::{Follower, WalShipper};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{
    Batch, Builder, CopiedRecord, Durability, Kind, Log, Record, Repair, Result, Seq, SimDisk,
    TailFrom,
};
use support::rng::Rng;
use support::wire::Wire;

const SEGMENT_BYTES: u64 = 16 << 10;

pub(super) const KINDS: [Kind; 7] =
    [Kind::Raw, Kind::Raw, Kind::Raw, Kind::Events, Kind::Kv, Kind::Streams, Kind::Machine];

/// Opens a log of any kind.
pub(super) fn builder() -> Builder {
    let builder = Log::builder("sim").kind(None).segment_bytes(SEGMENT_BYTES);
    builder.batch_bytes(8192).queue_bytes(64 << 10)
}

/// The records of a sound log that is closed.
pub(super) fn records(disk: &SimDisk) -> Vec<Record> {
    let mut tail = builder().disk(disk).tail(TailFrom::First).unwrap();
    std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap()).collect()
}

/// Whether the two records are neighbours in one batch.
pub(super) fn is_one_batch(before: &Record, after: &Record) -> bool {
    before.record_ref().next(after.record_ref().bytes()) == after.record_ref()
}

pub(super) fn segments(disk: &SimDisk) -> Vec<String> {
    disk.names().into_iter().filter(|name| name.ends_with(".seg")).collect()
}

pub(super) fn follow(leader: &SimDisk, replica: &SimDisk) {
    let mut follower = Follower::new(builder().disk(replica).replica().unwrap(), "db2").unwrap();
    let mut session = WalShipper::new(builder().disk(leader).consumers()).stepped_session();
    follower.catch_up(Wire::perfect(|request| session.reply(request))).unwrap();
}

pub(super) fn backup(disk: &SimDisk) -> SimDisk {
    let backup = SimDisk::new(0);
    builder().disk(disk).backup_to_disk(&backup).unwrap();
    backup
}

/// Rebuilds the log as a restore from the archive does: with another id, and without padding.
pub(super) fn restore(disk: &SimDisk) -> SimDisk {
    let source = builder().disk(disk).consumers();
    let identity = source.identity().unwrap();
    let first_seq = Seq::new(source.state().unwrap().first_seq);
    let restored = SimDisk::new(0);
    let new = builder().kind(identity.kind).segment_bytes(8192);
    let mut new = new.disk(&restored).rebuild(first_seq).unwrap();
    new.restores(identity, source.history().unwrap());
    for batch in records(disk).chunk_by(is_one_batch) {
        new.push(batch[0].time_nanos(), batch.iter().map(Record::data)).unwrap();
    }
    new.finish().unwrap();
    restored
}

/// Repairs `disk` from these consecutive records of `copy`, as from an export of them.
fn repair_from_export(disk: &SimDisk, copy: &SimDisk, part: (usize, usize)) -> Result<Repair> {
    let source = builder().disk(copy).consumers();
    let mut repair = builder().disk(disk).begin_repair(false, &|_, _| ())?;
    repair.use_copy(Path::new("export"), source.identity()?.id, source.history()?)?;
    let all = records(copy);
    for (at, record) in all.iter().enumerate().take(part.1).skip(part.0) {
        repair.push(CopiedRecord {
            seq: record.seq().get(),
            time_nanos: record.time_nanos(),
            data: record.data(),
            starts_batch: at == 0 || !is_one_batch(&all[at - 1], record),
            ends_batch: all.get(at + 1).is_none_or(|next| !is_one_batch(record, next)),
        })?;
    }
    repair.finish()
}

#[cfg(feature = "machine")]
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Lengths(Vec<usize>);

#[cfg(feature = "machine")]
impl ringwal::machine::StateMachine for Lengths {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, text: &String) {
        self.0.push(text.len());
    }
}

fn text(rng: &mut Rng) -> String {
    let bytes = if rng.percent(10) { rng.below(3000) } else { rng.below(200) };
    format!("{:016x}{}", rng.next_u64(), "x".repeat(bytes as usize))
}

/// What a writer has done.
pub(super) struct Run {
    has_cut: bool,
    /// The disk as a kill just before the close would have left it.
    pub(super) killed: SimDisk,
}

/// Opens the log, writes to it, and closes it.
pub(super) fn write(disk: &SimDisk, kind: Kind, durability: Durability, rng: &mut Rng) -> Run {
    let steps = rng.between(5, 50);
    let killed;
    match kind {
        Kind::Events => {
            let config = WalConfig {
                dir: "sim".into(),
                segment_size: SEGMENT_BYTES,
                ..WalConfig::default()
            };
            let (wal, _, _) = WalHandle::builder(config).disk(disk).open().unwrap();
            for _ in 0..steps {
                let entity_id = rng.next_u64();
                let event =
                    SignalEvent { entity_id, signal_type: 1, weight: 1.0, timestamp_nanos: 1 };
                wal.append(event).unwrap();
            }
            killed = disk.fork();
            wal.shutdown().unwrap();
        }
        Kind::Kv => {
            let store = DataWal::builder("sim").segment_bytes(SEGMENT_BYTES).durability(durability);
            let store = store.disk(disk.holding_compaction()).open().unwrap();
            for _ in 0..steps {
                store.put(rng.below(20).to_string(), text(rng)).unwrap();
            }
            if rng.percent(20) {
                store.compact().unwrap();
            }
            killed = disk.fork();
            store.close().unwrap();
        }
        Kind::Streams => {
            let streams = Streams::builder("sim").segment_bytes(SEGMENT_BYTES);
            let streams =
                streams.durability(durability).disk(disk.holding_compaction()).open().unwrap();
            for _ in 0..steps {
                streams.stream(rng.below(3)).unwrap().append(text(rng)).unwrap();
            }
            killed = disk.fork();
            streams.close().unwrap();
        }
        #[cfg(feature = "machine")]
        Kind::Machine => {
            let machine = ringwal::machine::Durable::<Lengths>::builder("sim");
            let machine = machine.segment_bytes(SEGMENT_BYTES).disk(disk).open().unwrap();
            for _ in 0..steps {
                machine.execute(&text(rng)).unwrap();
            }
            killed = disk.fork();
            machine.close().unwrap();
        }
        _ => return write_raw(disk, durability, steps, rng),
    }
    Run { has_cut: false, killed }
}

fn write_raw(disk: &SimDisk, durability: Durability, steps: u64, rng: &mut Rng) -> Run {
    let log = builder().kind(Some(Kind::Raw)).durability(durability).disk(disk).open().unwrap();
    let mut has_cut = false;
    for _ in 0..steps {
        let last_seq = log.appended_seq().get();
        match rng.below(100) {
            0..3 if last_seq > log.first_seq().get() + 5 => {
                log.flush().unwrap();
                log.truncate_after(Seq::new(last_seq - rng.between(1, 5))).unwrap();
                has_cut = true;
            }
            3..5 => log.rotate().unwrap(),
            5 if last_seq > 20 => {
                log.flush().unwrap();
                log.checkpoint_and_truncate(Seq::new(last_seq - 10), "").unwrap();
            }
            6..25 => drop(log.flush().unwrap()),
            25..50 => {
                let mut batch = Batch::new();
                (0..rng.between(2, 4)).for_each(|_| _ = batch.push(text(rng)));
                log.append(&batch).unwrap();
            }
            _ => drop(log.append(text(rng)).unwrap()),
        }
    }
    let killed = disk.fork();
    log.close().unwrap();
    Run { has_cut, killed }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyKind {
    Backup,
    Replica,
    Restore,
    /// The damaged log is the replica of this one.
    Leader,
}

pub(super) struct World {
    pub(super) log: SimDisk,
    /// The records of the log before its damage.
    pub(super) original: Vec<Record>,
    /// A backup of all of them.
    pub(super) whole: SimDisk,
    pub(super) copy: SimDisk,
    pub(super) copy_kind: CopyKind,
    /// The copy is offered as an export of the records with these indexes.
    pub(super) export: Option<(usize, usize)>,
    /// The copy may have records that the log never had, or has removed.
    pub(super) may_differ: bool,
    /// The copy has exactly the log's records.
    pub(super) is_complete: bool,
    /// A misdirected write has put valid batches at another offset of their segment.
    pub(super) is_misdirected: bool,
}

impl World {
    pub(super) fn new(rng: &mut Rng) -> World {
        use CopyKind::{Backup, Leader, Replica, Restore};
        let kind = rng.pick(&KINDS);
        let layouts = [Durability::Synced, Durability::Written];
        let mut durability = rng.pick(&layouts);
        let copy_kind = rng.pick(&[Backup, Replica, Restore, Leader]);
        let [mut log, mut copy] = [0, 1].map(|_| SimDisk::new(rng.next_u64()));
        log.set_unit(rng.pick(&[512, 4096]));
        copy.set_unit(rng.pick(&[512, 4096]));

        let rounds = rng.between(1, 3);
        let copied =
            if copy_kind == Leader || rng.percent(60) { rounds } else { rng.between(1, rounds) };
        let mut may_differ = false;
        for round in 1..=rounds {
            if rng.percent(15) {
                durability = rng.pick(&layouts);
            }
            may_differ |= write(&log, kind, durability, rng).has_cut && round > copied;
            match copy_kind {
                Replica | Leader if round <= copied => follow(&log, &copy),
                Backup if round == copied => copy = backup(&log),
                Restore if round == copied => copy = restore(&log),
                _ => {}
            }
        }
        let mut is_complete = copied == rounds;
        if copy_kind == Leader {
            std::mem::swap(&mut log, &mut copy);
        }
        if rng.percent(if is_complete { 15 } else { 60 }) {
            if copy_kind == Replica {
                builder().disk(&copy).replica().unwrap().promote(u64::MAX).unwrap();
            }
            write(&copy, kind, durability, rng);
            may_differ = true;
            is_complete = false;
        }
        let mut export = rng.percent(30).then_some((0, usize::MAX));
        if rng.percent(25) {
            is_complete = false;
            let count = records(&copy).len() as u64;
            match &mut export {
                Some(part) => {
                    *part = (rng.below(count / 2) as usize, rng.between(count / 2, count) as usize)
                }
                None => _ = damage(&copy, rng),
            }
        }
        let original = records(&log);
        // Each of the two frees its segments by itself.
        let first_seq = |disk| builder().disk(disk).consumers().state().unwrap().first_seq;
        is_complete &= first_seq(&copy) <= first_seq(&log);
        let whole = backup(&log);
        println!("{kind:?}, {copy_kind:?}, export {export:?}, segments {:?}", segments(&log));
        let mut is_misdirected = false;
        for _ in 0..rng.between(1, 3) {
            is_misdirected |= damage(&log, rng);
        }
        World {
            log,
            original,
            whole,
            copy,
            copy_kind,
            export,
            may_differ,
            is_complete,
            is_misdirected,
        }
    }

    /// Repairs `disk`, which has the log, from the copy.
    pub(super) fn repair(&self, disk: &SimDisk) -> Result<Repair> {
        match self.export {
            Some(part) => repair_from_export(disk, &self.copy, part),
            None => builder().disk(disk).repair_from_disk(&self.copy),
        }
    }
}

/// Damages one segment as a disk or a careless program does. Returns whether that was a misdirected
/// write.
fn damage(disk: &SimDisk, rng: &mut Rng) -> bool {
    let names = segments(disk);
    let Some(name) = names.get(rng.below(names.len() as u64) as usize) else { return false };
    let bytes = disk.content(name).unwrap();
    if bytes.is_empty() {
        return false;
    }
    let at = rng.below(bytes.len() as u64);
    let sector = at - at % 512;
    let sectors = (rng.between(1, 20) * 512).min(bytes.len() as u64 - sector) as usize;
    let how = rng.below(7);
    println!("damage {how} in {name} of {} bytes, at {at}, for {sectors} bytes", bytes.len());
    match how {
        0 | 1 => {
            // Padding would take most flips.
            let is_used = |at: &usize| !b"\0~".contains(&bytes[*at]);
            let at = (0..=at as usize).rfind(is_used).unwrap_or(0);
            let at = at.saturating_sub(rng.below(100) as usize);
            disk.damage(name, at as u64, &[bytes[at] ^ 1 << rng.below(8)]);
        }
        2 => disk.damage(name, sector, &vec![0; sectors]),
        3 => disk.damage(name, sector, &Vec::from_iter((0..sectors).map(|_| rng.next_u64() as u8))),
        4 => {
            let file = disk.open(name, Access::Write).unwrap();
            file.set_bytes(rng.pick(&[0, sector, at])).and_then(|()| file.sync()).unwrap();
        }
        5 => disk.remove(name).and_then(|()| disk.sync_dir()).unwrap(),
        _ => {
            let from = rng.below(bytes.len() as u64 / 512) as usize * 512;
            let misdirected = &bytes[from..bytes.len().min(from + sectors.min(1024))];
            disk.damage(name, sector, misdirected);
            return true;
        }
    }
    false
}
