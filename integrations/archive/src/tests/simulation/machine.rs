//! A machine: a simulated disk, the process that runs on it, and the records that it should have.

use std::rc::Rc;
use std::time::Duration;

use ringwal::kv::DataWal;
use ringwal::machine::Durable;
use ringwal::replication::{Replica, SimSession, WalShipper};
use ringwal::streams::Streams;
use ringwal::{
    Builder, ConsumerOptions, Consumers, Durability, Error, Kind, Log, RecoveryPolicy,
    ReplicationError, Result, Retention, Seq, SimDisk, SimFault, TailFrom,
};
use support::stream_model::contents;

use super::archiving::Archiver;
use super::clocks::{AGE, Clock, Moment};
use super::consuming::Reader;
use super::following::Wait;
use super::snapshots::Table;
use super::tree::{Content, Id, Knowledge, ROOT};
use super::{STANDBY, World};
use crate::Standby;

/// Room for a few batches.
const SEGMENT_BYTES: u64 = 2048;

pub(super) struct Machine {
    pub(super) disk: SimDisk,
    pub(super) role: Role,
    /// The last record, even if it was freed; the root for a replica that has received none.
    pub(super) tip: Id,
    /// The number of the first retained record.
    pub(super) first: u64,
    /// The number up to which a writer's records must survive a power cut.
    pub(super) durable: u64,
    /// The content of a store or a state machine after the write in progress.
    pub(super) content: Content,
    /// The records before this one are chunks of a snapshot, which do not change the content.
    pub(super) content_from: u64,
    /// When the oldest record that the tree lacks was appended.
    pub(super) appended: Moment,
    pub(super) clock: Clock,
    pub(super) knows: Knowledge,
    /// The machine that knows this follower's position, unless something has invalidated that.
    pub(super) source: Option<usize>,
    /// The log was demoted, and has not followed yet.
    pub(super) is_demoted: bool,
    /// A replica gets this when another one first follows it.
    pub(super) shipping: Option<Shipping>,
    /// It runs in either role, and survives a promotion.
    pub(super) archiver: Option<Archiver>,
}

pub(super) struct Shipping {
    pub(super) shipper: WalShipper,
    pub(super) session: Option<SimSession>,
    pub(super) waits: Vec<Wait>,
}

pub(super) enum Role {
    Off,
    Writer(Box<Service>),
    Follower(Box<Replica>),
    Standby(Box<Standby>),
}

/// Everything that ends when a writer's machine reboots.
pub(super) struct Service {
    pub(super) open: Open,
    pub(super) readers: [Option<Reader>; 2],
}

pub(super) enum Open {
    Raw(Log),
    Kv(Rc<DataWal>),
    Streams(Streams),
    Machine(Durable<Table>),
}

impl Open {
    pub(super) fn consumers(&self) -> Consumers {
        match self {
            Open::Raw(log) => log.consumers(),
            Open::Kv(store) => store.consumers(),
            Open::Streams(streams) => streams.consumers(),
            Open::Machine(table) => table.consumers(),
        }
    }

    pub(super) fn close(&self) {
        match self {
            Open::Raw(log) => log.close().unwrap(),
            Open::Kv(store) => store.close().unwrap(),
            Open::Streams(streams) => streams.close().unwrap(),
            Open::Machine(table) => table.close().unwrap(),
        }
    }

    /// The last record that recovery found.
    pub(super) fn recovered_seq(&self) -> u64 {
        match self {
            Open::Raw(log) => log.recovery().last_seq.get(),
            Open::Kv(store) => store.recovery().last_seq.get(),
            Open::Streams(streams) => streams.recovery().last_seq.get(),
            Open::Machine(table) => table.recovery().last_seq.get(),
        }
    }

    /// `None` for a raw log.
    pub(super) fn content(&self) -> Option<Content> {
        match self {
            Open::Raw(_) => None,
            Open::Kv(store) => Some(content_of(store)),
            Open::Streams(streams) => Some(super::streaming::content_of(&contents(streams))),
            Open::Machine(table) => Some(table.read(|table| table.0).unwrap()),
        }
    }
}

fn content_of(store: &DataWal) -> Content {
    let mut content = Content::default();
    for (key, value) in store.items().unwrap() {
        content[usize::from(key[0])] = u64::from_le_bytes(value.try_into().unwrap());
    }
    content
}

fn epochs_of(log: &Consumers) -> String {
    let history = log.history().unwrap();
    history.epochs().iter().map(|it| format!("{:?}({}) ", it.reason, it.after)).collect()
}

