//! Reads the lines that the sink writes back, on a thread of their own.

use std::io::{BufRead, BufReader, Read};

use crossbeam_channel::{Receiver, Sender, bounded};
use ringwal::Bookmark;

use crate::commands::tail::acks::signals::note_answer;
use crate::commands::tail::bookmark::parse;
use crate::output::exit::Failure;
use crate::output::stdio::{stdin, stdin_is_stream};

/// The longest line, with its newline. Base64 takes two thirds of this at most.
const LINE_BYTES_MAX: usize = 2 * Bookmark::BYTES_MAX;
/// How much of a refused line is quoted.
const QUOTED_CHARS: usize = 40;
/// The lines that may wait for a commit to end before the sink has to.
const QUEUED_MAX: usize = 64;

/// A bookmark that the sink has written back.
pub(super) struct Ack {
    /// Counted from 1.
    pub(super) line: u64,
    pub(super) bookmark: Bookmark,
}

/// It disconnects at the end of standard input, and after an error.
pub(super) type Acks = Receiver<Result<Ack, Failure>>;

pub(super) fn read_acks() -> Result<Acks, Failure> {
    // After `tail --acks | sink`, the command would wait for a terminal on which nobody answers.
    if !stdin_is_stream() {
        let told = "standard input is not a pipe or a socket, so no sink can write its bookmarks \
                    back; let the sink start this command with a pipe in each direction, or see \
                    the example in `ringwal help tail`";
        return Err(Failure::Request(told.to_owned()));
    }
    let (sender, acks) = bounded(QUEUED_MAX);
    let started = std::thread::Builder::new().name("acks".into()).spawn(move || {
        if let Err(failure) = forward(&sender) {
            let _ended = sender.send(Err(failure));
        }
    });
    started.map_err(|error| Failure::Setup("the thread that reads acknowledgements", error))?;
    Ok(acks)
}

fn forward(sender: &Sender<Result<Ack, Failure>>) -> Result<(), Failure> {
    let mut input = BufReader::new(stdin());
    let mut bytes = Vec::new();
    for line in 1.. {
        bytes.clear();
        match input.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes) {
            // That is how a socket ends whose peer has died with unread records.
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => break,
            read => read.map_err(Failure::Input)?,
        };
        let is_whole = bytes.ends_with(b"\n");
        if !is_whole && bytes.len() == LINE_BYTES_MAX {
            return Err(refused(line, &format!("is longer than {LINE_BYTES_MAX} bytes")));
        }
        let text = String::from_utf8_lossy(&bytes);
        let bookmark = match parse(&text) {
            Ok(bookmark) => bookmark,
            // The input has ended, perhaps because the sink died in the middle of a line.
            Err(_) if !is_whole => break,
            Err(cause) => {
                let start: String = text.trim().chars().take(QUOTED_CHARS).collect();
                return Err(refused(line, &format!("{cause} (`{start}`)")));
            }
        };
        note_answer();
        if sender.send(Ok(Ack { line, bookmark })).is_err() {
            break;
        }
    }
    Ok(())
}

/// The failure for a line of which `cause` says what it is.
pub(super) fn refused(line: u64, cause: &str) -> Failure {
    Failure::Advised(format!(
        "line {line} of standard input {cause}; write back only the bookmarks that this run has \
         printed, each as a line with the bare string"
    ))
}
