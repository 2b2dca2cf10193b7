//! The manual. Begin with [`getting_started`].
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
    compaction: "compaction.md",
    consumers: "consumers.md",
    damage: "damage.md",
    // Its example needs the feature.
    #[cfg(any(not(doctest), feature = "datawal"))]
    datawal: "datawal.md",
    durability: "durability.md",
    events: "events.md",
    getting_started: "getting-started.md",
    history: "history.md",
    kv: "kv.md",
    measurements: "measurements.md",
    monitoring: "monitoring.md",
    platforms: "platforms.md",
    promises: "promises.md",
    recovery: "recovery.md",
    replication: "replication.md",
    retention: "retention.md",
    salvage: "salvage.md",
    soak: "soak.md",
    streams: "streams.md",
    tasks: "tasks.md",
    testing: "testing.md",
    tuning: "tuning.md",
    upgrading: "upgrading.md",
}
