//! Consumers, retention, truncation at both ends and power cuts, checked against a model.
//!
//! Every record has a unique id, so the model can tell two histories apart. Consumers `a` and `b`
//! have no limits, so the log must keep their records. Consumer `c` has a lag limit of zero, so the
//! log must not keep anything for it, and must tell it what it missed.

use std::collections::BTreeMap;
use std::time::Duration;

use ringwal::io::{Access, Storage};
use ringwal::{
    Batch, Builder, Consumer, ConsumerError, ConsumerOptions, Consumers, Error, Log, Position,
    Result, Retention, Seq, SimDisk, SimFault, TailFrom, Truncated,
};
use support::rng::Rng;

use crate::seeds;

const NAMES: [&str; 3] = ["a", "b", "c"];
const LIMITED: usize = 2;
const STEPS: u64 = 150;
const SEGMENT_BYTES: u64 = 64 << 10;

/// A sequence number that a consumer has reached, and the last record before it that no cut has
/// removed since.
#[derive(Clone, Copy, Debug)]
struct Mark {
    seq: u64,
    kept: u64,
}

impl Mark {
    fn at(seq: u64) -> Mark {
        Mark { seq, kept: seq }
    }
}

#[derive(Default)]
struct Model {
    /// What the cursor file may hold: several values after an interrupted call. `None` is no file.
    stored: Vec<Option<Mark>>,
    /// `restart_at` has skipped sequence numbers after the cursor.
    has_gap: bool,
    open: Option<Open>,
}

struct Open {
    consumer: Consumer,
    is_in_process: bool,
    returned: Mark,
    uncommitted: Vec<Position>,
}

struct World {
    rng: Rng,
    disk: SimDisk,
    builder: Builder,
    log: Log,
    /// Retention limits the size; otherwise it frees every sealed segment.
    is_by_bytes: bool,
    beyond_checkpoint: bool,
    ids: BTreeMap<u64, u64>,
    last: u64,
    next_id: u64,
    models: [Model; 3],
}

impl World {
    fn new(seed: u64) -> World {
        let (mut rng, disk) = (Rng::new(seed), SimDisk::new(seed));
        let (is_by_bytes, beyond_checkpoint) = (rng.percent(8), rng.percent(60));
        let retention = Retention::new().beyond_checkpoint(beyond_checkpoint);
        let builder = match is_by_bytes {
            true => Log::builder("sim").retention(retention.bytes(Retention::BYTES_MIN)),
            false => {
                Log::builder("sim").retention(retention.age(Duration::ZERO)).segment_bytes(8192)
            }
        };
        let builder = builder.batch_bytes(SEGMENT_BYTES as usize).shard(rng.pick(&[0, 3]).into());
        let log = builder.clone().disk(&disk).open().unwrap();
        let models = [(); 3].map(|()| Model { stored: vec![None], ..Model::default() });
        let (ids, last, next_id) = (BTreeMap::new(), 0, 0);
        World {
            rng,
            disk,
            builder,
            log,
            is_by_bytes,
            beyond_checkpoint,
            ids,
            last,
            next_id,
            models,
        }
    }

    fn first(&self) -> u64 {
        self.log.first_seq().get()
    }

    fn checkpoint(&self) -> u64 {
        self.log.last_checkpoint().map_or(0, |last| last.seq.get())
    }

    fn consumers(&self, is_in_process: bool) -> Consumers {
        match is_in_process {
            true => self.log.consumers(),
            false => self.builder.clone().disk(&self.disk).consumers(),
        }
    }

    fn step(&mut self) {
        let has_power_cut = self.rng.percent(8);
        if has_power_cut {
            let calls = self.rng.pick(&[4, 16, 48]);
            self.disk.fail_at(self.rng.below(calls), SimFault::PowerCut);
        }
        let who = self.rng.below(3) as usize;
        let is_open = self.models[who].open.is_some();
        let action = self.rng.below(if self.is_by_bytes { 150 } else { 100 });
        if seeds::number("RINGWAL_SIM_SEED").is_some() {
            let (first, last, stored) = (self.first(), self.last, &self.models[who].stored);
            eprintln!("{first}..={last}, action {action} of {who} {stored:?}, cut {has_power_cut}");
        }
        let outcome = match action {
            0..3 => self.cut(),
            3..4 => self.restart(who),
            4..12 => self.truncate(),
            12..20 => self.retain(),
            20..23 => {
                self.log.checkpoint(Seq::new(self.rng.between(self.checkpoint(), self.last)), "")
            }
            23..25 => self.log.rotate(),
            25..29 if is_open => {
                self.models[who].open = None;
                Ok(())
            }
            25..28 => self.reset(who),
            28..29 => self.remove(who),
            29..40 if !is_open && !has_power_cut => self.commit_and_die(who),
            29..45 if is_open => self.commit(who),
            40..70 if is_open => self.read(who),
            29..70 => self.open(who),
            _ => self.append(),
        };
        if has_power_cut {
            assert!(outcome.is_ok() || self.disk.is_off(), "{outcome:?}");
            self.recover();
        } else {
            outcome.unwrap();
        }
        for model in self.models[..LIMITED].iter().filter(|model| !model.has_gap) {
            let allows = |mark: &Option<Mark>| mark.is_none_or(|it| self.first() <= it.kept + 1);
            assert!(model.stored.iter().any(allows), "{:?} lost records", model.stored);
        }
    }