impl Machine {
    pub(super) fn new(seed: u64) -> Machine {
        Machine::on(SimDisk::new(seed), ROOT, Knowledge::default())
    }

    /// A machine that is off, and whose log should end at `tip`, or earlier.
    pub(super) fn on(disk: SimDisk, tip: Id, knows: Knowledge) -> Machine {
        let (role, (content, appended, clock)) = (Role::Off, Default::default());
        let (first, durable, source, is_demoted, shipping) = (1, 0, None, false, None);
        Machine {
            disk,
            role,
            tip,
            first,
            durable,
            content,
            content_from: 0,
            appended,
            clock,
            knows,
            source,
            is_demoted,
            shipping,
            archiver: None,
        }
    }

    pub(super) fn is_writer(&self) -> bool {
        matches!(self.role, Role::Writer(_))
    }

    /// Whether the machine has a log or a replica.
    pub(super) fn has_log(&mut self) -> bool {
        self.replica().is_none_or(|replica| replica.position().is_some())
    }

    pub(super) fn replica(&mut self) -> Option<&mut Replica> {
        match &mut self.role {
            Role::Follower(replica) => Some(replica),
            Role::Standby(standby) => Some(&mut standby.replica),
            Role::Off | Role::Writer(_) => None,
        }
    }

    /// Ends the process, which does nothing more to the files.
    pub(super) fn stop(&mut self, cuts_power: bool) {
        self.disk = if cuts_power { self.disk.crash() } else { self.disk.kill() };
        (self.shipping, self.archiver, self.role) = (None, None, Role::Off);
        if cuts_power {
            self.clock.boot = 0;
        }
    }
}

impl World {
    pub(super) fn builder(&self) -> Builder {
        Log::builder("sim").shard(self.shard).segment_bytes(SEGMENT_BYTES)
    }

    #[track_caller]
    pub(super) fn service(&mut self, at: usize) -> &mut Service {
        let Role::Writer(service) = &mut self.machines[at].role else { panic!("no writer") };
        service
    }

    pub(super) fn shipping(&mut self, at: usize) -> &mut Shipping {
        if self.machines[at].shipping.is_none() {
            let shipper = WalShipper::new(self.consumers(at)).options(self.limits());
            self.machines[at].shipping = Some(Shipping { shipper, session: None, waits: vec![] });
        }
        self.machines[at].shipping.as_mut().unwrap()
    }

    /// A machine's consumers, in its writer's process or in another one.
    pub(super) fn consumers(&mut self, at: usize) -> Consumers {
        match !self.machines[at].is_writer() || self.rng.percent(30) {
            true => {
                note!(self, "  another process reads {at}");
                self.builder().disk(&self.machines[at].disk).consumers()
            }
            false => self.service(at).open.consumers(),
        }
    }

    /// Limits that a consumer either never exceeds, or exceeds with any lag.
    pub(super) fn limits(&mut self) -> ConsumerOptions {
        let bytes = (self.faults.limits && self.rng.percent(50)).then_some(0);
        ConsumerOptions::new().lag_bytes_max(bytes).idle_max(None)
    }

    pub(super) fn open(&self, disk: &SimDisk, policy: RecoveryPolicy) -> Result<Open> {
        // The model must see each record become durable.
        let disk = disk.holding_polls();
        if self.kind == Kind::Kv {
            let builder = DataWal::builder("sim")
                .durability(Durability::Written)
                .shard(self.shard)
                .recovery(policy);
            let builder = builder.segment_bytes(2 * SEGMENT_BYTES).reserve_segments(0);
            return builder.disk(disk.holding_compaction()).open().map(Rc::new).map(Open::Kv);
        } else if self.kind == Kind::Streams {
            return self.open_streams(disk, policy).map(Open::Streams);
        } else if self.kind == Kind::Machine {
            let builder = Durable::builder("sim").shard(self.shard).recovery(policy);
            // Room for a chunk and a command.
            return builder.segment_bytes(4 * SEGMENT_BYTES).disk(disk).open().map(Open::Machine);
        }
        let mut builder = self.builder().recovery(policy);
        if self.has_retention {
            let age = if self.faults.clocks { AGE } else { Duration::ZERO };
            builder = builder.retention(Retention::new().age(age).beyond_checkpoint(true));
        }
        builder.disk(disk).open().map(Open::Raw)
    }

    pub(super) fn create_log(&mut self) {
        self.power_on(0);
        self.note_open(0);
        let open = self.open(&self.machines[0].disk, RecoveryPolicy::Strict).unwrap();
        self.serve(0, open);
    }

