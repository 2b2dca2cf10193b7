//! The record format of a key-value log: the bytes of a put, a delete and a copy.
//!
//! ```text
//!  at bytes
//!   0    1  kind: `P` a put, `D` a delete, `C` a copy of a put
//!   1    2  the key's length less one, little-endian
//!   3    n  the key
//! 3+n    m  the value, up to the end of the record; nothing in a delete
//! ```
//!
//! 1. The engine stores the record's length and checksum, so this format has neither.
//! 2. A record of any other form does not belong to a key-value log.
//! 3. This is version 2. Version 1 has no `C`, and stores a copy as `P`. No byte holds the version:
//!    a reader of version 1 refuses a log at its first copy, by rule 2, and programs that only move
//!    records need not know it.

use crate::{Error, Result};

/// The largest key in bytes. A key has at least one byte.
pub const KEY_BYTES_MAX: usize = 64 << 10;
/// The largest value in bytes. A value may be empty.
pub const VALUE_BYTES_MAX: usize = 64 << 20;

const PUT: u8 = b'P';
const DELETE: u8 = b'D';
const COPY: u8 = b'C';
const HEAD_SIZE: usize = 1 + 2;

/// The maximum record size, which is passed to the engine as its limit.
pub(crate) const RECORD_BYTES_MAX: usize = HEAD_SIZE + KEY_BYTES_MAX + VALUE_BYTES_MAX;

const _: () = assert!(KEY_BYTES_MAX - 1 == u16::MAX as usize);

/// A decoded record of a key-value log, for consumers and other programs that read the log
/// directly. The manual shows [what to do with each kind](crate::manual::kv#consumers).
///
/// ```
/// use ringwal::Log;
/// use ringwal::kv::{DataWal, KvRecord};
///
/// let dir = tempfile::tempdir()?;
/// DataWal::open(dir.path().join("store"))?.put("apple", "green")?;
/// let record = Log::builder(dir.path().join("store")).read_only()?.next().expect("a record")?;
/// let put = KvRecord::Put { key: b"apple", value: b"green" };
/// assert_eq!(KvRecord::parse(record.data()), Some(put));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KvRecord<'a> {
    /// The program has put a value.
    Put {
        /// The key.
        key: &'a [u8],
        /// Its new value.
        value: &'a [u8],
    },
    /// The program has deleted a key.
    Delete {
        /// The key.
        key: &'a [u8],
    },
    /// Compaction has repeated a key's current value. This changes nothing for a reader that has
    /// seen the put, but one that started later learns of the key only this way.
    Copy {
        /// The key.
        key: &'a [u8],
        /// Its value.
        value: &'a [u8],
    },
}

impl<'a> KvRecord<'a> {
    /// Parses a record; `None` if it does not belong to a key-value log.
    pub fn parse(bytes: &'a [u8]) -> Option<KvRecord<'a>> {
        let (&[kind, low, high], rest) = bytes.split_first_chunk::<HEAD_SIZE>()?;
        let (key, value) =
            rest.split_at_checked(usize::from(u16::from_le_bytes([low, high])) + 1)?;
        match kind {
            _ if value.len() > VALUE_BYTES_MAX => None,
            PUT => Some(KvRecord::Put { key, value }),
            COPY => Some(KvRecord::Copy { key, value }),
            DELETE if value.is_empty() => Some(KvRecord::Delete { key }),
            _ => None,
        }
    }

    /// The key, which every kind of record has.
    pub fn key(self) -> &'a [u8] {
        let (KvRecord::Put { key, .. } | KvRecord::Delete { key } | KvRecord::Copy { key, .. }) =
            self;
        key
    }
}

/// The key and the value of a put or a copy, which are the same to the store.
pub(crate) fn pair(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match KvRecord::parse(bytes)? {
        KvRecord::Put { key, value } | KvRecord::Copy { key, value } => Some((key, value)),
        KvRecord::Delete { .. } => None,
    }
}

