//! Randomized runs of streams on a simulated disk with power cuts, checked against a model.

use std::panic::{AssertUnwindSafe, catch_unwind};

use ringwal::streams::{Entries, StreamId, Streams};
use ringwal::{Commit, Error, SimDisk, SimFault};

use support::rng::Rng;

use crate::seeds;
use crate::steps::{cut_during_open, is_a_past_state, perhaps_fail};
use support::stream_model::{Act, Change, Model, apply, batch_of, change, contents};

mod erasures;

const SEGMENT_BYTES: u64 = 4096;

fn open(disk: &SimDisk) -> ringwal::Result<Streams> {
    // Without a cache, reads go to the disk.
    let builder = Streams::builder("sim").segment_bytes(SEGMENT_BYTES).cache_bytes(0);
    builder.disk(disk.holding_compaction()).open()
}

/// The streams that a run writes to.
fn ids() -> Vec<StreamId> {
    let named = (6..8).map(|n| StreamId::from(format!("stream {n}")));
    (0..6).map(StreamId::from).chain(named).collect()
}

/// Polls a future and steps the log, alternately.
fn run<T>(streams: &Streams, future: impl Future<Output = T>) -> T {
    support::executor::run_stepped(|| streams.step(), future)
}

/// Applies a change with a blocking, an async or a submitting call.
fn carry_out(streams: &Streams, change: &Change, way: u64) -> ringwal::Result<Option<Commit>> {
    match (change.as_slice(), way) {
        ([(id, Act::Append(data))], 0) => streams.stream(id)?.append(data).map(|_| None),
        ([(id, Act::Append(data))], 1) => {
            run(streams, streams.stream(id)?.append_async(data)).map(|_| None)
        }
        ([(id, Act::TruncateAfter(index))], 2) => {
            streams.stream(id)?.truncate_after(*index).map(|()| None)
        }
        (_, 0..=1) => streams.write(&batch_of(change)).map(|()| None),
        (_, 2..=3) => run(streams, streams.submit_async(&batch_of(change))).map(Some),
        _ => streams.submit(&batch_of(change)).map(Some),
    }
}

/// Records that are being read, and what they were.
type Kept = (Entries, Vec<Vec<u8>>);

/// A log and what may be in it.
struct World {
    rng: Rng,
    disk: SimDisk,
    /// What opening showed, which is durable.
    base: Model,
    /// The changes since then, in order.
    changes: Vec<Change>,
    /// How many of them were acknowledged.
    durable: usize,
    /// Whether a fault was injected, so that a change may have happened or not.
    failed: bool,
    crashes: u64,
}

impl World {
    fn new(seed: u64) -> World {
        World {
            rng: Rng::new(seed),
            disk: SimDisk::new(seed ^ 0x5eed),
            base: Model::new(),
            changes: Vec::new(),
            durable: 0,
            failed: false,
            crashes: 0,
        }
    }

    fn now(&self) -> Model {
        let mut model = self.base.clone();
        self.changes.iter().for_each(|change| apply(&mut model, change));
        model
    }

    /// Opens, uses and ends a log several times.
    fn run(&mut self) {
        for _ in 0..self.rng.between(2, 6) {
            let streams = self.open();
            self.live(&streams);
            let ends_well = !self.failed && self.rng.percent(30);
            if ends_well {
                streams.close().unwrap();
                self.durable = self.changes.len();
            } else {
                self.disk = if self.rng.percent(30) { self.disk.kill() } else { self.disk.crash() };
                self.crashes += 1;
            }
        }
        self.open().close().unwrap();
    }

    fn open(&mut self) -> Streams {
        if self.rng.percent(25) {
            self.disk = cut_during_open(&self.disk, &mut self.rng, open);
            self.crashes += 1;
        }
        let streams = open(&self.disk).unwrap();
        let found = contents(&streams);
        let fits = is_a_past_state(&found, &self.base, &self.changes, self.durable, apply);
        let (all, durable) = (self.changes.len(), self.durable);
        assert!(
            fits,
            "{all} changes, {durable} durable: none of the states since then is {found:?}"
        );
        self.base = found;
        self.changes.clear();
        (self.durable, self.failed) = (0, false);
        streams
    }

    fn live(&mut self, streams: &Streams) {
        let steps = self.rng.pick(&[3, 20, 60]);
        self.failed |= perhaps_fail(&self.disk, &mut self.rng, steps);
        self.work(streams, steps);
    }