    /// Runs `call`, sometimes with a power cut or a kill during or after it, and brings the model up
    /// to date. Returns `None` if the power failed during the call.
    pub(super) fn run<T>(&mut self, at: usize, call: impl FnOnce(&mut World) -> T) -> Option<T> {
        let (is_dying, outer) = (self.arm(at), self.time.shown);
        self.show_clock(at);
        let returned = call(self);
        let outcome = (!self.machines[at].disk.is_off()).then_some(returned);
        if outcome.is_some() {
            self.machines[at].disk.heal();
            self.observe(at);
        }
        if is_dying {
            self.reboot(at);
        }
        self.show_clock(outer);
        outcome
    }

    fn arm(&mut self, at: usize) -> bool {
        let is_dying = self.rng.percent(self.faults.power);
        if is_dying {
            let calls = self.rng.pick(&[8, 30, 100]);
            self.machines[at].disk.fail_at(self.rng.below(calls), SimFault::PowerCut);
        }
        is_dying
    }

    pub(super) fn reboot(&mut self, at: usize) {
        let is_off = self.machines[at].disk.is_off();
        let cuts_power = is_off || self.rng.percent(60);
        note!(self, "  {at} reboots; power cut: {cuts_power}, during the call: {is_off}");
        self.machines[at].stop(cuts_power);
        if self.faults.clocks && self.rng.percent(30) {
            self.disturb_clock(at);
        }
        self.boot(at);
    }

    fn power_on(&mut self, at: usize) {
        if self.machines[at].clock.boot == 0 {
            self.machines[at].clock.boot = self.rng.next_u64() | 1;
        }
        self.show_clock(at);
    }

    /// Starts the process that the files call for. The power may fail during its recovery.
    pub(super) fn boot(&mut self, at: usize) {
        self.power_on(at);
        self.arm(at);
        let disk = self.machines[at].disk.clone();
        let (replica, open) = match self.builder().disk(&disk).replica() {
            Err(Error::Replication(ReplicationError::NotReplica { .. })) => {
                self.note_open(at);
                (None, Some(self.open(&disk, RecoveryPolicy::Strict)))
            }
            replica => (Some(replica), None),
        };
        if disk.is_off() {
            return self.reboot(at);
        }
        disk.heal();
        if let Some(open) = open {
            return self.serve(at, open.unwrap());
        }
        let replica = replica.unwrap().unwrap();
        self.machines[at].clock.opened = None;
        self.machines[at].role = match at {
            STANDBY => Role::Standby(Box::new(self.archiving.store.direct().standby(replica))),
            _ => Role::Follower(Box::new(replica)),
        };
        self.observe(at);
    }

    /// Compares a log that was just opened with the model, and starts to serve it.
    fn serve(&mut self, at: usize, open: Open) {
        note!(self, "  {at} opens: {}", epochs_of(&open.consumers()));
        let (machine, last) = (&mut self.machines[at], open.recovered_seq());
        assert!(last >= machine.durable, "1: a log lost durable records");
        machine.tip = self.tree.at(machine.tip, last);
        let service = Service { open, readers: [None, None] };
        (machine.role, machine.shipping) = (Role::Writer(Box::new(service)), None);
        self.observe(at);
        self.note_durable(at, last);
        let machine = &mut self.machines[at];
        let (tip, Role::Writer(service)) = (machine.tip, &machine.role) else { unreachable!() };
        machine.content = self.tree[tip].content;
        machine.content_from = 0;
        match &service.open {
            Open::Raw(log) => self.tree.assert_covers(tip, log.last_checkpoint().as_ref()),
            open => assert_eq!(open.content(), Some(machine.content), "1: the content differs"),
        }
        if last >= machine.first {
            let found = service.open.consumers().position(Seq::new(last)).unwrap();
            // The open of a state machine may have added a snapshot.
            let recovered = self.tree[self.tree.at(tip, last)].position;
            assert_eq!(found, recovered, "1: a log ends on another path");
        }
    }

    pub(super) fn note_durable(&mut self, at: usize, seq: u64) {
        let machine = &mut self.machines[at];
        machine.durable = seq;
        self.may_be_durable(self.tree.at(self.machines[at].tip, seq));
    }

    pub(super) fn may_be_durable(&mut self, mut id: Id) {
        while id != ROOT && !std::mem::replace(&mut self.tree[id].is_durable, true) {
            id = self.tree[id].parent;
        }
    }

