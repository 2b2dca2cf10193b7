//! The *guard*, which stands in place of `state` while a log's files are being replaced.
//!
//! ```text
//! little-endian
//!  at bytes
//!   0    4  magic RWST, as in a slot of `state`
//!   4    1  255, which is never the version of a slot
//!   5    1  version of the guard: 1
//!   6    2  n
//!   8   16  digest: first 16 bytes of BLAKE3 over the text
//!  24    n  text, UTF-8: the subdirectory with the files, a slash, and the command to repeat
//!           zeros, up to a size of at least 8192
//! ```
//!
//! A `state` of an unknown version is refused with every policy and in every command.
//! A missing or invalid `state` would not do, because `TolerateTail` would then open whichever
//! segments are there.

use super::{DIGEST_SIZE, SLOT_BYTES, u16_at};

const HEAD: [u8; 6] = *b"RWST\xff\x01";
const DIGEST_AT: usize = 8;
const TEXT_AT: usize = DIGEST_AT + DIGEST_SIZE;
/// A longer command is cut off. The text then ends before the second slot of `state`.
const COMMAND_BYTES_MAX: usize = 32 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guard {
    /// The name of the subdirectory that gets the old files.
    pub(crate) aside: String,
    /// Only advice for the operator. Its paths may mean nothing where the guard is read.
    pub(crate) command: String,
}

impl Guard {
    /// The form in which a guard holds `command`.
    fn stored_command(command: &str) -> &str {
        &command[..command.floor_char_boundary(COMMAND_BYTES_MAX)]
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let text = format!("{}/{}", self.aside, Guard::stored_command(&self.command));
        let len = u16::try_from(text.len()).expect("a file name and a stored command are short");
        let digest = blake3::hash(text.as_bytes());
        let digest = &digest.as_bytes()[..DIGEST_SIZE];
        let mut bytes = [&HEAD[..], &len.to_le_bytes(), digest, text.as_bytes()].concat();
        // A shorter file would count as a damaged `state`.
        bytes.resize(bytes.len().max(2 * SLOT_BYTES), 0);
        bytes
    }

    /// Whether the bytes begin as a guard does, intact or not.
    pub(crate) fn begins(bytes: &[u8]) -> bool {
        bytes.starts_with(&HEAD)
    }

    /// `None` unless the bytes are an intact guard.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Guard> {
        let (head, rest) = bytes.split_at_checked(TEXT_AT)?;
        let text = rest.get(..usize::from(u16_at(head, HEAD.len())))?;
        let is_intact = blake3::hash(text).as_bytes().starts_with(&head[DIGEST_AT..]);
        if !Guard::begins(head) || !is_intact {
            return None;
        }
        let (aside, command) = str::from_utf8(text).ok()?.split_once('/')?;
        Some(Guard { aside: aside.to_owned(), command: command.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{StateError, newest};

    #[test]
    fn a_guard_is_read_as_it_was_written_and_is_no_state() {
        for command in ["", "ringwal restore /backup/é /srv/log", &"é".repeat(40_000)] {
            let command = Guard::stored_command(command).to_owned();
            let guard = Guard { aside: "replaced-17".to_owned(), command };
            let mut bytes = guard.encode();
            assert_eq!(Guard::decode(&bytes), Some(guard));
            assert_eq!(newest(&bytes), Err(StateError::OtherVersion(255)));
            bytes[TEXT_AT] ^= 1;
            assert_eq!(Guard::decode(&bytes), None);
        }
    }
}
