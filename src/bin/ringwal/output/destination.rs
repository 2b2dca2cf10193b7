//! Where a command writes its records: standard output, or a file that it has opened.

use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use crate::output::exit::Failure;
use crate::output::intake::sink;
use crate::output::stdio::{Sink, Stdout, regular_stdout};

pub(crate) enum Destination {
    Stdout(Stdout),
    File(PathBuf, Arc<File>),
}

impl Destination {
    /// Like `write`, but a signal can make it fail with `Interrupted`.
    pub(super) fn write_once(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Destination::Stdout(out) => out.write_once(bytes, sink()),
            Destination::File(_, file) => file.write(bytes),
        }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        match self {
            Destination::Stdout(out) => out.flush(),
            Destination::File(..) => Ok(()),
        }
    }

    /// The regular file that has all written bytes, if there is one.
    pub(super) fn regular_file(&self) -> Option<Arc<File>> {
        match self {
            // Outside Unix, written bytes can still be in the buffer of the standard library.
            Destination::Stdout(_) if !cfg!(unix) || sink() != Sink::File => None,
            Destination::Stdout(_) => regular_stdout().ok()?.map(Arc::new),
            Destination::File(_, file) => Some(Arc::clone(file)),
        }
    }

    /// The failure for a write that has returned `error`.
    pub(super) fn failure(&self, error: io::Error) -> Failure {
        match self {
            Destination::Stdout(_) => Failure::Output(error),
            Destination::File(path, _) => Failure::OutputFile(path.clone(), error),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Stdout(_) => f.write_str("standard output"),
            Destination::File(path, _) => path.display().fmt(f),
        }
    }
}
