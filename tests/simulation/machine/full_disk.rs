//! State machines on a disk that fills up, and the way out.

use std::assert_matches;
use std::collections::BTreeSet;

use ringwal::format::machine::{Body, Entry, Survey};
use ringwal::io::Storage;
use ringwal::machine::Durable;
use ringwal::{Error, Log, Result, SimDisk};

use super::service::{PAGE_BYTES, PAGES, Promise, SEGMENT_BYTES, Service};
use super::service::{applied_count, isolated, with_hook};
use super::{used_bytes, used_disk};

/// The chunks of a snapshot.
const CHUNKS: u64 = 6;

/// The free space that a snapshot needs: its chunks, each with a block of padding, and a segment.
const NEEDED_BYTES: u64 = CHUNKS * (SEGMENT_BYTES / 4 + 512) + SEGMENT_BYTES;

/// What a restart would find.
struct Stored {
    /// The last command in the newest complete snapshot.
    covered: u64,
    /// The chunks after that snapshot.
    later_chunks: u64,
}

fn stored(disk: &SimDisk) -> Stored {
    let mut survey = Survey::default();
    let mut later_chunks = 0;
    let builder = Log::builder("sim").kind(None).segment_bytes(SEGMENT_BYTES).batch_bytes(8192);
    let log = builder.disk(&disk.fork()).open_replaying(|at, record| {
        let entry = Entry::parse(record).unwrap();
        survey.add(at.seq(), entry);
        match entry.body {
            Body::Chunk { .. } => later_chunks += 1,
            Body::End { .. } => later_chunks = 0,
            Body::Command { .. } | Body::Discarded { .. } => {}
        }
        Ok(())
    });
    log.unwrap();
    Stored { covered: survey.covered(), later_chunks }
}

fn log_bytes(disk: &SimDisk) -> usize {
    let segments = disk.names().into_iter().filter(|name| name.ends_with(".seg"));
    segments.map(|name| disk.content(&name).unwrap().len()).sum()
}

/// A service whose disk has filled up during a snapshot.
struct Full {
    disk: SimDisk,
    service: Service,
    capacity_bytes: u64,
    /// The chunks that the snapshot has written.
    chunks: u64,
}

impl Full {
    /// Returns `None` if `free_bytes` are enough for `take_snapshot`.
    fn new(
        (used, promise): &(SimDisk, Promise),
        free_bytes: u64,
        take_snapshot: impl FnOnce(&Service) -> Result<()>,
    ) -> Option<Full> {
        let disk = used.fork();
        let before = stored(&disk);
        // Recovery trims the last segment, and removes the spare.
        let service = Service::open(&disk, promise, free_bytes).unwrap();
        // Chunks at the end of the log would be truncated, and make room.
        service.execute().unwrap();
        let promise = service.promise();
        drop(service);
        // The state has outgrown the space that is set aside for it.
        for name in disk.names().iter().filter(|name| name.starts_with("spare-")) {
            disk.remove(name).unwrap();
        }
        let capacity_bytes = used_bytes(&disk) + free_bytes;
        disk.set_capacity(Some(capacity_bytes));
        let service = Service::open(&disk, &promise, free_bytes).unwrap();
        let error = take_snapshot(&service).err()?;
        assert_matches!(error, Error::NoSpace { .. });
        let errors = service.errors();
        assert!(errors.iter().all(|it| matches!(it, Error::NoSpace { .. })), "{errors:?}");
        assert_commands_are_refused(&service);
        let after = stored(&disk);
        assert_eq!(after.covered, before.covered);
        let chunks = after.later_chunks - before.later_chunks;
        Some(Full { disk, service, capacity_bytes, chunks })
    }

    fn free(&mut self, bytes: u64) {
        self.capacity_bytes += bytes;
        self.disk.set_capacity(Some(self.capacity_bytes));
    }

    /// Returns false if the disk is still too full.
    fn snapshot(&self) -> bool {
        let outcome = self.service.machine.snapshot();
        let failure = self.service.machine.snapshot_failure();
        match (&outcome, failure.as_deref()) {
            (Ok(()), None) => true,
            (Err(Error::NoSpace { .. }), Some(Error::NoSpace { .. })) => false,
            other => panic!("{other:?}"),
        }
    }

    /// Asserts that a snapshot has given back more than it took, and has lost nothing.
    fn assert_escaped(self, full_bytes: usize) {
        assert_eq!(stored(&self.disk).covered, applied_count() as u64);
        self.service.machine.close().unwrap();
        let bytes = log_bytes(&self.disk);
        assert!(bytes < full_bytes, "{bytes} bytes are used, and {full_bytes} were");
        let service = Service::open(&self.disk.crash(), &self.service.promise(), 0).unwrap();
        service.execute().unwrap();
    }
}

fn under_load(service: &Service) -> Result<()> {
    service.serve_during(Durable::snapshot)
}

/// Executes commands until one is refused, which must change nothing.
fn assert_commands_are_refused(service: &Service) {
    let state = || service.machine.read(Clone::clone).unwrap();
    let refused = (0..1000).find_map(|_| {
        let before = state();
        service.execute().err().inspect(|_| assert!(state() == before))
    });
    assert_matches!(refused, Some(Error::NoSpace { .. }));
}

