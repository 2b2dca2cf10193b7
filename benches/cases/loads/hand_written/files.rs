//! The files of the hand-written log. Each is named after its first record.
//!
//! A log that is never truncated has one file. Any other has to free its records, as ringwal does:
//!
//! ```text
//! spare-N ──> log-SEQ ──> free-SEQ ──> log-SEQ ──> ...
//! ```
//!
//! A thread of its own keeps the next file ready, so the writer only renames it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};

use ringwal::io::{Access, StdStorage, Storage};

use crate::loads::hand_written::WriteAndSync;
use crate::rounds::Outcome;

pub(in crate::loads) const FIRST_FILE: &str = "log-1";
const PREFIX: &str = "log-";
/// The default size of ringwal's segments.
pub(super) const FILE_BYTES: u64 = 32 << 20;

/// The writer's position, and its next files.
pub(super) struct Output {
    dir: PathBuf,
    file: File,
    offset: u64,
    /// `None` if the log has one file.
    spares: Option<Spares>,
    write: WriteAndSync,
}

pub(super) struct Spare {
    path: PathBuf,
    file: File,
}

type Spares = Receiver<Outcome<Spare>>;

impl Output {
    /// Starts at the beginning of [`FIRST_FILE`], which must exist.
    pub(super) fn open(dir: &Path, spares: Option<Spares>, write: WriteAndSync) -> Outcome<Output> {
        let file = open_direct(&dir.join(FIRST_FILE))?;
        File::open(dir)?.sync_all()?;
        Ok(Output { dir: dir.to_owned(), file, offset: 0, spares, write })
    }

    /// Makes a batch durable. The last batch of a file may extend it, so no space is wasted.
    pub(super) fn commit(&mut self, batch: &[u8], first_seq: u64) -> Outcome<()> {
        let mut is_renamed = false;
        if let Some(spares) = &self.spares
            && self.offset >= FILE_BYTES
        {
            let spare = spares.recv()??;
            fs::rename(spare.path, path(&self.dir, first_seq))?;
            self.file = spare.file;
            self.offset = 0;
            is_renamed = true;
        }
        (self.write)(&self.file, batch, self.offset)?;
        self.offset += batch.len() as u64;
        // Without its name, the batch would be lost in a crash. This comes last because it is
        // cheap if the file's sync has committed the file system's journal.
        if is_renamed {
            File::open(&self.dir)?.sync_all()?;
        }
        Ok(())
    }
}

/// Turns truncated files into spares.
pub(super) struct Recycler {
    freed: Sender<PathBuf>,
    preparer: JoinHandle<()>,
}

impl Recycler {
    pub(super) fn start(dir: &Path) -> (Recycler, Spares) {
        let dir = dir.to_owned();
        let (freed, reusable) = mpsc::channel();
        let (prepared, spares) = mpsc::sync_channel(0);
        let preparer = thread::spawn(move || {
            let mut nth = 0;
            while prepared.send(next_spare(&dir, &reusable, nth)).is_ok() {
                nth += 1;
            }
        });
        (Recycler { freed, preparer }, spares)
    }

    /// Frees the files that have only records before `seq`, which must be durable.
    pub(super) fn free_before(&self, dir: &Path, seq: u64) -> Outcome<()> {
        for pair in first_seqs(dir)?.windows(2) {
            if pair[1] <= seq {
                let free = dir.join(format!("free-{}", pair[0]));
                fs::rename(path(dir, pair[0]), &free)?;
                self.freed.send(free)?;
            }
        }
        Ok(())
    }

    /// Waits for the thread, which ends once the [`Output`] is dropped.
    pub(super) fn join(self) {
        self.preparer.join().expect("the preparer does not panic");
    }
}

fn next_spare(dir: &Path, reusable: &Receiver<PathBuf>, nth: u64) -> Outcome<Spare> {
    let path = match reusable.try_recv() {
        Ok(path) => path,
        Err(_) => preallocate(dir, &format!("spare-{nth}"), FILE_BYTES)?,
    };
    Ok(Spare { file: open_direct(&path)?, path })
}

/// Creates a file whose blocks are allocated but not written, like a new spare of ringwal.
pub(in crate::loads) fn preallocate(dir: &Path, name: &str, bytes: u64) -> Outcome<PathBuf> {
    let file = StdStorage::new(dir).open(name, Access::Create)?;
    file.reserve(bytes)?;
    file.sync()?;
    Ok(dir.join(name))
}

pub(super) fn path(dir: &Path, first_seq: u64) -> PathBuf {
    dir.join(format!("{PREFIX}{first_seq}"))
}

/// The first record of each file that is not freed, in order.
pub(super) fn first_seqs(dir: &Path) -> Outcome<Vec<u64>> {
    let mut seqs = Vec::new();
    for entry in fs::read_dir(dir)? {
        if let Some(seq) = entry?.file_name().to_string_lossy().strip_prefix(PREFIX) {
            seqs.push(seq.parse()?);
        }
    }
    seqs.sort_unstable();
    Ok(seqs)
}

pub(super) fn open_direct(path: &Path) -> io::Result<File> {
    File::options().write(true).custom_flags(libc::O_DIRECT).open(path)
}

pub(in crate::loads) fn write_and_sync(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)?;
    file.sync_data()
}