    pub(super) fn observe(&mut self, at: usize) {
        if self.machines[at].is_writer() { self.observe_writer(at) } else { self.observe_copy(at) }
    }

    /// Adds a writer's new records to the tree.
    fn observe_writer(&mut self, at: usize) {
        let (machine, tree) = (&mut self.machines[at], &mut self.tree);
        let Role::Writer(service) = &machine.role else { return };
        let consumers = service.open.consumers();
        let log = if let Open::Raw(log) = &service.open { Some(log) } else { None };
        let first =
            log.map_or_else(|| consumers.state().unwrap().first_seq, |it| it.first_seq().get());
        let written = log.map_or(u64::MAX, |log| log.written_seq().get());
        (machine.first, machine.tip) = (first, tree.at(machine.tip, written));
        for seq in tree[machine.tip].seq + 1..=written {
            let position = consumers.position(Seq::new(seq)).unwrap();
            if position.is_none() && seq >= first {
                break;
            }
            let is_changed = seq >= machine.content_from;
            let content = if is_changed { machine.content } else { tree[machine.tip].content };
            machine.tip = tree.child(machine.tip, position, (content, machine.appended));
        }
        match log.map(|log| log.durable_seq().get()) {
            Some(durable) => self.note_durable(at, durable),
            // Only a raw log shows its durable watermark.
            None => self.may_be_durable(self.machines[at].tip),
        }
    }

    /// Checks how a replica has changed.
    fn observe_copy(&mut self, at: usize) {
        let (machine, tree) = (&mut self.machines[at], &self.tree);
        let (old_tip, old_first) = (machine.tip, machine.first);
        let Some(replica) = machine.replica() else { return };
        let Some(last) = replica.position() else {
            return assert_eq!(old_tip, ROOT, "2: a replica has vanished");
        };
        machine.first = replica.consumers().state().unwrap().first_seq;
        machine.tip = match last.seq().get() < machine.first {
            true => tree.at(old_tip, last.seq().get()),
            false => tree.copied(last),
        };
        let dropped = tree.lacking(old_tip, old_first, machine.tip);
        assert!(
            dropped.iter().all(|&id| tree[id].is_cut),
            "2: a {} dropped records that no truncation removed",
            if at == STANDBY { "standby" } else { "follower" }
        );
        if !dropped.is_empty() {
            self.assert_one_path(at);
        }
        self.assert_opens_or_is_incomplete(at);
    }

    /// Whether a replica that has never had a record begins directly after `tip`. The log can still
    /// have that record only if it has taken the place of one that had freed it.
    pub(super) fn begins_after(&self, at: usize, tip: Id) -> bool {
        let copy = &self.machines[at];
        self.faults.may_fork() && copy.tip == ROOT && copy.first == self.tree[tip].seq + 1
    }

    /// Reads all durable records of a machine.
    pub(super) fn assert_one_path(&mut self, at: usize) {
        let builder = self.builder();
        let machine = &mut self.machines[at];
        if let Some(replica) = machine.replica() {
            // After a failed write, a replica shows its records only when it is opened again.
            if replica.position().is_none() || replica.publish().is_err() {
                return;
            }
        }
        let mut tail = builder.disk(&machine.disk).tail(TailFrom::First).unwrap();
        let records = std::iter::from_fn(|| tail.next_timeout(Duration::ZERO).unwrap());
        let last = self.tree.assert_path(records.map(|record| record.position()));
        assert!(last.is_none_or(|last| self.tree.has(machine.tip, last)), "1: another path");
    }

    /// Replaces a machine and its disk.
    pub(super) fn replace(&mut self, at: usize, mut machine: Machine) {
        machine.clock.error_seconds = self.machines[at].clock.error_seconds;
        self.machines[at].stop(false);
        self.machines[at] = machine;
        self.disconnect_followers_of(at);
        self.boot(at);
    }

    pub(super) fn disconnect_followers_of(&mut self, at: usize) {
        for machine in &mut self.machines {
            machine.source.take_if(|source| *source == at);
        }
    }

    /// Starts a new replica on an empty disk.
    pub(super) fn wipe(&mut self, at: usize) {
        note!(self, "  {at} starts with an empty disk");
        let machine = Machine::new(self.rng.next_u64());
        self.replace(at, machine);
    }

    /// A machine's records, for the steps of a replayed history.
    pub(super) fn show(&self, at: usize) -> String {
        let Machine { first, tip, .. } = self.machines[at];
        format!("{at} [{first}..={} #{tip}]", self.tree[tip].seq)
    }
}