/// The offset of the value, if the record is a put or a copy of this key.
pub(crate) fn value_at(bytes: &[u8], key: &[u8]) -> Option<usize> {
    (pair(bytes)?.0 == key).then_some(HEAD_SIZE + key.len())
}

/// Turns a put into its copy. A copy stays one.
pub(crate) fn mark_as_copy(bytes: &mut [u8]) {
    if let Some(kind @ &mut PUT) = bytes.first_mut() {
        *kind = COPY;
    }
}

/// Encodes a put, or a delete if there is no value.
pub(crate) fn encode(key: &[u8], value: Option<&[u8]>) -> Result<Vec<u8>> {
    let kind = if value.is_some() { PUT } else { DELETE };
    let value = value.unwrap_or_default();
    let key_len = check(key, value)?;
    let mut bytes = Vec::with_capacity(HEAD_SIZE + key.len() + value.len());
    bytes.push(kind);
    bytes.extend_from_slice(&key_len);
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(value);
    Ok(bytes)
}

/// Checks the lengths of a key and a value, and returns the key's length in its stored form.
pub(crate) fn check(key: &[u8], value: &[u8]) -> Result<[u8; 2]> {
    if value.len() > VALUE_BYTES_MAX {
        let bytes = value.len() as u64;
        let limit = VALUE_BYTES_MAX as u64;
        return Err(Error::ValueTooLarge { bytes, limit });
    }
    check_key(key)
}

/// Checks the length of a key, and returns the length in its stored form.
pub(crate) fn check_key(key: &[u8]) -> Result<[u8; 2]> {
    match key.len().checked_sub(1).map(u16::try_from) {
        Some(Ok(len)) => Ok(len.to_le_bytes()),
        _ => {
            let limit = KEY_BYTES_MAX as u64;
            Err(Error::KeyLength { bytes: key.len() as u64, limit })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_as_documented() {
        assert_eq!(encode(b"key", Some(b"value")).unwrap(), b"P\x02\x00keyvalue");
        assert_eq!(encode(b"k", Some(b"")).unwrap(), b"P\x00\x00k");
        assert_eq!(encode(b"key", None).unwrap(), b"D\x02\x00key");
        let mut bytes = encode(b"key", Some(b"value")).unwrap();
        for _ in 0..2 {
            mark_as_copy(&mut bytes);
            assert_eq!(bytes, b"C\x02\x00keyvalue");
        }
    }

    #[test]
    fn every_record_reads_back_and_nothing_else_does() {
        let long = vec![7; KEY_BYTES_MAX];
        for (key, value) in [(&b"k"[..], &b"v"[..]), (&long, b"")] {
            let mut bytes = encode(key, Some(value)).unwrap();
            assert_eq!(KvRecord::parse(&bytes), Some(KvRecord::Put { key, value }));
            mark_as_copy(&mut bytes);
            assert_eq!(KvRecord::parse(&bytes), Some(KvRecord::Copy { key, value }));
            let bytes = encode(key, None).unwrap();
            assert_eq!(KvRecord::parse(&bytes), Some(KvRecord::Delete { key }));
        }
        for bad in [&b""[..], b"P", b"P\x00\x00", b"P\x01\x00k", b"D\x00\x00kv", b"Q\x00\x00k"] {
            assert_eq!(KvRecord::parse(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn lengths_outside_of_the_limits_are_refused() {
        assert!(matches!(encode(b"", None), Err(Error::KeyLength { bytes: 0, .. })));
        let long = vec![7; KEY_BYTES_MAX + 1];
        assert!(matches!(encode(&long, None), Err(Error::KeyLength { bytes: 65_537, .. })));
        let large = vec![7; VALUE_BYTES_MAX + 1];
        let error = encode(b"k", Some(&large)).unwrap_err();
        assert!(error.to_string().contains("67108865 bytes"), "{error}");
    }
}
