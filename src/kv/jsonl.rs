//! Export and import: a store to and from a file of JSON lines.
//!
//! ```text
//! {"key_b64": "YXBwbGU=", "value_b64": "Z3JlZW4="}
//! ```
//!
//! 1. An export writes one line for each key, sorted by the bytes of the keys, in standard base64
//!    with padding. It shows the store as of the call.
//! 2. The file gets its name only when it is complete and durable. A pipe or a device is written
//!    directly.
//! 3. An import reads the file twice: first it checks every line, then it puts the pairs. So a bad
//!    line changes nothing. A crash in the second pass may leave some pairs; repeat the import.
//!
//! Memory: the largest line, and the buffers for sorting.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, ErrorKind, Read, Seek, Write};
use std::path::Path;

use crate::kv::json_line::{parse_line, write_line};
use crate::kv::partial::ExportTarget;
use crate::kv::record::{KEY_BYTES_MAX, VALUE_BYTES_MAX, pair};
use crate::kv::{DataReader, DataWal, Snapshot, WriteBatch, sort};
use crate::{Durability, Error, Result};

/// The longest line of an import, in bytes: the largest key and value in base64, plus whitespace.
const LINE_BYTES_MAX: usize = (KEY_BYTES_MAX + VALUE_BYTES_MAX) / 3 * 4 + 4096;
/// Some editors write this at the beginning of a file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The bytes of keys and values that an import puts in one batch.
const BATCH_BYTES: usize = 1 << 20;

impl DataWal {
    /// Writes all keys and values to a file, one JSON object per line, sorted by key: `{"key_b64":
    /// "...", "value_b64": "..."}`, in standard base64. Returns the number of keys.
    ///
    /// The format has no end mark, so an import cannot detect a file that was cut at a line
    /// boundary. Compare the counts that both calls return, or use `ringwal export`.
    ///
    /// The file appears, or is replaced, once it is complete and durable. A crash may leave an
    /// unfinished `*.partial` file next to it. A replaced file keeps its mode, except that users
    /// who cannot read the store get no access. A pipe or a character device is written directly.
    ///
    /// ```
    /// use ringwal::kv::DataWal;
    ///
    /// let dir = tempfile::tempdir()?;
    /// let store = DataWal::open(dir.path().join("store"))?;
    /// store.put("apple", "green")?;
    /// let path = dir.path().join("export.jsonl");
    /// assert_eq!(store.export_jsonl(&path)?, 1);
    /// let line = "{\"key_b64\": \"YXBwbGU=\", \"value_b64\": \"Z3JlZW4=\"}\n";
    /// assert_eq!(std::fs::read_to_string(&path)?, line);
    ///
    /// let other = DataWal::open(dir.path().join("other"))?;
    /// assert_eq!(other.import_jsonl(&path)?, 1);
    /// assert_eq!(other.get("apple")?.as_deref(), Some(&b"green"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] when a value is damaged, [`Error::Io`], [`Error::Closed`] or
    /// [`Error::Poisoned`]. An existing file stays unchanged. A directory, a socket or a block
    /// device is refused.
    pub fn export_jsonl(&self, path: impl AsRef<Path>) -> Result<u64> {
        self.snapshot()?.export_jsonl(path)
    }

    /// Durably puts all keys and values of a file in the format of
    /// [`export_jsonl`](Self::export_jsonl), and returns the number of pairs. Keys that are not in
    /// the file stay. If a key occurs twice, the later line wins.
    ///
    /// The file must be UTF-8. Byte-order marks, CRLF and blank lines are accepted. A line may have
    /// up to 85 MiB, which is enough for the largest key and value.
    ///
    /// # Errors
    ///
    /// [`Error::Line`] for a malformed line, and [`Error::Io`] if the path is not a regular file;
    /// these change nothing. After [`Error::Io`] for a file that changed during the import, or an
    /// error of [`put`](Self::put), some pairs may have been put.
    pub fn import_jsonl(&self, path: impl AsRef<Path>) -> Result<u64> {
        self.import(path.as_ref(), || ())
    }

    /// `checked` is called between the two passes.
    fn import(&self, path: &Path, checked: impl FnOnce()) -> Result<u64> {
        self.store.log.require_own_process()?;
        let refused = |why: &str| {
            Error::io("import", path, std::io::Error::new(ErrorKind::InvalidInput, why))
        };
        // Check this first, because opening a pipe without a writer blocks.
        let found = fs::metadata(path).map_err(|error| Error::io("open", path, error))?;
        if !found.is_file() {
            return Err(refused("an import reads its file twice, so it must be a regular file"));
        }
        let file = crate::open_file(File::options().read(true), path);
        let mut file = file.map_err(|error| Error::io("open", path, error))?;
        let expected = for_each_line(path, &file, |_, _| Ok(()))?;
        checked();
        file.rewind().map_err(|error| Error::io("rewind", path, error))?;
        // One sync at the end makes all batches durable.
        let unsynced = self.at(Durability::Written);
        let mut batch = WriteBatch::new();
        let mut bytes = 0;
        let imported = for_each_line(path, &file, |key, value| {
            if bytes > 0 && bytes + key.len() + value.len() > BATCH_BYTES {
                unsynced.write(&batch)?;
                batch.clear();
                bytes = 0;
            }
            bytes += key.len() + value.len();
            batch.put(key, value).map(drop)
        });
        let changed = "the file changed during the import, and a part of it may have been put; \
                       import it again";
        let imported = match imported {
            // The first pass found no malformed line, so the file has changed since.
            Err(Error::Line { .. }) => return Err(refused(changed)),
            imported => imported?,
        };
        unsynced.write(&batch)?;
        self.fsync()?;
        if imported != expected {
            return Err(refused(changed));
        }
        Ok(imported.lines)
    }
}

