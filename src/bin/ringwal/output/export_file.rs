//! Reads the lines of an export from a file or a pipe, for `import` and `repair`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ringwal::Error;

use crate::output::exit::Failure;
use crate::output::export_line::{Line, object, parse};
use crate::output::stdio::{say, stdin};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The memory that stays allocated for the next line.
const KEPT_BYTES: usize = 8 << 20;

pub(crate) struct ExportFile {
    input: BufReader<Box<dyn Read>>,
    /// `None` for standard input.
    file: Option<PathBuf>,
    line_bytes_max: u64,
    /// The number of the last line, counted from 1.
    number: u64,
    line: Vec<u8>,
    /// The time of a record that states none.
    now_nanos: u64,
    /// Whether a last line that is cut short is left out, and is not an error.
    pub(crate) accepts_torn_line: bool,
}

impl ExportFile {
    /// Opens `file`, or else standard input.
    pub(crate) fn open(file: Option<&Path>, line_bytes_max: u64) -> Result<ExportFile, Failure> {
        let input: Box<dyn Read> = match file {
            Some(path) => Box::new(File::open(path).map_err(|error| failed(file, error))?),
            None => Box::new(stdin()),
        };
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Ok(ExportFile {
            input: BufReader::new(input),
            file: file.map(Path::to_path_buf),
            line_bytes_max,
            number: 0,
            line: Vec::new(),
            now_nanos: u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
            accepts_torn_line: false,
        })
    }

    /// The input's name, for messages.
    pub(crate) fn path(&self) -> &Path {
        self.file.as_deref().unwrap_or(Path::new("standard input"))
    }

    /// The failure for what is wrong with the last line.
    pub(crate) fn bad_line(&self, reason: String) -> Failure {
        Failure::Log(Error::Line { path: self.path().to_path_buf(), line: self.number, reason })
    }

    /// The next line that is not blank.
    pub(crate) fn next_line(&mut self) -> Result<Option<Line>, Failure> {
        let limit = self.line_bytes_max;
        loop {
            self.line.clear();
            self.number += 1;
            let mut input = self.input.by_ref().take(limit.saturating_add(1));
            let read = input.read_until(b'\n', &mut self.line);
            if read.map_err(|error| failed(self.file.as_deref(), error))? == 0 {
                return Ok(None);
            }
            let has_newline = self.line.pop_if(|last| *last == b'\n').is_some();
            if self.line.len() as u64 > limit {
                let reason = format!("it is longer than {limit} bytes (--line-bytes-max)");
                return Err(self.bad_line(reason));
            }
            // The buffer has grown by doubling, and the parser is about to copy its content.
            self.line.shrink_to(KEPT_BYTES);
            // Each of several concatenated files may start with a byte-order mark.
            let text = self.line.trim_prefix(BYTE_ORDER_MARK);
            if text.trim_ascii().is_empty() {
                continue;
            }
            let fields = object(text);
            // A record would otherwise be in memory three times, besides the one before it.
            self.line.clear();
            self.line.shrink_to(KEPT_BYTES);
            return match fields.and_then(|fields| parse(fields, self.now_nanos)) {
                Ok(line) => Ok(Some(line)),
                Err(reason) if !has_newline && self.accepts_torn_line => {
                    say(format_args!("left out: line {}: {reason}", self.number)).map(|()| None)
                }
                Err(reason) => Err(self.bad_line(reason)),
            };
        }
    }
}

fn failed(file: Option<&Path>, error: io::Error) -> Failure {
    match file {
        Some(path) => Failure::Raw(path.to_path_buf(), error),
        None => Failure::Input(error),
    }
}
