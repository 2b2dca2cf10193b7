//! The manual.
//!
//! - **Start:** [Getting started](getting_started), [Going to production](production),
//!   [Durability](durability), [Glossary](glossary)
//! - **Build:** [State machines](machine), [Async tasks](tasks), [Consumers](consumers),
//!   [Spools](spools), [Event log](events), [Key-value store](kv), [Streams](streams),
//!   [Shards](shards), [Raft](raft), [Testing your service](testing), [Tuning](tuning)
//! - **Operate:** [The command](command), [Monitoring](monitoring),
//!   [Retention and compaction](retention), [Full disks](full_disks), [Backup](backup),
//!   [Replication](replication), [Failover](failover), [Recovery](recovery),
//!   [Benchmarking](benchmarking), [Upgrading](upgrading), [File systems](file_systems)
//! - **Internals:** [Backends and platforms](backends), [Measurements](measurements)
//!
//! These pages are the Markdown files in the repository's `docs/` directory. The
//! [`format`](mod@crate::format) module specifies the bytes on disk.

/// Declares one module for each page.
///
/// A page defines its link labels as relative paths, for code hosts. `links.md` defines the same
/// labels as rustdoc paths. It comes first, because Markdown uses a label's first definition.
macro_rules! pages {
    ($($(#[$attribute:meta])* $name:ident: $file:literal,)*) => {$(
        $(#[$attribute])*
        pub mod $name {
            #![doc = concat!(
                include_str!("links.md"),
                "\n",
                include_str!(concat!("../../docs/", $file)),
            )]
        }
    )*};
}

pages! {
    backends: "backends.md",
    backup: "backup.md",
    benchmarking: "benchmarking.md",
    command: "command.md",
    consumers: "consumers.md",
    durability: "durability.md",
    events: "events.md",
    failover: "failover.md",
    file_systems: "file-systems.md",
    full_disks: "full-disks.md",
    #[cfg(any(feature = "machine", not(doctest)))]
    getting_started: "getting-started.md",
    glossary: "glossary.md",
    kv: "kv.md",
    #[cfg(any(feature = "machine", not(doctest)))]
    machine: "machine.md",
    measurements: "measurements.md",
    monitoring: "monitoring.md",
    production: "production.md",
    raft: "raft.md",
    recovery: "recovery.md",
    replication: "replication.md",
    retention: "retention.md",
    shards: "shards.md",
    spools: "spools.md",
    streams: "streams.md",
    tasks: "tasks.md",
    #[cfg(any(feature = "sim", not(doctest)))]
    testing: "testing.md",
    tuning: "tuning.md",
    upgrading: "upgrading.md",
}

// Released paths whose subjects are sections of other pages, or are outside the manual.

/// See [Compaction](retention#compaction).
pub mod compaction {}
/// See [Torn or damaged](recovery#torn-or-damaged).
pub mod damage {}
/// See [Migrating from datawal](upgrading#migrating-from-datawal).
pub mod datawal {}
/// See [Platforms](backends#platforms).
pub mod platforms {}
/// See `TESTING.md` in the repository.
pub mod promises {}
/// See [Salvage](recovery#salvage).
pub mod salvage {}
/// See [Soak test](benchmarking#soak-test).
pub mod soak {}
