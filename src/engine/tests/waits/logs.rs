//! The waits of a raw log: a plain one, a spool, and one with a follower.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use super::service::{Call, OnDone, Service, Setup, Subject, Threads, id_of};
use crate::filesystem::page_unit;
use crate::replication::{Follower, InProcessTransport, WalShipper};
use crate::wakers::block_on;
use crate::{Batch, Consumers, Durability, Error, Log, Result, Retention, Seq, SimDisk, TailFrom};

pub(super) type Plain = Raw<false, false>;
pub(super) type Spool = Raw<true, false>;
pub(super) type Followed = Raw<false, true>;

pub(super) struct Raw<const IS_SPOOL: bool, const IS_FOLLOWED: bool> {
    log: Log,
    /// The follower leaves once this is dropped, because its session keeps the log open.
    shipper: Arc<WalShipper>,
}

impl<const IS_SPOOL: bool, const IS_FOLLOWED: bool> Subject for Raw<IS_SPOOL, IS_FOLLOWED> {
    const FREES_CONSUMED: bool = IS_SPOOL;

    fn open(setup: &Setup) -> Result<Self> {
        let mut builder = configure!(Log::builder(&setup.dir), setup).durability(setup.level);
        if IS_SPOOL {
            builder = builder.retention(Retention::spool(Retention::BYTES_MIN));
        } else {
            builder = builder.segment_bytes(16 * page_unit());
        }
        let log = builder.open()?;
        Ok(Raw { shipper: Arc::new(WalShipper::new(log.consumers())), log })
    }

    fn calls() -> Vec<Call<Self>> {
        let mut calls: Vec<Call<Self>> = vec![("append", Self::write); 3];
        calls.extend::<[Call<Self>; _]>([
            ("append_async", |it, service| {
                let (id, record) = service.record();
                let seq = block_on(it.log.at(service.level()).append_async(record))?;
                service.acknowledge(id, seq.get())
            }),
            ("submit_async", |it, service| {
                let (id, record) = service.record();
                let commit = block_on(it.log.at(service.level()).submit_async(record))?;
                service.acknowledge(id, block_on(commit)?.get())
            }),
            ("the ticket of a batch", |it, service| {
                let (id, record) = service.record();
                let mut batch = Batch::new();
                batch.push(&record)?;
                let seq = it.log.at(service.level()).try_submit(&batch)?.wait()?;
                service.acknowledge(id, seq.get())
            }),
            ("a permit", |it, service| {
                let (id, record) = service.record();
                let permit = block_on(it.log.at(service.level()).reserve(record.len()))?;
                service.acknowledge(id, block_on(permit.submit(record)?)?.get())
            }),
            ("submit", |it, service| {
                it.submit(service);
                Ok(())
            }),
            ("a flush", |it, service| {
                service.pause();
                let (id, record) = service.record();
                let seq = it.log.at(Durability::Queued).append(record)?;
                match service.below(4) {
                    0 => it.log.flush().map(drop)?,
                    1 => block_on(it.log.flush_async()).map(drop)?,
                    2 => it.log.wait_durable(seq)?,
                    _ => block_on(it.log.wait_durable_async(seq))?,
                }
                service.acknowledge(id, seq.get())
            }),
            ("a vote", |it, service| {
                service.pause();
                match service.below(2) {
                    0 => it.log.save_vote("vote"),
                    _ => block_on(it.log.save_vote_async("vote")),
                }
            }),
        ]);
        if !IS_SPOOL {
            calls.push(("maintenance", Self::maintain));
        }
        if IS_FOLLOWED {
            calls.push(("wait_for", |it, service| {
                it.write(service)?;
                it.shipper.wait_for("standby", Seq::NONE, Duration::MAX).map(drop)
            }));
            calls.push(("wait_for_async", |it, service| {
                it.write(service)?;
                block_on(it.shipper.wait_for_async("standby", Seq::NONE))
            }));
        }
        calls
    }

    fn write(&self, service: &Arc<Service>) -> Result<()> {
        let (id, record) = service.record();
        service.acknowledge(id, self.log.at(service.level()).append(record)?.get())
    }

    fn submit(&self, service: &Arc<Service>) -> Option<OnDone> {
        let (id, record) = service.record();
        let commit = self.log.at(service.level()).submit(record).ok()?;
        Some(service.track(id, commit.seq().get(), commit))
    }

    fn watch(&self, watchers: &mut Threads, may_keep_open: bool) {
        let mut tail = self.log.tail(TailFrom::First).unwrap();
        watchers.spawn("a tail", move |_| match tail.try_for_each(|record| record.map(drop)) {
            // Unlike a consumer, it holds no records.
            Err(Error::Truncated { .. }) => Ok(()),
            ended => ended,
        });
        if may_keep_open {
            let log = self.log.clone();
            watchers.spawn("a future record", move |_| {
                Err(log.wait_durable(Seq::new(1 << 40)).unwrap_err())
            });
        }
        if IS_FOLLOWED {
            self.start_follower(watchers);
        }
    }

    fn consumers(&self) -> Option<Consumers> {
        Some(self.log.consumers())
    }

    fn close(&self) -> Result<()> {
        self.log.close()
    }

    fn stored(&self) -> BTreeSet<u64> {
        self.log.reader().unwrap().map(|record| id_of(record.unwrap().data())).collect()
    }
}

impl<const IS_SPOOL: bool, const IS_FOLLOWED: bool> Raw<IS_SPOOL, IS_FOLLOWED> {
    fn maintain(&self, service: &Arc<Service>) -> Result<()> {
        service.pause();
        let seq = Seq::new(self.log.durable_seq().get() / 2);
        service.may_free_before(seq.next().get());
        match service.below(5) {
            0 => self.log.rotate(),
            1 => self.log.checkpoint(seq, ""),
            2 => self.log.truncate_before(seq.next()).map(drop),
            3 => block_on(self.log.checkpoint_and_truncate_async(seq, "")).map(drop),
            // It waits as any cut does, but removes nothing.
            _ => match self.log.truncate_after(Seq::new(1 << 40)) {
                Err(Error::OutOfRange { .. }) => Ok(()),
                ended => Err(ended.unwrap_err()),
            },
        }
    }

    fn start_follower(&self, watchers: &mut Threads) {
        let (near, far) = InProcessTransport::pair();
        let shipper = WalShipper::clone(&self.shipper);
        // The follower reports why the session has ended.
        watchers.spawn("the shipper", move |_| shipper.serve(near).or(Ok(())));
        let handle = Arc::downgrade(&self.shipper);
        let log = self.log.second_handle();
        watchers.spawn("the follower", move |_| {
            let replica = Log::builder("replica").disk(&SimDisk::new(1)).replica()?;
            let on_progress = |_| match handle.strong_count() {
                0 => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            };
            let followed = Follower::new(replica, "standby")?.follow(far, on_progress);
            log.check().and(followed.map(drop))
        });
        // A follower that starts after a truncation cannot confirm the earlier records.
        let first = self.log.append(u64::MAX.to_le_bytes()).unwrap();
        assert!(self.shipper.wait_for("standby", first, Duration::from_secs(600)).unwrap());
    }
}
