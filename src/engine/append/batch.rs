//! An atomic batch of records, built by the caller.

use crate::error::{Error, Result};
use crate::format::{RECORD_HEAD_SIZE, RecordCrc, RecordHead};

/// An atomic batch: records that become durable together or not at all. Pass a reference to
/// [`append`](crate::Log::append) or [`submit`](crate::Log::submit).
///
/// ```
/// use ringwal::{Batch, Log, Seq};
///
/// let dir = tempfile::tempdir()?;
/// let log = Log::open(dir.path().join("log"))?;
/// let mut batch = Batch::new();
/// batch.push("debit 10")?.push("credit 10")?;
/// let commit = log.submit(&batch)?;
/// commit.wait()?;
/// assert_eq!(commit.seqs(), Seq::new(1)..=Seq::new(2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Batch {
    payload: Vec<u8>,
    /// A copy of the record headers in `payload`.
    heads: Vec<u8>,
    records: u32,
    longest: u32,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Adds a record. This copies the bytes and computes their checksum, outside any lock.
    ///
    /// # Errors
    ///
    /// [`Error::BatchTooLarge`] if the batch would reach 4 GiB. The log applies its own, lower
    /// limit when the batch is appended.
    pub fn push(&mut self, record: impl AsRef<[u8]>) -> Result<&mut Batch> {
        self.push_parts([record.as_ref(), &[]])
    }

    /// Like [`push`](Self::push), for a record in two parts.
    pub(crate) fn push_parts(&mut self, parts: [&[u8]; 2]) -> Result<&mut Batch> {
        let len = parts[0].len() + parts[1].len();
        let bytes = self.payload.len() as u64 + (RECORD_HEAD_SIZE + len) as u64;
        let limit = u64::from(u32::MAX);
        if bytes > limit || self.records == u32::MAX {
            return Err(Error::BatchTooLarge { bytes, limit });
        }
        // Cannot overflow: the limit was checked above.
        let len = len as u32;
        let mut crc = RecordCrc::new(len);
        parts.iter().for_each(|part| crc.update(part));
        let head = RecordHead { len, crc: crc.finish() }.to_bytes();
        self.heads.extend_from_slice(&head);
        self.payload.extend_from_slice(&head);
        parts.iter().for_each(|part| self.payload.extend_from_slice(part));
        self.records += 1;
        self.longest = self.longest.max(len);
        Ok(self)
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.records as usize
    }

    /// The size to pass to [`reserve`](crate::Log::reserve) for this batch: that of its records,
    /// plus 8 bytes for each record after the first.
    ///
    /// ```
    /// let dir = tempfile::tempdir()?;
    /// let log = ringwal::Log::open(dir.path().join("log"))?;
    /// let mut batch = ringwal::Batch::new();
    /// batch.push("debit 10")?.push("credit 10")?;
    /// tokio::runtime::Runtime::new()?.block_on(async {
    ///     log.reserve(batch.bytes()).await?.submit(&batch)?.await
    /// })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn bytes(&self) -> usize {
        self.payload.len().saturating_sub(RECORD_HEAD_SIZE)
    }

    /// Whether the batch has no records.
    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    /// Removes all records, keeping the allocated memory.
    pub fn clear(&mut self) {
        self.payload.clear();
        self.heads.clear();
        self.records = 0;
        self.longest = 0;
    }

    /// The records with their headers, in the on-disk layout.
    pub(crate) fn payload(&self) -> &[u8] {
        &self.payload
    }

    pub(crate) fn heads(&self) -> &[u8] {
        &self.heads
    }

    pub(crate) fn records(&self) -> u32 {
        self.records
    }

    /// The length of the longest record.
    pub(crate) fn longest(&self) -> usize {
        self.longest as usize
    }
}