impl DataReader {
    /// Writes all keys and values to a file; see [`DataWal::export_jsonl`].
    ///
    /// # Errors
    ///
    /// As [`DataWal::export_jsonl`].
    pub fn export_jsonl(&self, path: impl AsRef<Path>) -> Result<u64> {
        self.snapshot().export_jsonl(path)
    }
}

impl Snapshot {
    /// Writes all keys and values to a file; see [`DataWal::export_jsonl`].
    ///
    /// # Errors
    ///
    /// As [`DataWal::export_jsonl`].
    pub fn export_jsonl(&self, path: impl AsRef<Path>) -> Result<u64> {
        let path = path.as_ref();
        self.inner.source.require_own_process()?;
        match ExportTarget::open_for(path, self.inner.source.dir())? {
            ExportTarget::Stream(stream) => self.write_lines(stream, path)?,
            ExportTarget::File(target) => {
                self.write_lines(self.inner.source.pacer().into_output(&target.file), path)?;
                target.finish()?;
            }
        }
        Ok(self.len() as u64)
    }

    fn write_lines(&self, file: impl Write, path: &Path) -> Result<()> {
        let failed = |error| Error::io("write", path, error);
        let mut out = BufWriter::new(file);
        for slot in sort::by_key(&self.inner)? {
            let record = self.inner.record(&slot)?;
            if let Some((key, value)) = pair(record.data()) {
                write_line(&mut out, key, value).map_err(failed)?;
            }
        }
        out.flush().map_err(failed)
    }
}

/// A summary of a pass over a file, to compare the two passes of an import.
#[derive(PartialEq, Eq)]
struct Lines {
    lines: u64,
    /// The hash of all keys and values.
    hash: blake3::Hash,
}

/// Calls `put` with the key and value of each line. Skips byte-order marks and blank lines.
fn for_each_line(
    path: &Path,
    file: &File,
    mut put: impl FnMut(&[u8], &[u8]) -> Result<()>,
) -> Result<Lines> {
    let mut lines = BufReader::new(file);
    let mut hasher = blake3::Hasher::new();
    let mut line = Vec::new();
    let mut pairs = 0;
    for number in 1.. {
        line.clear();
        let limit = LINE_BYTES_MAX as u64 + 1;
        let read = lines.by_ref().take(limit).read_until(b'\n', &mut line);
        if read.map_err(|error| Error::io("read", path, error))? == 0 {
            break;
        }
        let text = line.trim_prefix(BYTE_ORDER_MARK);
        let parsed = match text {
            _ if line.len() > LINE_BYTES_MAX => {
                Err(format!("it is longer than {LINE_BYTES_MAX} bytes"))
            }
            _ if text.trim_ascii().is_empty() => continue,
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                Err("the text is UTF-16; convert it to UTF-8".to_owned())
            }
            _ => parse_line(text),
        };
        let bad = |reason| Error::Line { path: path.to_path_buf(), line: number, reason };
        let (key, value) = parsed.map_err(bad)?;
        hasher.update(&(key.len() as u64).to_le_bytes()).update(&key);
        hasher.update(&(value.len() as u64).to_le_bytes()).update(&value);
        put(&key, &value)?;
        pairs += 1;
    }
    Ok(Lines { lines: pairs, hash: hasher.finalize() })
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::kv::handle::tests::store;

    #[test]
    fn an_import_of_a_file_that_changes_meanwhile_says_that_a_part_may_be_there() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(&dir.path().join("store"));
        let path = dir.path().join("in.jsonl");
        let line = |key| format!("{{\"key_b64\": \"{key}\", \"value_b64\": \"\"}}\n");
        let two = line("YQ==") + &line("Yg==");
        for after in [line("YQ==") + "no line", line("YQ=="), line("YQ==") + &line("Yw==")] {
            fs::write(&path, &two).unwrap();
            let changed = store.import(&path, || fs::write(&path, &after).unwrap());
            let told = changed.unwrap_err().to_string();
            assert!(
                told.contains(
                    "the file changed during the import, and a part of it may have been put"
                ),
                "{told}"
            );
        }
    }
}
