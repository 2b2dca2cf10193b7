//! Passes on the messages of the commands that `follow` starts, one for each connection.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use crossbeam_channel::{Receiver, bounded};

use crate::output::stdio::say_also;

/// A longer line is passed on in parts.
const LINE_BYTES_MAX: u64 = 16 << 10;
/// The most reports that are remembered. Further ones are repeated.
const SUBJECTS_MAX: usize = 64;

/// Copies the standard error of each command to that of this process, without repeating what
/// `ship` says about the files that it leaves out.
#[derive(Clone, Default)]
pub(crate) struct Relay {
    subjects: Arc<Mutex<BTreeSet<Vec<u8>>>>,
}

impl Relay {
    /// Copies `messages` on a new thread. The returned channel disconnects at their end.
    pub(crate) fn start(&self, messages: impl Read + Send + 'static) -> io::Result<Receiver<()>> {
        let relay = self.clone();
        let (running, ended) = bounded(0);
        thread::Builder::new().name("messages".to_owned()).spawn(move || {
            let _running = running;
            let mut messages = BufReader::new(messages);
            let mut line = Vec::new();
            while let Ok(1..) = messages.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)
            {
                if !relay.is_repeated(&line) {
                    // Keep reading after an error, or the command would block.
                    say_also(String::from_utf8_lossy(line.trim_ascii_end()));
                }
                line.clear();
            }
        })?;
        Ok(ended)
    }

    fn is_repeated(&self, line: &[u8]) -> bool {
        if !line.starts_with(b"left out: ") {
            return false;
        }
        // The quoted names do not count, because each snapshot may have a new one.
        let subject = line.split(|&byte| byte == b'"').next().unwrap_or(line);
        let mut subjects = self.subjects.lock().unwrap_or_else(PoisonError::into_inner);
        let is_repeated = subjects.contains(subject);
        if subjects.len() < SUBJECTS_MAX {
            subjects.insert(subject.to_vec());
        }
        is_repeated
    }
}
