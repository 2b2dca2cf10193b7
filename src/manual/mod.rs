//! The manual. The [`format`](mod@crate::format) module describes the bytes on disk.

/// Declares one module for each Markdown page in `docs/`.
macro_rules! pages {
    ($($name:ident: $file:literal,)*) => {$(
        pub mod $name {
            #![doc = include_str!(concat!("../../docs/", $file))]
        }
    )*};
}

pages! {
    backends: "backends.md",
    backup: "backup.md",
    command: "command.md",
    damage: "damage.md",
    durability: "durability.md",
    kv: "kv.md",
    monitoring: "monitoring.md",
    platforms: "platforms.md",
    promises: "promises.md",
    recovery: "recovery.md",
    replication: "replication.md",
    salvage: "salvage.md",
    soak: "soak.md",
    streams: "streams.md",
    tasks: "tasks.md",
    testing: "testing.md",
    tuning: "tuning.md",
}