    fn work(&mut self, streams: &Streams, steps: u64) {
        // Tickets, and how many changes there were when each was given.
        let mut tickets: Vec<(Commit, usize)> = Vec::new();
        let mut kept = None;
        for _ in 0..steps {
            let done = match self.rng.below(20) {
                0..=13 => self.change(streams, &mut tickets),
                14 => self.read_newest(streams),
                15 => streams.flush().map(|()| self.durable = self.changes.len()),
                16 => {
                    streams.step();
                    Ok(())
                }
                17..=18 => self.compact(streams, &mut kept),
                _ => {
                    let found = catch_unwind(AssertUnwindSafe(|| contents(streams)));
                    match found {
                        Ok(found) => assert_eq!(found, self.now()),
                        Err(_) if self.failed && !self.disk.struck().is_empty() => return,
                        Err(panicked) => std::panic::resume_unwind(panicked),
                    }
                    Ok(())
                }
            };
            for (ticket, count) in &tickets {
                if ticket.is_done() {
                    self.durable = self.durable.max(*count);
                }
            }
            match done {
                Ok(()) | Err(Error::NoSpace { .. }) => {}
                Err(error) => {
                    assert!(self.failed, "nothing was asked to fail: {error}");
                    return;
                }
            }
        }
    }

    /// Reads the record of the last change, if that has one. No crash may undo that change then.
    fn read_newest(&mut self, streams: &Streams) -> ringwal::Result<()> {
        let last = self.changes.last().and_then(|change| change.last());
        if let Some((id, Act::Append(data))) = last {
            let stream = streams.stream(id)?;
            assert_eq!(stream.read(stream.range()?.end - 1)?.data(), data);
            self.durable = self.changes.len();
        }
        Ok(())
    }

    /// Compacts while an iterator from before the previous compaction is still open.
    fn compact(&mut self, streams: &Streams, kept: &mut Option<Kept>) -> ringwal::Result<()> {
        if let Some((entries, records)) = kept.take() {
            let found = entries.map(|entry| entry.map(|entry| entry.into_data()));
            assert_eq!(found.collect::<Result<Vec<_>, _>>()?, records, "what is read changed");
        }
        if let Some((id, stream)) = self.now().into_iter().next() {
            *kept = Some((streams.stream(id)?.with_queued_reads().entries(..)?, stream.records));
        }
        streams.compact().map(drop)
    }

