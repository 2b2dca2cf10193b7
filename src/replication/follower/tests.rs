//! A leader that frees its records at each point of a new follower's first session.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::engine::consumer::options::ConsumerOptions;
use crate::engine::consumer::registry::Consumers;
use crate::engine::options::Builder;
use crate::io::hooked::{Hooked, Point};
use crate::io::{Access, LockGuard, SimDisk, Storage, StorageFile};
use crate::replication::{InProcessTransport, WalShipper};
use crate::shard::ShardId;

const POINTS_MAX: usize = 2000;

/// The leader's disk as `ringwal ship` sees it, with a hook around each read.
#[derive(Debug)]
struct Shipped {
    disk: SimDisk,
    reads: Hooked,
}

impl Storage for Shipped {
    fn dir(&self) -> &Path {
        self.disk.dir()
    }
    fn list(&self) -> Result<Vec<String>> {
        self.reads.list()
    }
    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        if access == Access::Read {
            self.reads.open(name, access)
        } else {
            self.disk.open(name, access)
        }
    }
    fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, name: &str) -> Result<()> {
        self.disk.remove(name)
    }
    fn sync_dir(&self) -> Result<()> {
        self.disk.sync_dir()
    }
    fn lock(&self, name: &str) -> Result<Box<dyn LockGuard>> {
        self.disk.lock(name)
    }
}

/// A transport that cannot carry a stream.
struct Alternating(InProcessTransport);

impl Transport for Alternating {
    fn send(&mut self, message: Vec<u8>, timeout: Duration) -> Result<()> {
        self.0.send(message, timeout)
    }

    fn receive(&mut self, bytes_max: usize, timeout: Duration) -> Result<Vec<u8>> {
        self.0.receive(bytes_max, timeout)
    }
}

#[derive(Clone, Copy, Debug)]
struct Case {
    first_seq: u64,
    lag_bytes_max: u64,
    is_streamed: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Copied,
    CopiedAtSecondTry,
    Gap,
}

fn builder() -> Builder {
    Log::builder("sim").segment_bytes(8 << 10)
}

impl Case {
    fn all(lag_bytes_max: u64) -> [Case; 2] {
        let case = |first_seq, is_streamed| Case { first_seq, lag_bytes_max, is_streamed };
        [case(1, false), case(2, true)]
    }

    /// Runs one session. The leader must see it end in order, whatever the follower returns.
    fn catch_up(self, follower: &mut Follower, shipper: &WalShipper) -> Result<Progress> {
        let (near, far) = InProcessTransport::pair();
        std::thread::scope(|scope| {
            let served = scope.spawn(|| {
                if self.is_streamed {
                    shipper.serve(near)
                } else {
                    shipper.serve(Alternating(near))
                }
            });
            let followed = follower.catch_up(far);
            let served = served.join().unwrap();
            assert!(served.is_ok(), "{self:?}: {served:?}, {followed:?}");
            followed
        })
    }

    /// Appends a record, and frees all earlier segments, before the shipper's call `point`; `None`
    /// if it has fewer.
    fn free_at(self, point: usize) -> Option<Outcome> {
        let disk = SimDisk::new(1);
        let log = builder().disk(&disk).open().unwrap();
        for _ in 0..=self.first_seq {
            log.append("old").unwrap();
            log.rotate().unwrap();
        }
        let last_seq = log.append("last").unwrap();
        log.checkpoint(last_seq, "").unwrap();
        log.truncate_before(Seq::new(self.first_seq)).unwrap();

        let is_reached = Arc::new(AtomicBool::new(false));
        let reads = Hooked::new(disk.clone(), {
            let is_reached = Arc::clone(&is_reached);
            let mut points = 0..;
            move |at| {
                let is_call =
                    matches!(at, Point::BeforeList | Point::BeforeOpen(_) | Point::BeforeRead);
                if is_call && points.next() == Some(point) {
                    log.append("later").unwrap();
                    log.truncate_before(last_seq).unwrap();
                    is_reached.store(true, Ordering::SeqCst);
                }
            }
        });
        let consumers = Consumers::of_files(Arc::new(Shipped { disk, reads }), ShardId::SINGLE);
        let options = ConsumerOptions::new().lag_bytes_max(Some(self.lag_bytes_max));
        let shipper = WalShipper::new(consumers).options(options);
        let replica_disk = SimDisk::new(2);
        let replica = builder().disk(&replica_disk).replica().unwrap();
        let mut follower = Follower::new(replica, "standby").unwrap();

        let outcome = match self.catch_up(&mut follower, &shipper) {
            Ok(_) => Outcome::Copied,
            Err(Error::Replication(ReplicationError::Connection { reason })) => {
                assert!(reason.contains("--lag-bytes-max"), "{self:?} at {point}: {reason}");
                assert!(follower.position().is_none() && replica_disk.names().is_empty());
                self.catch_up(&mut follower, &shipper).unwrap();
                Outcome::CopiedAtSecondTry
            }
            Err(Error::Replication(ReplicationError::Gap { .. })) => {
                // The command advises higher limits only to a replica that has its name.
                assert!(follower.replica().is_named("standby").unwrap());
                return Some(Outcome::Gap);
            }
            Err(error) => panic!("{self:?} at {point}: {error}"),
        };
        let promoted = follower.promote(u64::MAX).unwrap();
        assert!((last_seq..=last_seq.next()).contains(&promoted), "{self:?} at {point}");
        is_reached.load(Ordering::SeqCst).then_some(outcome)
    }

    fn outcomes(self) -> Vec<Outcome> {
        let outcomes: Vec<_> = (0..POINTS_MAX).map_while(|point| self.free_at(point)).collect();
        assert!(outcomes.len() < POINTS_MAX);
        BTreeSet::from_iter(outcomes).into_iter().collect()
    }
}

#[test]
fn a_new_follower_that_loses_its_records_can_try_again_unless_it_has_stored_some() {
    for case in Case::all(1) {
        let expected = [Outcome::Copied, Outcome::CopiedAtSecondTry, Outcome::Gap];
        assert_eq!(case.outcomes(), expected, "{case:?}");
    }
}

#[test]
fn a_new_follower_whose_limit_covers_the_later_records_never_loses_its_records() {
    for case in Case::all(1 << 20) {
        assert_eq!(case.outcomes(), [Outcome::Copied], "{case:?}");
    }
}
