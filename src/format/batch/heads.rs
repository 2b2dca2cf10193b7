//! Iterates over the record headers of a payload, and computes the batch digest from them.

use crate::format::batch::place::PlaceKey;
use crate::format::{BatchHeader, DIGEST_SIZE, Place, RECORD_HEAD_SIZE, RecordHead};

/// Computes the digest of a batch over the first 48 header bytes and all record headers. With a
/// place, the hash is keyed, and the digest is the log's tag followed by 8 bytes of the hash.
/// Without one, it is 16 bytes of the unkeyed hash.
///
/// # Panics
///
/// If the place has no log.
pub fn digest(place: Option<&Place>, header: &[u8], heads: &[u8]) -> [u8; DIGEST_SIZE] {
    let key = place.map(|place| PlaceKey::new(place.log.expect("the log's tag"), place));
    let mut hasher = PlaceKey::hasher(key.as_ref());
    hasher.update(header);
    hasher.update(heads);
    PlaceKey::digest(key.as_ref(), &hasher.finalize())
}

/// Whether the header's record count and payload length match these heads exactly.
pub(super) fn is_filled(header: &BatchHeader, heads: &[u8]) -> bool {
    let (heads, rest) = heads.as_chunks::<RECORD_HEAD_SIZE>();
    let lengths = heads.iter().map(|head| u64::from(RecordHead::from_bytes(*head).len));
    let bytes = (heads.len() * RECORD_HEAD_SIZE) as u64 + lengths.sum::<u64>();
    rest.is_empty()
        && heads.len() as u64 == u64::from(header.records)
        && bytes == u64::from(header.payload_bytes)
}

/// Iterates over the record headers of an untrusted payload, up to the first that does not fit.
#[derive(Clone, Debug)]
pub(crate) struct Heads<'a> {
    pub(super) payload: &'a [u8],
    pub(super) at: usize,
    pub(super) left: u32,
}

impl<'a> Heads<'a> {
    pub(crate) fn new(payload: &'a [u8], records: u32) -> Heads<'a> {
        Heads { payload, at: 0, left: records }
    }

    /// After the walk: whether the records filled the payload exactly.
    fn is_exact(&self) -> bool {
        self.left == 0 && self.at == self.payload.len()
    }
}

impl<'a> Iterator for Heads<'a> {
    type Item = ([u8; RECORD_HEAD_SIZE], &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        let rest = self.payload.get(self.at..)?;
        let head: [u8; RECORD_HEAD_SIZE] = *rest.first_chunk()?;
        let len = RecordHead::from_bytes(head).len as usize;
        let body = rest[RECORD_HEAD_SIZE..].get(..len)?;
        self.at += RECORD_HEAD_SIZE + len;
        self.left -= 1;
        Some((head, body))
    }
}

/// The digest of a batch whose header begins with these 48 bytes; `None` unless the records
/// fill the payload exactly.
pub(super) fn digest_of_payload(
    key: Option<PlaceKey>,
    header: &[u8],
    mut heads: Heads<'_>,
) -> Option<[u8; DIGEST_SIZE]> {
    fn of<const BYTES: usize>(
        key: Option<PlaceKey>,
        header: &[u8],
        heads: &mut Heads<'_>,
    ) -> [u8; DIGEST_SIZE] {
        let mut digest = HeadDigest::<BYTES>::new(key, header);
        heads.for_each(|(head, _)| digest.push(&head));
        digest.finish()
    }
    // Zeroing the long buffer would take longer than hashing a few records.
    let digest = match heads.left as usize <= blake3::CHUNK_LEN / RECORD_HEAD_SIZE {
        true => of::<{ blake3::CHUNK_LEN }>(key, header, &mut heads),
        false => of::<LONG_RUN_BYTES>(key, header, &mut heads),
    };
    heads.is_exact().then_some(digest)
}

/// An incremental digest, which hashes `BYTES` at a time.
///
/// BLAKE3 hashes chunks of 1 KiB in parallel, but only if one call has several, and starts at a
/// multiple of their total size. So the batch header goes through the buffer too.
#[derive(Debug)]
pub(crate) struct HeadDigest<const BYTES: usize> {
    key: Option<PlaceKey>,
    hasher: blake3::Hasher,
    run: [u8; BYTES],
    used: usize,
}

impl<const BYTES: usize> HeadDigest<BYTES> {
    /// Begins the digest of a batch whose header begins with these 48 bytes.
    #[inline]
    pub(crate) fn new(key: Option<PlaceKey>, header: &[u8]) -> Self {
        let hasher = PlaceKey::hasher(key.as_ref());
        let mut digest = HeadDigest { key, hasher, run: [0; BYTES], used: header.len() };
        digest.run[..header.len()].copy_from_slice(header);
        digest
    }

    /// Adds the head of the next record.
    #[inline]
    pub(crate) fn push(&mut self, head: &[u8; RECORD_HEAD_SIZE]) {
        let end = self.used + RECORD_HEAD_SIZE;
        self.run[self.used..end].copy_from_slice(head);
        self.used = end % BYTES;
        if end == BYTES {
            self.hasher.update(&self.run);
        }
    }

    /// The digest of all heads.
    pub(crate) fn finish(&mut self) -> [u8; DIGEST_SIZE] {
        self.hasher.update(&self.run[..self.used]);
        PlaceKey::digest(self.key.as_ref(), &self.hasher.finalize())
    }
}

/// Enough chunks for the widest vector instructions.
pub(crate) const LONG_RUN_BYTES: usize = 16 * blake3::CHUNK_LEN;
