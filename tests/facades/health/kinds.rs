//! The five kinds of log with their default options, behind one interface.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ringwal::kv::DataWal;
use ringwal::machine::{Durable, StateMachine};
use ringwal::streams::Streams;
use ringwal::wal::{SignalEvent, WalConfig, WalHandle};
use ringwal::{Error, Log, Metrics, Result, SimDisk};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Raw,
    Events,
    Store,
    Streams,
    Machine,
}

pub(super) const KINDS: [Kind; 5] =
    [Kind::Raw, Kind::Events, Kind::Store, Kind::Streams, Kind::Machine];

#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    Simulated(&'a SimDisk),
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "its tests need Linux"))]
    Real(&'a Path),
}

/// A state that keeps all its commands, so that no snapshot frees space.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Text(String);

impl StateMachine for Text {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, more: &String) {
        self.0 += more;
    }
}

#[derive(Debug)]
pub(super) enum AnyLog {
    Raw(Log),
    Events(WalHandle),
    Store(DataWal),
    Streams(Streams),
    Machine(Durable<Text>),
}

impl Kind {
    pub(super) fn open(self, place: Place<'_>) -> AnyLog {
        let dir = match place {
            Place::Simulated(_) => Path::new("sim"),
            Place::Real(dir) => dir,
        };
        macro_rules! open {
            ($builder:expr) => {
                match place {
                    Place::Simulated(disk) => $builder.disk(disk).open().unwrap(),
                    Place::Real(_) => $builder.open().unwrap(),
                }
            };
        }
        let config = WalConfig { dir: dir.into(), ..WalConfig::default() };
        match self {
            Kind::Raw => AnyLog::Raw(open!(Log::builder(dir))),
            Kind::Events => AnyLog::Events(open!(WalHandle::builder(config)).0),
            Kind::Store => AnyLog::Store(open!(DataWal::builder(dir))),
            Kind::Streams => AnyLog::Streams(open!(Streams::builder(dir))),
            Kind::Machine => AnyLog::Machine(open!(Durable::builder(dir))),
        }
    }
}

macro_rules! each {
    ($log:expr, $method:ident) => {
        match $log {
            AnyLog::Raw(log) => log.$method(),
            AnyLog::Events(log) => log.$method(),
            AnyLog::Store(log) => log.$method(),
            AnyLog::Streams(log) => log.$method(),
            AnyLog::Machine(log) => log.$method(),
        }
    };
}

impl AnyLog {
    /// Adds about `bytes` of live data, in one append.
    pub(super) fn write(&self, bytes: usize) -> Result<()> {
        const EVENT_BYTES: usize = 32;
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = || NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let text = "x".repeat(bytes);
        match self {
            AnyLog::Raw(log) => log.append(text).map(drop),
            AnyLog::Events(log) => {
                let event = |_| SignalEvent {
                    entity_id: id(),
                    signal_type: 0,
                    weight: 1.0,
                    timestamp_nanos: 5,
                };
                let events: Vec<_> = (0..bytes / EVENT_BYTES).map(event).collect();
                log.append(&events[..]).map(drop)
            }
            AnyLog::Store(log) => log.put(id().to_le_bytes(), text),
            AnyLog::Streams(log) => log.stream(1)?.append(text).map(drop),
            AnyLog::Machine(log) => log.execute(&text),
        }
    }

    /// Writes `bytes` at a time until that is refused. The log must be healthy until then.
    #[track_caller]
    pub(super) fn fill(&self, bytes: usize) -> Error {
        for _ in support::rounds() {
            self.health().unwrap();
            if let Err(error) = self.write(bytes) {
                assert!(error.is_out_of_space(), "{error}");
                return error;
            }
        }
        unreachable!("the rounds panic at their end")
    }

    pub(super) fn health(&self) -> Result<()> {
        each!(self, health)
    }

    pub(super) fn failure(&self) -> Option<Arc<Error>> {
        each!(self, failure)
    }

    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "its tests need Linux"))]
    pub(super) fn metrics(&self) -> Metrics {
        each!(self, metrics)
    }

    /// Runs a simulated log until it is idle, and lets it look for space once.
    pub(super) fn settle(&self) {
        support::repeat_while(|| each!(self, step));
    }

    pub(super) fn close(&self) -> Result<()> {
        match self {
            AnyLog::Raw(log) => log.close(),
            AnyLog::Events(_) => unreachable!("its shutdown takes the handle"),
            AnyLog::Store(log) => log.close(),
            AnyLog::Streams(log) => log.close(),
            AnyLog::Machine(log) => log.close(),
        }
    }
}
