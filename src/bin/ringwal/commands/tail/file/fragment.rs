//! Cuts off the unfinished last line that a kill or a power loss has left in the file.
//!
//! The next record would otherwise continue that *fragment*, and make a line that the log never
//! had. But the file may be somebody else's. So a fragment is cut off only if it begins the line of
//! an uncommitted record, which loses nothing. Zeros after it are blocks that were never written.
//!
//! No more of the file is read than those zeros and the longest such line.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use ringwal::Seq;
use ringwal::replication::ShardId;

use crate::commands::tail::args::TailArgs;
use crate::output::exit::Failure;
use crate::output::records::write_verbatim;
use crate::output::stdio::say_also;
use crate::output::view::View;
use crate::util::text::count;

/// The most trailing zeros that are passed. The 16 MiB of records between two syncs take less than
/// this in every format.
const ZEROS_MAX: u64 = 256 << 20;
const BLOCK_BYTES: usize = 64 << 10;

/// Whether the first `length` bytes of `file` are whole lines. Leaves its position there.
pub(super) fn is_at_new_line(file: &File, length: u64) -> io::Result<bool> {
    Ok(matches!(read_before(file, length, 1)?[..], [] | [b'\n']))
}

/// Makes `file` end with a whole line, or fails and changes nothing. `next` is the first
/// uncommitted record of the log in `dir`.
pub(super) fn cut_unfinished_line(
    file: &File,
    path: &Path,
    args: &TailArgs,
    dir: &Path,
    next: Seq,
) -> Result<(), Failure> {
    let failed = |error| Failure::OutputFile(path.to_owned(), error);
    let refused = |cause: &str| {
        Failure::Advised(format!(
            "{} ends with an unfinished line {cause}; the file is unchanged, so rename it, and run \
             the command again",
            path.display()
        ))
    };
    let length = file.metadata().map_err(failed)?.len();
    if is_at_new_line(file, length).map_err(failed)? {
        return Ok(());
    }
    let start = match end_before_zeros(file, length).map_err(failed)? {
        Some(end) => {
            find_fragment(&mut Ending { file, path, end, bytes: vec![] }, args, dir, next)?
        }
        None => None,
    };
    let Some(start) = start else {
        return Err(refused("or zeros, where no uncommitted record begins in this format"));
    };
    // The search can take long.
    if file.metadata().map_err(failed)?.len() != length {
        return Err(refused("that another program is writing"));
    }
    file.set_len(start).map_err(|error| refused(&format!("that cannot be replaced: {error}")))?;
    say_also(format_args!(
        "ringwal: cut an unfinished last line of {} off {}; its record is printed again",
        count(length - start, "byte"),
        path.display()
    ));
    Ok(())
}

/// The length of `file` without its trailing zeros; `None` if it has too many.
fn end_before_zeros(file: &File, length: u64) -> io::Result<Option<u64>> {
    let zeros = vec![0; BLOCK_BYTES];
    let mut end = length;
    while end > 0 {
        if length - end > ZEROS_MAX {
            return Ok(None);
        }
        let block = read_before(file, end, BLOCK_BYTES)?;
        if block != zeros[..block.len()] {
            let trailing = block.iter().rev().take_while(|byte| **byte == 0).count();
            return Ok(Some(end - trailing as u64));
        }
        end -= block.len() as u64;
    }
    Ok(Some(0))
}

/// The offset of the fragment, if it begins a line of a record from `next` on.
fn find_fragment(
    ending: &mut Ending<'_>,
    args: &TailArgs,
    dir: &Path,
    next: Seq,
) -> Result<Option<u64>, Failure> {
    // Not a tail: after a power loss, that withholds printed records until the writer is back.
    let mut view = View::open(dir, ShardId::new(args.shard), true)?;
    let style = args.style.of(view.recovery().kind);
    let first = next.max(view.recovery().first_seq);
    if first > view.reader.end_seq() {
        return Ok(None);
    }
    view.reader.seek(first);
    let mut printed = Vec::new();
    for record in view.reader {
        let record = record?;
        if style.would_split(record.data()) {
            continue;
        }
        printed.clear();
        write_verbatim(&mut printed, &record, dir, style)?.expect("memory takes every write");
        if let Some(start) = ending.start_of_fragment(&printed)? {
            return Ok(Some(start));
        }
    }
    Ok(None)
}

/// The last line of a file, of which only as much is read as a comparison needs.
struct Ending<'a> {
    file: &'a File,
    path: &'a Path,
    /// The offset after the fragment.
    end: u64,
    /// The bytes before `end`. Only the first of them can be a newline.
    bytes: Vec<u8>,
}

impl Ending<'_> {
    /// The offset of the fragment, if it begins one of the lines in `printed`.
    fn start_of_fragment(&mut self, printed: &[u8]) -> Result<Option<u64>, Failure> {
        if self.fragment().is_none() && self.bytes.len() < printed.len() {
            // The size at least doubles, so that ever longer records cause few reads.
            let read = read_before(self.file, self.end, printed.len().max(2 * self.bytes.len()));
            self.bytes = read.map_err(|error| Failure::OutputFile(self.path.to_owned(), error))?;
            let newline = self.bytes.iter().rposition(|byte| *byte == b'\n');
            self.bytes.drain(..newline.unwrap_or(0));
        }
        let Some(fragment) = self.fragment() else { return Ok(None) };
        let mut lines = printed.split_inclusive(|byte| *byte == b'\n');
        Ok(lines.any(|line| line.starts_with(fragment)).then(|| self.end - fragment.len() as u64))
    }

    /// `None` until its start has been read.
    fn fragment(&self) -> Option<&[u8]> {
        if self.bytes.first() == Some(&b'\n') {
            return Some(&self.bytes[1..]);
        }
        (self.bytes.len() as u64 == self.end).then_some(&self.bytes)
    }
}

/// Reads the `bytes` before the offset `end`, or as many as there are.
fn read_before(mut file: &File, end: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let start = end.saturating_sub(bytes as u64);
    let mut found = vec![0; (end - start) as usize];
    file.seek(SeekFrom::Start(start))?;
    file.read_exact(&mut found)?;
    Ok(found)
}
