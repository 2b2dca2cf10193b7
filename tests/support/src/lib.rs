//! Fixtures and models that the test binaries and the programs in `scripts/` share.

pub mod crash;
pub mod executor;
pub mod releases;
pub mod rng;
pub mod stream_model;
pub mod subprocess;
pub mod wire;

use std::path::Path;

use ringwal::{BackendKind, Builder, Log, Seq, Strategy};

/// Reports a skipped test by name. It bypasses the harness, which hides what passing tests print.
#[macro_export]
macro_rules! skipped {
    ($($reason:tt)*) => {{
        let line = format!("SKIPPED {}\n", format_args!($($reason)*));
        std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
    }};
}

/// One way to run a log.
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    pub backend: BackendKind,
    pub strategy: Option<Strategy>,
    pub depth: usize,
}

impl Variant {
    pub fn builder(self, dir: &Path) -> Builder {
        Log::builder(dir)
            .backend(self.backend)
            .strategy(self.strategy)
            .queue_depth(self.depth)
            // The deep ones leave everything to the ring thread, at once.
            .inline(self.depth < 4)
            .gather(self.depth < 4)
            .segment_bytes(64 * 1024)
    }
}

/// Sets the queue depth, but leaves 4 to the default, with which batches can share a write.
pub fn with_depth(builder: Builder, depth: usize) -> Builder {
    if depth == 4 { builder } else { builder.queue_depth(depth) }
}

/// Whether io_uring can be had here. If not, says so by the name of the test that asks.
pub fn uring_runs(test: &str) -> bool {
    let dir = tempfile::tempdir().unwrap();
    match Log::builder(dir.path().join("log")).backend(BackendKind::Uring).open() {
        Ok(_) => true,
        // A build without io_uring has no such variant to skip.
        Err(error) if error.to_string().contains("this build does not include it") => false,
        Err(error) => {
            crate::skipped!("{test} on io_uring: {error}");
            false
        }
    }
}

/// The std backend, and io_uring with the default and with every strategy.
pub fn variants(test: &str) -> Vec<Variant> {
    let mut variants = vec![
        Variant { backend: BackendKind::Std, strategy: None, depth: 1 },
        Variant { backend: BackendKind::Std, strategy: None, depth: 4 },
    ];
    if uring_runs(test) {
        variants.push(Variant { backend: BackendKind::Uring, strategy: None, depth: 3 });
        for strategy in Strategy::ALL {
            for depth in [1, 2, 16] {
                let backend = BackendKind::Uring;
                variants.push(Variant { backend, strategy: Some(strategy), depth });
            }
        }
    }
    variants
}

/// The content of a whole log, checked to be dense.
pub fn contents(log: &Log) -> Vec<Vec<u8>> {
    let first = log.first_seq().get();
    let records: Vec<_> = log.reader().unwrap().map(Result::unwrap).collect();
    for (n, record) in records.iter().enumerate() {
        assert_eq!(record.seq(), Seq::new(first + n as u64));
    }
    records.into_iter().map(ringwal::Record::into_data).collect()
}

/// The names of the files in a directory, sorted.
pub fn files(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Every file in a directory with its bytes, to see that nothing changed.
pub fn snapshot(dir: &Path) -> Vec<(String, Vec<u8>)> {
    files(dir)
        .into_iter()
        .map(|name| (name.clone(), std::fs::read(dir.join(name)).unwrap()))
        .collect()
}

/// The size of all files in a directory, which may be changing. The result is from a moment at
/// which no file was created, renamed or removed.
pub fn disk_bytes(dir: &Path) -> u64 {
    loop {
        let names = files(dir);
        let sizes = names.iter().map(|name| std::fs::metadata(dir.join(name)).map(|it| it.len()));
        if let Ok(bytes) = sizes.sum::<std::io::Result<u64>>()
            && files(dir) == names
        {
            return bytes;
        }
    }
}

/// Polls for an event that nothing signals, such as a change of files by a background thread. Only
/// a hang reaches the deadline.
#[track_caller]
pub fn poll_until(mut is_done: impl FnMut() -> bool) {
    let started = std::time::Instant::now();
    while !is_done() {
        assert!(started.elapsed().as_secs() < 600, "the event did not happen");
        std::thread::park_timeout(std::time::Duration::from_millis(2));
    }
}
