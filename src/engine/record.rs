//! A record as readers return it, and its location in the log.

#[cfg(doc)]
use crate::error::Error;
use crate::format::RECORD_HEAD_SIZE;
use crate::segment::window::Slice;
use crate::seq::Seq;

/// The location of a record, for [`Log::read`](crate::Log::read). To identify a record across
/// copies of a log, use its [`Position`](crate::Position) instead.
///
/// A location is valid until its record is truncated. After that, reading it fails with
/// [`Error::Truncated`], even if another record took the same location after a
/// [`truncate_after`](crate::Log::truncate_after). Reading a location that the log never returned
/// also fails ([`Error::OutOfRange`], [`Error::Truncated`] or [`Error::NotThere`]), unless a whole
/// record of exactly that length happens to be there.
///
/// A location rebuilt with [`new`](RecordRef::new) gets fewer checks. A read does not check the
/// enclosing batch, which holds the sequence number, so all parts must come from the same location.
/// A rebuilt location also cannot detect `truncate_after`, so the caller must discard stored
/// locations after the truncation point.
///
/// ```
/// let dir = tempfile::tempdir()?;
/// let log = ringwal::Log::open(dir.path().join("log"))?;
/// let commit = log.submit("one")?;
/// commit.wait()?;
/// let record_ref = commit.record_ref(); // small and `Copy`: keep it in an index
/// assert_eq!(log.read(record_ref)?.data(), b"one");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordRef {
    pub(crate) seq: Seq,
    pub(crate) segment: Seq,
    pub(crate) offset: u64,
    pub(crate) bytes: u32,
    pub(crate) cuts: CutCount,
}

/// The number of tail truncations before a segment was created, if known. Two locations of one
/// record may differ in it, so comparisons ignore it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CutCount(pub(crate) Option<u16>);

impl PartialEq for CutCount {
    fn eq(&self, _other: &CutCount) -> bool {
        true
    }
}

impl Eq for CutCount {}

impl PartialOrd for CutCount {
    fn partial_cmp(&self, other: &CutCount) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for CutCount {
    fn cmp(&self, _other: &CutCount) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}

impl std::hash::Hash for CutCount {
    fn hash<H: std::hash::Hasher>(&self, _state: &mut H) {}
}

const _: () = assert!(size_of::<RecordRef>() == 32);

impl RecordRef {
    /// Rebuilds a location from its stored parts.
    pub fn new(seq: Seq, segment: Seq, offset: u64, bytes: u32) -> RecordRef {
        RecordRef { seq, segment, offset, bytes, cuts: CutCount::default() }
    }

    /// The location of the next record in the same atomic batch, given its length.
    pub fn next(&self, bytes: u32) -> RecordRef {
        let bytes_before = RECORD_HEAD_SIZE as u64 + u64::from(self.bytes);
        let offset = self.offset.saturating_add(bytes_before);
        RecordRef { seq: self.seq.next(), offset, bytes, ..*self }
    }

    /// The record's sequence number.
    pub fn seq(&self) -> Seq {
        self.seq
    }

    /// The first sequence number of the record's segment, which names its file.
    pub fn segment(&self) -> Seq {
        self.segment
    }

    /// The byte offset of the record's 8-byte header in the segment.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The record's length in bytes.
    pub fn bytes(&self) -> u32 {
        self.bytes
    }
}

/// A record that was read and verified.
///
/// A record and its clones share the buffer that the record was read into, and keep it alive. The
/// buffer is up to 1 MiB plus the batch that spans its start, and up to twice that after large
/// batches. To keep a few records out of many, call [`into_data`](Self::into_data). A record read
/// by its location or its number has its own buffer.
#[derive(Clone, Debug)]
pub struct Record {
    pub(crate) data: Slice,
    pub(crate) record_ref: RecordRef,
    pub(crate) time_nanos: u64,
}

impl Record {
    /// A record that was read by its location, with a buffer of its own.
    pub(crate) fn of(record_ref: RecordRef, data: Vec<u8>) -> Record {
        Record { data: Slice::after(data, 0), record_ref, time_nanos: 0 }
    }

    /// The sequence number.
    #[inline]
    pub fn seq(&self) -> Seq {
        self.record_ref.seq
    }

    /// The payload.
    #[inline]
    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns the payload as a `Vec`. It is copied unless the record is the only owner of its
    /// buffer and fills most of it, as a record read by its location does.
    pub fn into_data(self) -> Vec<u8> {
        self.into_data_after(0)
    }

    /// Like [`into_data`](Self::into_data), but skips the first `bytes`.
    pub(crate) fn into_data_after(self, bytes: usize) -> Vec<u8> {
        self.data.into_vec_after(bytes)
    }

    /// The location, for [`Log::read`](crate::Log::read).
    pub fn record_ref(&self) -> RecordRef {
        self.record_ref
    }

    /// The time at which the record's batch was written, in nanoseconds since the Unix epoch. The
    /// writer reads the wall clock at open and uses a monotonic clock from then on. Times therefore
    /// never decrease while a log is open, but can decrease across a restart. After a suspend or
    /// a step of the wall clock, [`History::wall_time_of`] gives the time by that clock.
    ///
    /// [`History::wall_time_of`]: crate::replication::History::wall_time_of
    pub fn time_nanos(&self) -> u64 {
        self.time_nanos
    }
}

impl PartialEq for Record {
    fn eq(&self, other: &Record) -> bool {
        let fields = |record: &Record| (record.record_ref, record.time_nanos);
        fields(self) == fields(other) && self.data() == other.data()
    }
}

impl Eq for Record {}
