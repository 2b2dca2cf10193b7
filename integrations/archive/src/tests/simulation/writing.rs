//! What a writer does to its log, and what accidents and operators do to its files.

use ringwal::io::{Access, Storage};
use ringwal::kv::DataWal;
use ringwal::{
    Batch, ConsumerError, Durability, Error, Kind, Log, MachineError, RecoveryPolicy, Result, Seq,
    SimDisk,
};

use super::machine::{Machine, Open};
use super::tree::{Fact, Id, Knowledge};
use super::{Event, STANDBY, World};

/// A backup or a file copy of a log.
pub(super) struct Image {
    disk: SimDisk,
    tip: Id,
    knows: Knowledge,
    is_backup: bool,
}

fn checkpoint_of(log: &Log) -> u64 {
    log.last_checkpoint().map_or(0, |last| last.seq.get())
}

impl World {
    /// One random change of a log. None may wait for a copy, which shares this thread.
    pub(super) fn write(&mut self, at: usize) {
        let choice = self.rng.below(100);
        let outcome = match &self.service(at).open {
            Open::Kv(store) => {
                let store = store.clone();
                self.run(at, |world| match choice {
                    0..25 => store.compact().map(drop),
                    _ => world.put(at, &store),
                })
            }
            Open::Streams(streams) => {
                let streams = streams.clone();
                self.write_streams(at, &streams)
            }
            Open::Machine(table) => {
                let table = table.clone();
                self.run(at, |world| match choice {
                    0..30 => world.snapshot(at, &table),
                    _ => world.execute(at, &table),
                })
            }
            Open::Raw(log) => {
                let log = log.clone();
                match choice {
                    0..13 if self.faults.cuts => self.cut(at, &log),
                    13 if self.faults.limits => self.restart(at, &log),
                    14..24 if self.has_retention => self.expire(at, &log),
                    // Unlike the other ways to free records, the age limit needs time.
                    24..32 if self.has_retention && self.faults.clocks => self.expire(at, &log),
                    14..34 => self.run(at, |world| world.free(at, &log)),
                    _ => self.run(at, |world| world.append(at, &log)),
                }
            }
        };
        note!(self, "write {choice}: {}", self.show(at));
        outcome.transpose().unwrap();
    }

    fn put(&mut self, at: usize, store: &DataWal) -> Result<()> {
        let (machine, is_synced) = (&mut self.machines[at], self.rng.percent(70));
        let store = store.at(if is_synced { Durability::Synced } else { Durability::Written });
        let key = self.rng.below(machine.content.len() as u64) as usize;
        if machine.content[key] != 0 && self.rng.percent(20) {
            machine.content[key] = 0;
            store.delete([key as u8])?;
        } else {
            machine.content[key] = self.rng.next_u64() | 1;
            store.put([key as u8], machine.content[key].to_le_bytes())?;
        }
        if is_synced {
            machine.durable = self.tree[machine.tip].seq + 1;
        }
        Ok(())
    }

    fn append(&mut self, at: usize, log: &Log) -> Result<()> {
        if log.appended_seq().get() == self.tree[self.machines[at].tip].seq {
            self.machines[at].appended = self.time.now;
        }
        let mut batch = Batch::new();
        for _ in 0..self.rng.between(1, 3) {
            batch.push(self.rng.next_u64().to_le_bytes())?;
        }
        let durability = match self.rng.below(10) {
            0 => Durability::Queued,
            1 | 2 => Durability::Written,
            _ => Durability::Synced,
        };
        log.at(durability).append(&batch).map(drop)
    }

    /// Appends to a new segment, if the log is a raw one.
    pub(super) fn append_segment(&mut self, at: usize) {
        self.flush(at);
        let Open::Raw(log) = &self.service(at).open else { return };
        let log = log.clone();
        let appended = self.run(at, |world| log.rotate().and_then(|_| world.append(at, &log)));
        appended.transpose().unwrap();
    }

