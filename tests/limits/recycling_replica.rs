//! The files that a replica with default options keeps for reuse.

use ringwal::ConsumerOptions;
use ringwal::replication::{Feed, Replica};

use super::*;

struct Pair {
    log: Log,
    feed: Feed,
    replica: Replica,
}

impl Pair {
    fn new(leader: &Path, dir: &Path, segment_bytes: u64) -> Pair {
        let log = Log::builder(leader).segment_bytes(segment_bytes);
        let log = log.first_segment_bytes(segment_bytes).open().unwrap();
        let feed = log.consumers().feed("copy", ConsumerOptions::new(), None).unwrap();
        let mut replica = Log::builder(dir).replica().unwrap();
        replica.create(log.consumers().identity().unwrap(), Seq::FIRST).unwrap();
        Pair { log, feed, replica }
    }

    fn copy(&mut self) {
        for _ in support::rounds() {
            let update = self.feed.next(Duration::ZERO).unwrap();
            if let Some(batches) = &update.batches {
                self.replica.append(batches).unwrap();
            }
            if let Some(point) = &update.point {
                self.replica.retain(point).unwrap();
            }
            if update.batches.is_none() {
                break;
            }
        }
        self.feed.commit(self.replica.sync().unwrap()).unwrap();
    }

    /// Writes and frees 3 MB until the replica counts as busy. Returns the files that it has kept.
    fn recycle(&mut self) -> Vec<PathBuf> {
        support::poll_until(|| {
            append(&self.log, 300);
            self.copy();
            self.log.truncate_before(self.log.durable_seq()).unwrap();
            self.copy();
            self.spares().len() > 2
        });
        self.spares()
    }

    fn spares(&self) -> Vec<PathBuf> {
        let dir = self.replica.dir();
        let names = support::files(dir).into_iter().filter(|name| name.starts_with("spare-"));
        names.map(|name| dir.join(name)).collect()
    }
}

#[test]
fn a_slow_reader_finishes_a_segment_that_the_replica_has_freed() {
    for is_tail in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("copy");
        let mut pair = Pair::new(&root.path().join("log"), &dir, 16 << 20);
        // A reader holds 1 MiB in memory.
        let records = 120;
        let add_segment = |pair: &mut Pair| {
            // A segment that begins with many small batches would be packed, in a new file.
            append(&pair.log, 1);
            pair.copy();
            append(&pair.log, records - 1);
            pair.log.rotate().unwrap();
            pair.copy();
        };
        add_segment(&mut pair);
        add_segment(&mut pair);
        let mut reader: Box<dyn Iterator<Item = _>> = if is_tail {
            Box::new(Log::builder(&dir).tail(Seq::FIRST).unwrap())
        } else {
            Box::new(Log::builder(&dir).read_only().unwrap())
        };
        reader.next().unwrap().unwrap();
        pair.log.truncate_before(Seq::new(records + 1)).unwrap();
        pair.copy();
        add_segment(&mut pair);
        assert_eq!(segments(&dir).len(), 2);
        for seq in 2..=records + 1 {
            assert!(reader.next().unwrap().unwrap().data() == record(seq));
        }
    }
}

#[test]
fn a_replica_shares_its_disk_and_its_files_with_other_programs() {
    let test = "a_replica_shares_its_disk_and_its_files_with_other_programs";
    let Some(parent) = subprocess::own_dir() else {
        subprocess::run(test, &tempfile::tempdir().unwrap(), Some(EXT4), &[]);
        return;
    };
    let dir = parent.join("log");
    let leader = tempfile::tempdir().unwrap();
    let mut pair = Pair::new(leader.path(), &dir, SEGMENT_BYTES);
    let spares = pair.recycle();
    let kept_bytes: u64 = spares.iter().map(|it| it.metadata().unwrap().len()).sum();
    assert!(kept_bytes < 2 << 20, "a tenth of the disk: {kept_bytes}");

    let link = parent.join("link");
    fs::hard_link(&spares[0], &link).unwrap();
    let linked = fs::read(&link).unwrap();
    fs::remove_file(&spares[1]).unwrap();
    pair.recycle();
    assert!(fs::read(&link).unwrap() == linked);

    let filler = fill(&dir);
    append(&pair.log, 30);
    pair.copy();
    support::poll_until(|| {
        pair.replica.publish().unwrap();
        pair.spares().is_empty()
    });
    make_room(&filler);
    assert_eq!(pair.replica.promote(u64::MAX).unwrap(), pair.log.durable_seq());
    assert!(support::contents(&Log::open(&dir).unwrap()) == support::contents(&pair.log));
}
