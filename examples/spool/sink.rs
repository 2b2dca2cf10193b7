//! Stands for a database that stores records and the last one's position in one transaction.
//!
//! The lines go to a text file. A second file has the position and the committed length of the
//! first, and a transaction commits by replacing it. That survives a kill, but not a power cut.
//! To clear the position, move both files away.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use ringwal::{Position, Record};

pub(crate) struct Sink {
    lines: PathBuf,
    commit: PathBuf,
}

struct Commit {
    position: Position,
    bytes: u64,
}

impl Sink {
    pub(crate) fn new(path: &Path) -> Sink {
        Sink { lines: path.to_path_buf(), commit: path.with_extension("commit") }
    }

    /// The position of the last stored record.
    pub(crate) fn position(&self) -> io::Result<Option<Position>> {
        Ok(self.last_commit()?.map(|commit| commit.position))
    }

    /// Stores all of `records` or none. An error does not say which.
    pub(crate) fn store(&self, records: &[Record]) -> io::Result<()> {
        let Some(last) = records.last() else { return Ok(()) };
        let lines: Vec<u8> = records.iter().flat_map(|it| [it.data(), b"\n"].concat()).collect();
        let mut file =
            OpenOptions::new().create(true).truncate(false).write(true).open(&self.lines)?;
        file.set_len(self.last_commit()?.map_or(0, |commit| commit.bytes))?;
        let bytes = file.seek(SeekFrom::End(0))? + lines.len() as u64;
        file.write_all(&lines)?;
        fail_sometimes()?;
        let staged = self.commit.with_extension("staged");
        fs::write(&staged, [&last.position().to_bytes()[..], &bytes.to_le_bytes()].concat())?;
        fs::rename(staged, &self.commit)?;
        fail_sometimes()
    }

    fn last_commit(&self) -> io::Result<Option<Commit>> {
        let stored = match fs::read(&self.commit) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let (position, bytes) = stored.split_first_chunk().ok_or(ErrorKind::InvalidData)?;
        let bytes = u64::from_le_bytes(bytes.try_into().map_err(io::Error::other)?);
        Ok(Some(Commit { position: Position::from_bytes(*position), bytes }))
    }
}

fn fail_sometimes() -> io::Result<()> {
    if getrandom::u32().unwrap_or(1).is_multiple_of(4) {
        return Err(ErrorKind::ConnectionReset.into());
    }
    Ok(())
}
