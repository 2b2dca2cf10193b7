//! `tail --output`: a file that the command opens itself, so that it knows what a commit rests on.
//!
//! 1. Records are committed only if, after their sync, the path still names the file, and the file
//!    has the length that this command has given it. A rotation that renames the file later finds
//!    them in it. Otherwise they are printed again.
//! 2. The same is checked before records are written, so that a rotation of an idle file repeats
//!    none. Only that check opens the path again ([`open`]).
//! 3. Records begin on a new line. Only what can be printed again is cut off ([`fragment`]).

mod fragment;
mod open;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringwal::Seq;
use ringwal::cli_support::note_change;

use crate::commands::tail::args::TailArgs;
use crate::commands::tail::file::fragment::{cut_unfinished_line, is_at_new_line};
use crate::commands::tail::file::open::{is_named, open};
use crate::output::destination::Destination;
use crate::output::exit::Failure;
use crate::output::intake::written_bytes;
use crate::output::pacing::sync_output;
use crate::output::stdio::{flush_messages, say_also};
use crate::util::signal::STOP_TICK;

/// How often in a row another program may spoil the same records. Printing them again without a
/// limit would fill the disk.
const SPOILED_MAX: u32 = 10;

pub(super) struct OutputFile {
    args: TailArgs,
    /// The log's directory.
    dir: PathBuf,
    path: PathBuf,
    file: Arc<File>,
    /// The file's length before the records that await their commit, and [`written_bytes`] then.
    start: u64,
    written_at_start: u64,
    /// How often the length was wrong after a write, since the last commit.
    spoiled: u32,
}

impl OutputFile {
    /// Opens and locks the file. Call [`begin`](Self::begin) before the first write.
    pub(super) fn open(args: &TailArgs, dir: &Path, path: &Path) -> Result<OutputFile, Failure> {
        Ok(OutputFile {
            file: Arc::new(open(path, dir, None)?),
            args: args.clone(),
            dir: dir.to_owned(),
            path: path.to_owned(),
            start: 0,
            written_at_start: 0,
            spoiled: 0,
        })
    }

    /// Cuts off an unfinished last line. `next` is the first record that is not committed.
    pub(super) fn begin(&mut self, next: Seq) -> Result<(), Failure> {
        cut_unfinished_line(&self.file, &self.path, &self.args, &self.dir, next)?;
        self.continue_at_end().map_err(|error| self.failure(error))
    }

    pub(super) fn destination(&self) -> Destination {
        Destination::File(self.path.clone(), Arc::clone(&self.file))
    }

    /// Deals with what other programs have done to the file, before record `next` is written.
    pub(super) fn prepare(&mut self, next: Seq) -> Result<(), Failure> {
        assert_eq!(written_bytes(), self.written_at_start, "1: no record awaits its check");
        if !is_named(&self.file, &self.path).map_err(|error| self.failure(error))? {
            // A refusal of the path is no longer a bad request.
            note_change();
            // The file may have got its name back by now, and must not be locked against itself.
            let _kept_until_closed = self.file.unlock();
            let file = open(&self.path, &self.dir, Some(&self.file))?;
            cut_unfinished_line(&file, &self.path, &self.args, &self.dir, next)?;
            // Only now, so that another attempt after a lack of descriptors repeats both steps.
            self.file = Arc::new(file);
        } else {
            let length = self.length().map_err(|error| self.failure(error))?;
            if length == self.start {
                return Ok(());
            }
            self.warn_of_length(length, next)?;
        }
        self.continue_at_end().map_err(|error| self.failure(error))
    }

    /// Makes the written records durable, and returns whether they may be committed.
    pub(super) fn secure(&mut self) -> Result<bool, Failure> {
        self.sync_and_check().map_err(|error| self.failure(error))
    }

    /// Removes the records that a failed sync or writeback may have lost. The cache still shows
    /// them, so the next run would append to them. After a restart, the zeros or the old bytes in
    /// their place would then be part of its first line.
    pub(super) fn discard_unsynced(&self) {
        if self.length().is_ok_and(|length| length == self.end()) {
            let _failing_anyway = self.file.set_len(self.start);
        }
    }

    /// The length that this command has given the file.
    fn end(&self) -> u64 {
        self.start + (written_bytes() - self.written_at_start)
    }

    fn sync_and_check(&mut self) -> io::Result<bool> {
        sync_output(&self.file).inspect_err(|_| self.discard_unsynced())?;
        let end = self.end();
        // After the sync, so that a change during that wait counts.
        let is_named = is_named(&self.file, &self.path)?;
        let is_intact = self.length()? == end;
        self.spoiled = if is_intact { 0 } else { self.spoiled + 1 };
        self.start = end;
        self.written_at_start = written_bytes();
        Ok(is_named && is_intact)
    }

    fn warn_of_length(&self, length: u64, next: Seq) -> Result<(), Failure> {
        let path = self.path.display();
        if self.spoiled >= SPOILED_MAX {
            return Err(Failure::Advised(format!(
                "another program keeps changing {path}, so the records from {next} on are not \
                 committed; give tail a file of its own"
            )));
        }
        say_also(format_args!(
            "ringwal: warning: {path} has {length} bytes instead of {}, so another program has \
             changed it, and a truncation destroys committed records; continuing on a new line, \
             with record {next}. Give tail a file of its own, and rotate it by renaming it",
            self.start
        ));
        // If standard error leads to the file, a late warning would cause the next one.
        flush_messages();
        std::thread::park_timeout(STOP_TICK * self.spoiled);
        Ok(())
    }

    fn continue_at_end(&mut self) -> io::Result<()> {
        self.start = self.length()?;
        // This also moves to the end, for a system on which the file is not open for appending.
        if !is_at_new_line(&self.file, self.start)? {
            self.file.write_all(b"\n")?;
            self.start += 1;
        }
        self.written_at_start = written_bytes();
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn failure(&self, error: io::Error) -> Failure {
        Failure::OutputFile(self.path.clone(), error)
    }
}