/// Runs `escape` at every capacity that is too small for a snapshot under load.
fn assert_at_every_capacity(escape: impl Fn(Full) + Sync) {
    let used = isolated("the first process", || used_disk(1));
    let mut stopped_after = BTreeSet::new();
    for free_bytes in (0..3 * SEGMENT_BYTES).step_by(1024) {
        let chunks = isolated(&format!("the run with {free_bytes} free bytes"), || {
            let full = Full::new(&used, free_bytes, under_load)?;
            let chunks = full.chunks;
            escape(full);
            Some(chunks)
        });
        stopped_after.extend(chunks);
    }
    // The disk has refused the first chunk, and several later ones.
    assert!(stopped_after.len() >= 3 && stopped_after.contains(&0), "{stopped_after:?}");
}

#[test]
fn a_machine_keeps_going_on_a_disk_that_fills_while_it_is_closed() {
    isolated("the service", || {
        let (disk, promise) = used_disk(1);
        let service = Service::open(&disk, &promise, 0).unwrap();
        (0..PAGES).for_each(|_| service.execute().unwrap());
        let promise = service.promise();
        drop(service);
        disk.set_capacity(Some(used_bytes(&disk)));
        let service = Service::open(&disk, &promise, 0).unwrap();
        for _ in 0..3 {
            assert_commands_are_refused(&service);
            service.machine.snapshot().unwrap();
            service.execute().unwrap();
        }
    });
}

#[test]
fn a_snapshot_that_is_interrupted_on_a_full_disk_does_not_use_up_the_space_of_the_next() {
    isolated("the service", || {
        let (mut disk, promise) = used_disk(1);
        let mut service = Service::open(&disk, &promise, 0).unwrap();
        (0..PAGES).for_each(|_| service.execute().unwrap());
        disk.set_capacity(Some(used_bytes(&disk)));
        assert_commands_are_refused(&service);
        for _ in 0..4 {
            service.abandon_snapshot().unwrap_err();
            let promise = service.promise();
            disk = disk.kill();
            service = Service::open(&disk, &promise, 0).unwrap();
        }
        service.machine.snapshot().unwrap();
        service.execute().unwrap();
    });
}

#[test]
fn a_snapshot_that_a_full_disk_stops_is_continued_as_space_is_freed() {
    assert_at_every_capacity(|mut full| {
        let full_bytes = log_bytes(&full.disk);
        let covered = stored(&full.disk).covered;
        let before = stored(&full.disk).later_chunks - full.chunks;
        // Attempts that began again would use up each small amount.
        let is_complete = (0..NEEDED_BYTES / 4096).any(|_| {
            full.free(4096);
            assert!(matches!(full.service.execute(), Err(Error::NoSpace { .. })));
            full.snapshot() || {
                let now = stored(&full.disk);
                assert!(now.covered > covered || now.later_chunks <= before + CHUNKS);
                false
            }
        });
        assert!(is_complete);
        full.assert_escaped(full_bytes);
    });
}

#[test]
fn a_snapshot_whose_end_record_was_refused_is_not_encoded_again() {
    let used = isolated("the first process", || used_disk(1));
    // With the right amount of space, the last chunk takes the last block.
    let is_end_refused = |free_bytes| {
        let full = Full::new(&used, free_bytes, |service| service.machine.snapshot());
        let Some(mut full) = full.filter(|full| full.chunks == CHUNKS) else { return false };
        let full_bytes = log_bytes(&full.disk);
        let covered = stored(&full.disk).covered;
        full.free(SEGMENT_BYTES);
        with_hook(|| Err("encoded"), || full.service.machine.snapshot()).unwrap();
        assert!(stored(&full.disk).covered > covered);
        full.assert_escaped(full_bytes);
        true
    };
    let mut capacities = (PAGES * PAGE_BYTES as u64..2 * SEGMENT_BYTES).step_by(256);
    assert!(capacities.any(|free_bytes| isolated("a run", || is_end_refused(free_bytes))));
}

#[test]
fn after_a_restart_on_the_full_disk_space_for_a_snapshot_and_a_segment_is_enough() {
    assert_at_every_capacity(|mut full| {
        let full_bytes = log_bytes(&full.disk);
        let promise = full.service.promise();
        full.disk = full.disk.crash();
        full.service = Service::open(&full.disk, &promise, 0).unwrap();
        assert_commands_are_refused(&full.service);
        assert!(!full.snapshot());
        let promise = full.service.promise();
        assert!(matches!(full.service.machine.close(), Err(Error::NoSpace { .. })));

        full.service = Service::open(&full.disk, &promise, 0).unwrap();
        full.capacity_bytes = used_bytes(&full.disk);
        full.free(NEEDED_BYTES);
        assert!(full.snapshot());
        full.assert_escaped(full_bytes);
    });
}

#[test]
fn a_state_that_encodes_differently_when_it_is_continued_is_written_anew() {
    let used = isolated("the first process", || used_disk(1));
    // The second encoding has the same length, ends before the stored chunks do, or is longer.
    for page_bytes in [PAGE_BYTES, 0, 2 * PAGE_BYTES] {
        isolated(&format!("the run with pages of {page_bytes} bytes"), || {
            let mut full = Full::new(&used, SEGMENT_BYTES, under_load).unwrap();
            assert!((1..CHUNKS).contains(&full.chunks));
            let full_bytes = log_bytes(&full.disk);
            full.free(2 * NEEDED_BYTES);
            let other = move || Ok(Some("x".repeat(page_bytes)));
            assert!(with_hook(other, || full.snapshot()));
            // The next snapshot has the real pages again.
            full.service.execute().unwrap();
            assert!(full.snapshot());
            full.assert_escaped(full_bytes);
        });
    }
}