    fn recover(&mut self) {
        self.disk = self.disk.crash();
        self.disk.heal();
        self.models.iter_mut().for_each(|model| model.open = None);
        self.log = self.builder.clone().disk(&self.disk).open().unwrap();
        // An interrupted append, cut or restart may have taken effect.
        let last = self.log.durable_seq().get();
        if last < self.last {
            self.note_cut(last);
        }
        self.last = last;
        let listed = self.log.consumers().list().unwrap();
        for (model, name) in self.models.iter_mut().zip(NAMES) {
            let info = listed.iter().find(|info| info.name == name);
            let found = info.map(|info| info.committed.unwrap().seq().get());
            let is_valid = info.is_some_and(|info| info.error.is_none());
            let before = model.stored.clone();
            model.stored.retain(|mark| mark.map(|mark| mark.seq) == found);
            assert!(!model.stored.is_empty(), "{name} is at {found:?}, not in {before:?}");
            // An interrupted reset may have kept the number and changed the history.
            model.stored.sort_by_key(|mark| mark.map(|it| (it.kept == it.seq) != is_valid));
            model.stored.truncate(1);
        }
    }

    fn append(&mut self) -> Result<()> {
        let mut batch = Batch::new();
        for at in 1..=self.rng.between(1, 3) {
            self.next_id += 1;
            let mut record = self.next_id.to_le_bytes().to_vec();
            let bytes = if self.is_by_bytes { self.rng.between(15_000, 20_000) } else { 900 };
            record.resize(bytes as usize, 7);
            batch.push(record)?;
            self.ids.insert(self.last + at, self.next_id);
        }
        self.log.append(&batch)?;
        self.last = self.log.durable_seq().get();
        Ok(())
    }

    fn cut(&mut self) -> Result<()> {
        let min = (self.first() - 1).max(self.checkpoint()).max(self.last.saturating_sub(12));
        let seq = self.rng.between(min, self.last);
        self.log.truncate_after(Seq::new(seq))?;
        self.note_cut(seq);
        Ok(())
    }

    fn note_cut(&mut self, seq: u64) {
        self.last = seq;
        for model in &mut self.models {
            let returned = model.open.as_mut().map(|open| &mut open.returned);
            for mark in model.stored.iter_mut().flatten().chain(returned) {
                mark.kept = mark.kept.min(seq);
            }
        }
    }

    /// Whether the log may keep a record before `seq` for a consumer.
    fn may_hold_before(&self, seq: u64) -> bool {
        self.models.iter().enumerate().any(|(who, model)| {
            let needs = |it: &Mark| it.kept < it.seq || who != LIMITED && it.kept + 1 < seq;
            model.stored.iter().flatten().any(needs)
        })
    }

    fn restart(&mut self, gap: usize) -> Result<()> {
        let (first, end) = (self.first(), self.last + 1);
        let is_behind = |model: &Model| {
            let needs = |it: &Mark| it.kept + 1 < end && it.seq + 1 >= first;
            first < end && model.stored.iter().all(|mark| mark.as_ref().is_some_and(needs))
        };
        let must_refuse = self.models[..LIMITED].iter().any(is_behind);
        match self.log.restart_at(Seq::new(end + gap as u64), "") {
            Err(Error::Consumer(ConsumerError::Behind { .. })) => {
                // A cursor that cannot be read may need any record.
                assert!(self.may_hold_before(end) || self.disk.is_off());
                Ok(())
            }
            restarted => {
                assert!(!must_refuse || restarted.is_err());
                self.models.iter_mut().for_each(|model| model.has_gap |= gap > 0 && !must_refuse);
                self.last = restarted.map(|()| self.last + gap as u64)?;
                Ok(())
            }
        }
    }

    fn truncate(&mut self) -> Result<()> {
        let seq = self.rng.between(self.first(), self.last + 1);
        if self.is_by_bytes {
            return self.retain();
        }
        let freed = self.log.truncate_before(Seq::new(seq))?;
        self.check_freed(freed, seq);
        Ok(())
    }

