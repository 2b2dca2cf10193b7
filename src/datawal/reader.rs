//! Reads a log without locking it, even while it is being written.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::datawal::RecordIter;
use crate::datawal::engine::{self, refuse_unimported};
use crate::datawal::errors::to_anyhow;
use crate::datawal::presence::has_log;
use crate::datawal::record::Cursor;
use crate::{BackendKind, Builder, Reader};

/// A reader of the segments that existed when it was opened. It takes no lock, changes nothing, and
/// works while the log is being written.
///
/// Opening reads the whole log once, to find where its segments begin.
///
/// ```
/// use ringwal::datawal::{RecordLog, RecordLogReader};
///
/// let dir = tempfile::tempdir()?;
/// let mut log = RecordLog::open(dir.path())?;
/// log.append(b"first")?;
/// let reader = RecordLogReader::open(dir.path())?;
/// log.append(b"of the same segment")?;
/// log.rotate()?;
/// log.append(b"of the next one")?;
/// assert_eq!(reader.segments(), [1]);
/// assert_eq!(reader.scan_iter()?.count(), 2);
/// # Ok::<(), anyhow::Error>(())
/// ```
#[derive(Debug)]
pub struct RecordLogReader {
    dir: PathBuf,
    segments: Vec<u32>,
    /// Whether opening found damage.
    damaged: bool,
}

impl RecordLogReader {
    /// Opens a directory, which may have no log yet.
    ///
    /// # Errors
    ///
    /// If there is no such directory, if it has datawal files, or if it has records of
    /// another kind of log.
    pub fn open(dir: &Path) -> Result<Self> {
        let found = fs::metadata(dir)
            .with_context(|| format!("datawal: stat reader dir {}", dir.display()))?;
        if !found.is_dir() {
            bail!("datawal: reader dir {} is not a directory", dir.display());
        }
        refuse_unimported(dir)?;
        let mut last = 0;
        let mut damaged = false;
        if has_log(dir)? {
            let cursor = Cell::new(Cursor::FIRST);
            let begin = &mut || cursor.set(Cursor::FIRST);
            // Damage does not fail the open. A scan reports it when it reaches it.
            let looked = builder(dir).read_only_snapshot(begin, &mut |place, bytes| {
                let mut next = cursor.get();
                next.take(bytes, dir, place.seq())?;
                cursor.set(next);
                Ok(())
            });
            let looked = looked.map_err(to_anyhow).with_context(|| failed(dir))?;
            damaged = looked.has_damage();
            last = cursor.get().segment;
        }
        Ok(RecordLogReader { dir: dir.to_path_buf(), segments: (1..=last).collect(), damaged })
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The numbers of the segments.
    pub fn segments(&self) -> &[u32] {
        &self.segments
    }

    /// Iterates over the records of these segments as they are now. A segment may have more of them
    /// than when the reader was opened.
    ///
    /// A scan reads at most 2 MiB past the last record. A larger gap among records written after
    /// the reader was opened looks like the end of the log; opening a new reader or the log reports
    /// it.
    ///
    /// # Errors
    ///
    /// If the log cannot be read. Damage is an item of the iterator.
    pub fn scan_iter(&self) -> Result<RecordIter<'_>> {
        let Some(&last) = self.segments.last() else {
            return Ok(RecordIter::new(self.dir.clone(), None, 0, None));
        };
        let reader = self.read_only()?;
        let found = reader.as_ref().and_then(Reader::recovery).cloned();
        Ok(RecordIter::new(self.dir.clone(), reader, last, found))
    }

    /// The engine's reader; `None` if the log is gone.
    fn read_only(&self) -> Result<Option<Reader>> {
        let dir = &self.dir;
        if !has_log(dir)? {
            return Ok(None);
        }
        let reader = match self.damaged {
            true => builder(dir).read_only(),
            false => builder(dir).read_only_again(),
        };
        reader.map(Some).map_err(to_anyhow).with_context(|| failed(dir))
    }
}

fn builder(dir: &Path) -> Builder {
    engine::builder(dir, BackendKind::Auto)
}

fn failed(dir: &Path) -> String {
    format!("datawal: open reader dir {}", dir.display())
}