    /// Makes every record of a writer durable.
    pub(super) fn flush(&mut self, at: usize) {
        match &self.service(at).open {
            Open::Raw(log) => log.flush().map(drop).unwrap(),
            Open::Kv(store) => store.fsync().unwrap(),
            Open::Streams(streams) => streams.flush().unwrap(),
            // Each of its calls has waited for its records.
            Open::Machine(_) => {}
        }
        self.observe(at);
        self.note_durable(at, self.tree[self.machines[at].tip].seq);
    }

    /// Frees records, without retention up to a new checkpoint whose payload names its record.
    fn free(&mut self, at: usize, log: &Log) -> Result<()> {
        let Machine { tip, durable, .. } = self.machines[at];
        let seq = self.rng.between(checkpoint_of(log).max(durable.saturating_sub(8)), durable);
        if self.rng.percent(30) {
            log.rotate()?;
        }
        if self.has_retention {
            return log.truncate_before(Seq::new(seq + 1)).map(drop);
        }
        let Some(position) = self.tree[self.tree.at(tip, seq)].position else { return Ok(()) };
        log.checkpoint_and_truncate(Seq::new(seq), position.to_bytes()).map(drop)
    }

    fn restart(&mut self, at: usize, log: &Log) -> Option<Result<()>> {
        // `restart_at` writes the queued records and frees them before the model can see them, but
        // a reader that has their segment open still gets them.
        if log.appended_seq() > log.written_seq() {
            let outer = self.time.shown;
            self.show_clock(at);
            self.flush(at);
            self.show_clock(outer);
        }
        self.run(at, |world| {
            let seq = Seq::new(log.appended_seq().get() + world.rng.between(1, 3));
            match log.restart_at(seq, "") {
                Err(Error::Consumer(ConsumerError::Behind { .. })) => Ok(()),
                restarted => restarted,
            }
        })
    }

    pub(super) fn cut(&mut self, at: usize, log: &Log) -> Option<Result<()>> {
        let Machine { tip, first, durable, .. } = self.machines[at];
        let last = self.tree[tip].seq;
        let min = checkpoint_of(log).max(first - 1).max(last.saturating_sub(6));
        let seq = self.rng.between(min, last);
        note!(self, "cut {} after {seq}", self.show(at));
        self.machines[at].durable = durable.min(seq);
        let outcome = self.run(at, |_| log.truncate_after(Seq::new(seq)).map(drop));
        let machine = &mut self.machines[at];
        if self.tree[machine.tip].seq <= seq {
            for id in self.tree.lacking(tip, seq + 1, machine.tip) {
                self.tree[id].is_cut = true;
                // A power cut before the truncation also removes the records that are not durable.
                if outcome.is_some() || self.tree[id].seq <= durable {
                    machine.knows.add(Fact::Cut(id));
                }
            }
        }
        outcome
    }

    /// Makes a backup of a running log, or a snapshot of its files, which the log cannot notice.
    pub(super) fn save_image(&mut self, at: usize) {
        let is_backup = self.rng.percent(50);
        self.save_image_as(at, is_backup);
    }

    pub(super) fn save_image_as(&mut self, at: usize, is_backup: bool) {
        let Machine { disk, tip, knows, .. } = &self.machines[at];
        let mut image = Image { disk: disk.fork(), tip: *tip, knows: knows.clone(), is_backup };
        if is_backup {
            image.disk = SimDisk::new(self.rng.next_u64());
            self.builder().disk(disk).backup_to_disk(&image.disk).unwrap();
            image.knows.add(Fact::Copied(self.rng.next_u64()));
            self.assert_has_consumers(disk, &image.disk, true);
        }
        if self.kind == Kind::Machine {
            let last = self.assert_opens(&image.disk.fork(), image.tip);
            assert!(last >= self.machines[at].durable, "9: an image lacks a command");
        }
        note!(self, "image {} of {}; backup: {is_backup}", self.images.len(), self.show(at));
        self.images.push(image);
    }