    fn change(
        &mut self,
        streams: &Streams,
        tickets: &mut Vec<(Commit, usize)>,
    ) -> ringwal::Result<()> {
        let now = self.now();
        let change = change(&mut self.rng, &now, &ids());
        let way = self.rng.below(8);
        self.changes.push(change.clone());
        let count = self.changes.len();
        match carry_out(streams, &change, way) {
            Ok(None) => self.durable = count,
            Ok(Some(ticket)) => tickets.push((ticket, count)),
            Err(error @ Error::NoSpace { .. }) => {
                self.changes.pop();
                return Err(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// A log with some history, all of it durable.
fn prepared(seed: u64) -> (SimDisk, Streams, Model) {
    let (mut rng, disk, mut model) = (Rng::new(seed), SimDisk::new(seed), Model::new());
    let streams = open(&disk).unwrap();
    for _ in 0..70 {
        let change = change(&mut rng, &model, &ids());
        drop(streams.submit(&batch_of(&change)).unwrap());
        apply(&mut model, &change);
    }
    streams.flush().unwrap();
    (disk, streams, model)
}

#[test]
fn a_life_with_changes_and_compactions_survives_a_power_cut_at_each_of_its_calls() {
    for seed in 0..3 {
        let is_cut_at = |&at: &u64| {
            println!("seed {seed}, call {at}");
            let mut world = World::new(seed);
            let streams = world.open();
            world.disk.fail_at(at, SimFault::PowerCut);
            world.failed = true;
            world.work(&streams, 60);
            let is_cut = world.disk.is_off();
            world.disk = world.disk.crash();
            world.open();
            is_cut
        };
        assert!(support::rounds().take_while(is_cut_at).count() > 100);
    }
}

#[test]
fn what_is_truncated_in_the_middle_of_a_compaction_does_not_come_back() {
    let append = |id: u64, byte| (StreamId::from(id), Act::Append(vec![byte; 100]));
    let change = vec![(StreamId::from(0), Act::TruncateAfter(Some(1))), append(0, 2)];
    let is_cut_at = |&at: &u64| {
        let (disk, mut before) = (SimDisk::new(at), Model::new());
        let streams = open(&disk).unwrap();
        let mut tickets = (0..30).map(|nth| {
            let change = vec![append(nth % 2, 1)];
            apply(&mut before, &change);
            streams.flush().and_then(|()| streams.submit(&batch_of(&change))).unwrap()
        });
        tickets.by_ref().take(29).for_each(drop);
        // The last ticket is done when compaction first waits, with the live records listed.
        let (writer, batch) = (streams.clone(), batch_of(&change));
        let (submitted, has_submitted) = std::sync::mpsc::channel();
        tickets.next().unwrap().on_done(move |_| drop(submitted.send(writer.submit(&batch))));
        assert!(has_submitted.try_recv().is_err());
        disk.fail_at(at, SimFault::PowerCut);
        let is_cut = streams.compact().is_err();
        let mut after = before.clone();
        apply(&mut after, &change);
        let is_durable = matches!(has_submitted.try_recv(), Ok(Ok(ticket)) if ticket.is_done());
        assert!(is_cut || is_durable);
        let (id, found) = (StreamId::from(0), contents(&open(&disk.crash()).unwrap()));
        assert!(found[&id] == after[&id] || !is_durable && found[&id] == before[&id], "call {at}");
        is_cut
    };
    assert!(support::rounds().take_while(is_cut_at).count() > 20);
}

#[test]
fn a_compaction_that_is_cut_off_at_any_call_leaves_the_same_streams() {
    let once = [
        SimFault::PowerCut,
        SimFault::Errno(libc::EIO),
        SimFault::ShortWrite,
        SimFault::RottenRead,
        SimFault::MisdirectedRead,
    ];
    let for_good = [SimFault::Errno(libc::EIO), SimFault::Errno(libc::ENOSPC)];
    let blows = once.map(|fault| (fault, false)).into_iter();
    let blows = blows.chain(for_good.map(|fault| (fault, true)));
    let mut cuts = 0;
    for (seed, blow) in (0..).zip(blows) {
        let (disk, streams, _) = prepared(seed);
        let before = disk.calls();
        let done = streams.compact().unwrap();
        assert!(done.freed_segments > 2 && done.copied_records > 0, "{done:?}");
        for at in 0..disk.calls() - before {
            // A permanently failing operation has no effect, so this equals a kill at that call.
            cut_off(seed, at, blow, blow.1);
            cuts += 1;
        }
    }
    println!("{cuts} compactions were cut off");
    assert!(cuts > 200, "{cuts}");
}

fn cut_off(seed: u64, at: u64, (fault, for_good): (SimFault, bool), is_killed: bool) {
    let case = format!("seed {seed}, call {at}, {fault:?}, for good {for_good}, {is_killed}");
    let (disk, streams, expected) = prepared(seed);
    match for_good {
        true => disk.fail_from(at, fault),
        false => disk.fail_at(at, fault),
    }
    let compacted = streams.compact();
    assert!(compacted.is_err() || !disk.is_off(), "{case}: the power was off but it continued");
    let disk = if is_killed { disk.kill() } else { disk.crash() };
    let streams = open(&disk).unwrap_or_else(|error| panic!("{case}: {error}"));
    assert_eq!(contents(&streams), expected, "{case}");
    streams.compact().unwrap_or_else(|error| panic!("{case}: {error}"));
    let disk = disk.crash();
    assert_eq!(contents(&open(&disk).unwrap()), expected, "{case}: after compacting again");
}

/// With this seed, the simulated disk seals a segment after its successor. Compacting only the
/// successor would free both.
#[test]
fn a_segment_that_is_sealed_late_is_not_freed_with_the_next_one() {
    World::new(7021761755555315).run();
}

#[test]
fn lives_of_streams_keep_what_was_acknowledged_over_power_cuts_and_show_a_state_that_was() {
    let mut crashes = 0;
    seeds::assert_each_seed(seeds::DEFAULT, |seed| {
        let mut world = World::new(seed);
        world.run();
        crashes += world.crashes;
    });
    println!("{crashes} crashes");
}