    /// Nothing from `seq` on was freed, and everything else was, unless a consumer needs it.
    fn check_freed(&self, freed: Truncated, seq: u64) {
        assert!(freed.segments == 0 || freed.first_seq.get() <= seq, "{freed:?} passes {seq}");
        let oldest = self.log.segments().first().and_then(|segment| segment.last_seq);
        let is_exact = !self.is_by_bytes && !self.disk.is_off();
        if let Some(last) = oldest.filter(|last| last.get() < seq && is_exact) {
            assert!(freed.held_segments > 0 && self.may_hold_before(last.get() + 1), "{freed:?}");
        }
    }

    fn retain(&mut self) -> Result<()> {
        let freed = self.log.apply_retention()?;
        self.check_freed(
            freed,
            1 + if self.beyond_checkpoint { self.last } else { self.checkpoint() },
        );
        let sizes =
            self.disk.names().into_iter().map(|name| self.disk.content(&name).unwrap().len());
        if self.is_by_bytes && !self.disk.is_off() {
            let (bytes, limit) = (sizes.sum::<usize>() as u64, Retention::BYTES_MIN);
            assert!(freed.segments == 0 || bytes > limit - 5 * SEGMENT_BYTES, "{bytes} are left");
            assert!(
                bytes <= limit || freed.held_segments > 0 || !self.beyond_checkpoint,
                "{bytes}"
            );
        }
        Ok(())
    }

    /// Runs a call that stores `mark` in the cursor file, or may do so if it fails.
    fn storing<T>(&mut self, who: usize, mark: Option<Mark>, outcome: Result<T>) -> Result<T> {
        let model = &mut self.models[who];
        if outcome.is_ok() {
            model.stored.clear();
        }
        model.stored.push(mark);
        outcome
    }

    fn open(&mut self, who: usize) -> Result<()> {
        let is_in_process = self.rng.percent(50);
        let options = ConsumerOptions::new().lag_bytes_max((who == LIMITED).then_some(0));
        let opened = self.consumers(is_in_process).open_with(NAMES[who], options);
        // Of a commit that was never synced, the page cache has the new value.
        let stored = *self.models[who].stored.last().unwrap();
        let mark = stored.unwrap_or(Mark::at(self.first() - 1));
        if self.disk.is_off() {
            return self.storing(who, Some(mark), opened).map(drop);
        }
        self.models[who].stored = vec![Some(mark)];
        self.models[who].has_gap &= stored.is_some();
        match opened {
            Err(error) => self.check_refusal(who, mark, &error),
            Ok(consumer) => {
                assert!(mark.kept == mark.seq && mark.seq + 1 >= self.first(), "{mark:?}");
                assert_eq!(consumer.next_seq().get(), mark.seq + 1);
                let open = Open { consumer, is_in_process, returned: mark, uncommitted: vec![] };
                self.models[who].open = Some(open);
            }
        }
        Ok(())
    }

    /// The error is justified, and leads the consumer to no record after one that it has missed.
    fn check_refusal(&self, who: usize, mark: Mark, error: &Error) {
        let first = self.first();
        match error {
            Error::Consumer(ConsumerError::Lost { first_seq, last_seq, .. }) => {
                assert!(who == LIMITED || self.models[who].has_gap, "{error}");
                assert!(
                    mark.seq + 1 < first && first_seq.get() <= mark.kept + 1,
                    "{mark:?} {error}"
                );
                assert_eq!(last_seq.get(), first - 1);
            }
            Error::Diverged { seq, last_common, .. } => {
                assert!(mark.kept < mark.seq && seq.get() == mark.seq, "{mark:?} {error}");
                assert!(last_common.get() <= mark.kept.max(first - 1), "{mark:?} {error}");
                let is_exact = self.models[who].open.is_none() && mark.kept + 1 >= first;
                assert!(!is_exact || last_common.get() == mark.kept, "{mark:?} {error}");
            }
            other => panic!("{other}"),
        }
    }

    fn read(&mut self, who: usize) -> Result<()> {
        for _ in 0..self.rng.between(1, 12) {
            let open = self.models[who].open.as_mut().unwrap();
            let (returned, consumer) = (open.returned, &mut open.consumer);
            let read = match self.rng.percent(50) {
                true => consumer.next_batch_timeout(Duration::ZERO).map(Option::unwrap_or_default),
                false => consumer.next_timeout(Duration::ZERO).map(Vec::from_iter),
            };
            let records = match read {
                Err(error) if !self.disk.is_off() => {
                    self.check_refusal(who, returned, &error);
                    self.models[who].open = None;
                    return Ok(());
                }
                read => read?,
            };
            // In another process, the last batch waits for proof that it is durable.
            let unproven = if open.is_in_process { 0 } else { 3 };
            assert!(!records.is_empty() || returned.seq + unproven >= self.last, "{returned:?}");
            for record in records {
                let seq = open.returned.seq + 1;
                assert_eq!(record.seq().get(), seq);
                let is_current = record.data()[..8] == self.ids[&seq].to_le_bytes();
                let is_kept = open.returned.kept + 1 == seq && is_current && seq <= self.last;
                // In another process, a batch is checked for cuts when it is read from the file.
                assert!(is_kept || !open.is_in_process, "{:?}", open.returned);
                open.returned = Mark { seq, kept: if is_kept { seq } else { open.returned.kept } };
                open.uncommitted.push(record.position());
            }
        }
        Ok(())
    }

