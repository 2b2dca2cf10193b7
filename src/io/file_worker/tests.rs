//! Tests of the worker's threads, on a storage that fails.

use crate::sync::plain::Condvar;
use crate::sync::plain::Mutex;
use std::path::Path;

use super::*;
use crate::io::{LockGuard, StdStorage};

/// A storage on which zero-filling fails with a full disk, or panics.
#[derive(Debug)]
struct Failing {
    inner: StdStorage,
    panics: bool,
}

#[derive(Debug)]
struct FailingFile {
    inner: Box<dyn StorageFile>,
    panics: bool,
}

impl Storage for Failing {
    fn dir(&self) -> &Path {
        self.inner.dir()
    }
    fn list(&self) -> Result<Vec<String>> {
        self.inner.list()
    }
    fn open(&self, name: &str, access: Access) -> Result<Box<dyn StorageFile>> {
        let inner = self.inner.open(name, access)?;
        Ok(Box::new(FailingFile { inner, panics: self.panics }))
    }
    fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.inner.rename(from, to)
    }
    fn remove(&self, name: &str) -> Result<()> {
        self.inner.remove(name)
    }
    fn sync_dir(&self) -> Result<()> {
        self.inner.sync_dir()
    }
    fn lock(&self, name: &str) -> Result<Box<dyn LockGuard>> {
        self.inner.lock(name)
    }
}

impl StorageFile for FailingFile {
    fn bytes(&self) -> Result<u64> {
        self.inner.bytes()
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        self.inner.read_at(buf, offset)
    }
    fn write_at(&self, data: &[u8], offset: u64) -> Result<()> {
        self.inner.write_at(data, offset)
    }
    fn write_zeros(&self, from: u64, _to: u64) -> Result<()> {
        assert!(!self.panics, "as the test asks for");
        self.inner.write_zeros(from, from + 4096)?;
        Err(Error::io("write", "spare", std::io::ErrorKind::StorageFull.into()))
    }
    fn set_bytes(&self, bytes: u64) -> Result<()> {
        self.inner.set_bytes(bytes)
    }
    fn sync(&self) -> Result<()> {
        self.inner.sync()
    }
}

#[derive(Default)]
struct WakeCounter {
    wakes: Mutex<u32>,
    changed: Condvar,
}

impl Wake for WakeCounter {
    fn wake(&self) {
        *self.wakes.lock() += 1;
        self.changed.notify_all();
    }
}

fn run(panics: bool, jobs: Vec<FileOp>) -> (Vec<Outcome<()>>, Vec<String>) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("old"), [1; 100]).unwrap();
    let storage: Arc<dyn Storage> =
        Arc::new(Failing { inner: StdStorage::new(dir.path()), panics });
    let counter = Arc::new(WakeCounter::default());
    let wake: Arc<dyn Wake> = counter.clone();
    let file_worker = FileWorker::new(&storage, Box::new(|_| Ok(())), &wake).unwrap();
    let count = jobs.len();
    for (token, job) in jobs.into_iter().enumerate() {
        file_worker.start(token as u64, job, None);
    }
    let mut wakes = counter.wakes.lock();
    while (*wakes as usize) < count {
        wakes = counter.changed.wait(wakes);
    }
    let mut outcomes: Vec<_> = std::iter::from_fn(|| file_worker.poll()).collect();
    outcomes.sort_by_key(|outcome| outcome.token);
    assert_eq!(outcomes.len(), count, "woken only after the outcome is there");
    let mut names = storage.list().unwrap();
    names.sort();
    (outcomes, names)
}

fn prepare(name: &str, reuse: Option<&str>, blocks: Blocks) -> FileOp {
    let (name, reuse) = (name.to_owned(), reuse.map(str::to_owned));
    FileOp::Prepare { file: 1, name, reuse, bytes: 1 << 20, blocks }
}

#[test]
fn a_spare_that_does_not_fit_is_removed_and_the_error_reported() {
    let jobs = vec![
        prepare("a", None, Blocks::Written),
        prepare("b", Some("old"), Blocks::Written),
        // This storage cannot preallocate, so zeros are written instead.
        prepare("c", None, Blocks::Reserved),
    ];
    let (outcomes, names) = run(false, jobs);
    for outcome in outcomes {
        assert!(outcome.result.unwrap_err().is_shortage());
    }
    assert!(names.is_empty(), "{names:?}");
}

#[test]
fn a_panic_of_the_storage_is_an_error_and_the_thread_continues() {
    let jobs = vec![prepare("a", None, Blocks::Written), prepare("b", None, Blocks::AsTheyCome)];
    let (outcomes, names) = run(true, jobs);
    assert!(outcomes[0].result.as_ref().unwrap_err().to_string().contains("panicked"));
    assert!(outcomes[1].result.is_ok());
    assert!(names.contains(&"b".to_owned()));
}

#[test]
fn jobs_of_the_metadata_thread_run_in_order() {
    let seal = FileOp::Seal { file: 1, name: "c".into(), bytes: 10, sync: true };
    let jobs = vec![
        FileOp::Install { file: 1, from: "old".into(), to: "b".into() },
        FileOp::Install { file: 1, from: "b".into(), to: "c".into() },
        seal,
        FileOp::Discard { file: 1, name: "missing".into() },
    ];
    let (outcomes, names) = run(false, jobs);
    assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
    assert_eq!(names, ["c"]);
}