    /// Puts an image in the place of the leader, or starts it as a stray on machine `other`.
    pub(super) fn restore_image(&mut self, other: usize) {
        let number = self.rng.below(self.images.len() as u64) as usize;
        if self.images.is_empty() {
            return self.save_image(self.leader);
        }
        let at = if self.rng.percent(75) { self.leader } else { other };
        self.restore_onto_machine(number, at);
    }

    pub(super) fn restore_onto_machine(&mut self, number: usize, at: usize) {
        let image = &self.images[number];
        let mut machine = Machine::on(image.disk.fork(), image.tip, image.knows.clone());
        let keeps_cursors = at == self.leader && self.rng.percent(40);
        if image.is_backup && self.rng.percent(60) {
            let old = self.machines[at].disk.fork();
            self.keep_consumers(at, &old, &mut machine, Event::ReplacedByBackup);
        } else if keeps_cursors {
            copy_cursors(&self.machines[at].disk, &machine.disk);
            self.reset_cursors_that_prove_a_loss(&machine.disk);
            machine.knows.forget_cursors();
        }
        self.replace(at, machine);
        note!(self, "image {number} becomes {}; keeps cursors: {keeps_cursors}", self.show(at));
    }

    /// Damages the last batches of a log, and lets recovery cut the log there.
    pub(super) fn damage(&mut self, at: usize) {
        self.flush(at);
        let Machine { disk, tip, knows, .. } = &self.machines[at];
        let (disk, tip, knows) = (disk.fork(), *tip, knows.clone());
        let Some(name) = disk.names().into_iter().rfind(|it| it.ends_with(".seg")) else { return };
        let bytes = disk.content(&name).unwrap();
        let batches = bytes.chunks(512).take_while(|block| block.get(..4) == bytes.get(..4));
        let count = batches.count() as u64;
        for offset in (self.rng.below(count)..count).map(|batch| 512 * batch + 72) {
            let Some(byte) = bytes.get(offset as usize) else { return };
            disk.damage(&name, offset, &[!byte]);
        }
        self.show_clock(at);
        if self.rng.percent(50) {
            self.reset_cursors_that_prove_a_loss(&disk);
        }
        // Damage before a valid batch, to the copies of a compaction, or to the only snapshot needs a
        // salvage.
        let open = match self.open(&disk, RecoveryPolicy::TolerateTail) {
            Err(Error::Corrupt(_) | Error::Machine(MachineError::Missing { .. })) => return,
            opened => opened.unwrap(),
        };
        let content = self.tree[self.tree.at(tip, open.recovered_seq())].content;
        if !matches!(self.kind, Kind::Kv | Kind::Streams) || open.content() == Some(content) {
            self.replace(at, Machine::on(disk.kill(), tip, knows));
            note!(self, "damage leaves {}", self.show(at));
        }
    }

    /// Makes a machine forget its history.
    pub(super) fn damage_history(&mut self) {
        let at = self.rng.below(STANDBY as u64 + 1) as usize;
        note!(self, "{} loses its history", self.show(at));
        let machine = &mut self.machines[at];
        machine.stop(false);
        for name in machine.disk.names().iter().filter(|name| name.ends_with("history")) {
            match self.rng.percent(50) {
                true => machine.disk.remove(name).and_then(|()| machine.disk.sync_dir()).unwrap(),
                false => {
                    let bytes = machine.disk.content(name).unwrap().len();
                    machine.disk.damage(name, 0, &vec![7; bytes]);
                }
            }
        }
        machine.knows.sure.retain(|fact| matches!(fact, Fact::Cursor(_)));
        self.boot(at);
    }
}

/// Leaves the newer cursors in a directory that is restored from an older copy.
fn copy_cursors(from: &SimDisk, to: &SimDisk) {
    for name in from.names().iter().filter(|name| name.ends_with(".cursor")) {
        let _may_be_missing = to.remove(name);
        let file = to.open(name, Access::Create).unwrap();
        file.write_at(&from.content(name).unwrap(), 0).and_then(|()| file.sync()).unwrap();
    }
    to.sync_dir().unwrap();
}