    fn commit(&mut self, who: usize) -> Result<()> {
        let open = self.models[who].open.as_mut().unwrap();
        let count = self.rng.between(1, 3 * open.uncommitted.len() as u64) as usize;
        let count = count.min(open.uncommitted.len());
        let Some(position) = open.uncommitted.drain(..count).next_back() else { return Ok(()) };
        let seq = position.seq().get();
        let mark = Mark { seq, kept: open.returned.kept.min(seq) };
        match open.consumer.commit(position) {
            Err(error) if !self.disk.is_off() => {
                self.check_refusal(who, mark, &error);
                Ok(())
            }
            committed => {
                assert!(mark.kept == seq || committed.is_err(), "{mark:?} was cut off");
                self.storing(who, Some(mark), committed)
            }
        }
    }

    /// Another process commits the last record, and is killed before its sync.
    fn commit_and_die(&mut self, who: usize) -> Result<()> {
        let [Some(_)] = self.models[who].stored[..] else { return Ok(()) };
        let fork = self.disk.fork();
        let Ok(mut consumer) = self.builder.clone().disk(&fork).consumers().open(NAMES[who]) else {
            return Ok(());
        };
        let records = std::iter::from_fn(|| consumer.next_timeout(Duration::ZERO).unwrap());
        let Some(last) = records.last() else { return Ok(()) };
        consumer.commit(last.position())?;
        let ending = format!("consumer-{}.cursor", NAMES[who]);
        let name = fork.names().into_iter().find(|name| name.ends_with(&ending)).unwrap();
        let file = self.disk.open(&name, Access::Write)?;
        // As an owner does, sync the file and then write the slot that is not current.
        file.sync()?;
        let bytes = self.disk.content(&name).unwrap();
        let generation = |slot: &[u8]| {
            // The last digest covers the whole slot, of which a power cut can garble just the end.
            let is_valid = blake3::hash(&slot[..480]).as_bytes()[..8] == slot[480..488];
            is_valid.then(|| u64::from_le_bytes(slot[8..16].try_into().unwrap()))
        };
        let at = if generation(&bytes[4096..]) > generation(&bytes) { 0 } else { 4096 };
        file.write_at(&fork.content(&name).unwrap()[..488], at)?;
        self.models[who].stored.push(Some(Mark::at(last.seq().get())));
        Ok(())
    }

    fn reset(&mut self, who: usize) -> Result<()> {
        let next = self.rng.between(self.first(), self.last + 1);
        let is_in_process = self.rng.percent(50);
        match self.consumers(is_in_process).reset(NAMES[who], TailFrom::Seq(Seq::new(next))) {
            Err(Error::Consumer(ConsumerError::NotFound { .. })) => {
                assert!(matches!(self.models[who].stored[..], [None]));
                Ok(())
            }
            reset => {
                self.models[who].has_gap &= reset.is_err();
                self.storing(who, Some(Mark::at(next - 1)), reset).map(drop)
            }
        }
    }

    fn remove(&mut self, who: usize) -> Result<()> {
        match self.log.consumers().remove(NAMES[who]) {
            Err(Error::Consumer(ConsumerError::NotFound { .. })) => Ok(()),
            removed => self.storing(who, None, removed),
        }
    }
}

// Checks promise 25.
#[test]
fn consumers_get_every_record_or_an_error_that_says_what_they_missed() {
    seeds::assert_each_seed(32, |seed| {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
    });
}

#[test]
fn a_consumer_continues_after_cuts_that_kept_its_records_and_were_forgotten() {
    let (builder, disk) = (Log::builder("sim"), SimDisk::new(1));
    let log = builder.clone().disk(&disk).open().unwrap();
    let read = log.append("read").unwrap();
    log.rotate().unwrap();
    log.append("cut").unwrap();
    let mut consumer = builder.disk(&disk).consumers().open("a").unwrap();
    let record = consumer.next_timeout(Duration::ZERO).unwrap().unwrap();
    consumer.commit(record.position()).unwrap();
    log.truncate_after(read).unwrap();
    assert_eq!(log.truncate_before(read.next()).unwrap().first_seq, read.next());
    log.append("cut again").unwrap();
    log.truncate_after(read).unwrap();
    log.append("kept").unwrap();
    log.close().unwrap();
    assert_eq!(consumer.next_timeout(Duration::ZERO).unwrap().unwrap().data(), b"kept");
}
