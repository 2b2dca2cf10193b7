//! Stands for a database that stores records and the last one's bookmark in one transaction.
//!
//! The lines go to a text file. A second file has the bookmark and the committed length of the
//! first, and a transaction commits by replacing it. That survives a kill, but not a power cut.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use ringwal::{Bookmark, Record};

pub(crate) struct Sink {
    lines: PathBuf,
    commit: PathBuf,
}

struct Commit {
    bookmark: Vec<u8>,
    bytes: u64,
}

impl Sink {
    pub(crate) fn new(path: &Path) -> Sink {
        Sink { lines: path.to_path_buf(), commit: path.with_extension("commit") }
    }

    /// The encoded bookmark of the last stored record.
    pub(crate) fn bookmark(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.last_commit()?.map(|commit| commit.bookmark))
    }

    /// Stores all of `records` or none. An error does not say which.
    pub(crate) fn store(&self, records: &[Record], bookmark: &Bookmark) -> io::Result<()> {
        let lines: Vec<u8> = records.iter().flat_map(|it| [it.data(), b"\n"].concat()).collect();
        let mut file = self.begin()?;
        let bytes = file.seek(SeekFrom::End(0))? + lines.len() as u64;
        file.write_all(&lines)?;
        self.commit(bookmark, bytes)
    }

    /// Removes the last `count` lines, or none. An error does not say which.
    pub(crate) fn undo(&self, count: u64, bookmark: &Bookmark) -> io::Result<()> {
        self.begin()?;
        let text = fs::read(&self.lines)?;
        let kept = text.split_inclusive(|&byte| byte == b'\n').rev().skip(count as usize);
        let bytes = kept.map(|line| line.len() as u64).sum();
        self.commit(bookmark, bytes)
    }

    /// Opens the lines, without those of a transaction that has not committed.
    fn begin(&self) -> io::Result<File> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&self.lines)?;
        file.set_len(self.last_commit()?.map_or(0, |commit| commit.bytes))?;
        Ok(file)
    }

    fn commit(&self, bookmark: &Bookmark, bytes: u64) -> io::Result<()> {
        fail_sometimes()?;
        let staged = self.commit.with_extension("staged");
        fs::write(&staged, [&bookmark.to_bytes()[..], &bytes.to_le_bytes()].concat())?;
        fs::rename(staged, &self.commit)?;
        self.begin()?;
        fail_sometimes()
    }

    fn last_commit(&self) -> io::Result<Option<Commit>> {
        let stored = match fs::read(&self.commit) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let (bookmark, bytes) = stored.split_last_chunk().ok_or(ErrorKind::InvalidData)?;
        Ok(Some(Commit { bookmark: bookmark.to_vec(), bytes: u64::from_le_bytes(*bytes) }))
    }
}

fn fail_sometimes() -> io::Result<()> {
    if getrandom::u32().unwrap_or(1).is_multiple_of(4) {
        return Err(ErrorKind::ConnectionReset.into());
    }
    Ok(())
}
