//! Turns a log's batches into entries, one upload at a time. The caller decides when.
//!
//! 1. After a failed upload, the writer sends the same bytes again.
//! 2. The consumer is committed only after the entry is durable in the store.
//! 3. If the log no longer continues the feed, the writer first uploads what it has read, and then
//!    begins a timeline.
//! 4. A cloned machine has two writers and no begin entry between them. So after a long silence, a
//!    writer checks that its number was not used and deleted. Pruning and packing keep younger ones.
//! 5. The records of a new epoch follow a begin entry with a history that contains them. A step of
//!    the log's clock changes its history too.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use ringwal::replication::{
    ArchiveId, Batches, ConsumerTable, Feed, History, RetentionPoint, Update, WalShipper,
};
use ringwal::{ConsumerInfo, Position, Seq};
use tokio::time::Instant;

use crate::begin::{ATTEMPTS_MAX, Source, contended, id_of, is_break, successor};
use crate::entry::{self, ENTRY_BYTES, Header, Reason};
use crate::error::{Error, Result};
use crate::memory;
use crate::store::{Archive, LOG};

/// After this long without a write, the writer checks that its next number was not used and deleted
/// (invariant 4).
const SILENCE: Duration = Duration::from_mins(10);
/// An upload first checks that the archive still exists, unless one did so within this time.
/// In a directory, where that is cheap, every upload checks before and after.
const CHECK_AFTER: Duration = Duration::from_millis(500);
/// The most that one read of ordinary records adds to the buffer.
const READ_BYTES: usize = 4 << 20;
/// An archive and its copy have one id, so nothing keeps them from sharing a consumer.
const OWN_NAME: &str = "if two archives are in use, give each its own --name, or one will get gaps";

/// The archive's name in the shipper that keeps its waits.
pub(crate) const REPORTED_AS: &str = "archive";

/// The records that the archive can restore.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Confirmed {
    pub(crate) start_seq: Seq,
    /// [`Seq::NONE`] until the timeline has a retention point.
    last_seq: Seq,
    /// The log's cut count when it last contained `last_seq`.
    cuts: u64,
}

impl Confirmed {
    /// Ends the waits for these records, and returns the lowest record that is still awaited.
    pub(crate) fn report(&self, waits: &WalShipper) -> Option<Seq> {
        waits.acknowledge(REPORTED_AS, self.start_seq, self.last_seq, self.cuts)
    }
}

#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) archive: Archive,
    pub(crate) source: Source,
    /// The last entry that this writer has stored.
    pub(crate) head: Header,
    feed: Option<Feed>,
    /// The log no longer continues the feed.
    is_broken: bool,
    /// The history in the last begin entry, and the first update that was read with a newer one.
    history: History,
    held: Option<Update>,
    buffer: Vec<Batches>,
    /// Whether a limit on memory keeps the buffer from growing.
    lacks_memory: bool,
    /// A retention point that is not stored yet.
    point: Option<RetentionPoint>,
    /// The consumers in the last data entry, and whether they need another even without records.
    table: Option<ConsumerTable>,
    needs_table: bool,
    /// The entry that is being uploaded.
    pending: Option<(Header, Bytes)>,
    /// The start of the last successful upload, by two clocks: either may stop in a paused machine.
    heard: (Instant, SystemTime),
    /// When the archive was last seen to exist.
    checked: Instant,
    /// The log's last durable record, as of the last read.
    pub(crate) end_seq: Seq,
    /// Its last written record.
    pub(crate) written_seq: Seq,
    /// The number of written records that the last read found not to be durable.
    pub(crate) unsynced_records: u64,
    /// The first record that is written and not read yet.
    unread: Option<Position>,
    pub(crate) notices: Vec<String>,
    /// The archiver's consumer, as it was when the feed had been opened.
    pub(crate) at_start: Option<ConsumerInfo>,
}

impl Writer {
    /// Checks the store and the archive, and writes a begin entry. A replica that
    /// [must wait](Source::must_wait) gets [`Error::Fenced`].
    pub(crate) async fn start(archive: Archive, source: Source, take_over: bool) -> Result<Writer> {
        match Writer::try_start(archive.clone(), source.clone(), take_over).await {
            // The archive was read before the cursor. Meanwhile the old leader may have begun it,
            // and a promotion may have brought its cursor here.
            Err(Error::Log(ringwal::Error::Consumer(ringwal::ConsumerError::Taken { .. }))) => {
                Writer::try_start(archive, source, take_over).await
            }
            started => started,
        }
    }

    async fn try_start(archive: Archive, source: Source, take_over: bool) -> Result<Writer> {
        let committed = source.info()?.and_then(|info| info.committed);
        let exists = archive.exists().await?;
        let mut last = if exists { archive.bounds().await?.1 } else { 0 };
        // Before the store is changed, or a replica waits for a promotion that would end in this
        // error. For another archive's name, the errors that compare the log say more.
        let id = if last == 0 { ArchiveId::Empty } else { ArchiveId::Unknown };
        source.consumers.require_own_name(&source.name, id)?;
        archive.prepare_to_write(exists).await?;
        if !exists {
            // The reply shows whether the store is a directory.
            archive.require_format().await?;
        }
        for _ in 0..ATTEMPTS_MAX {
            let head = if last > 0 { Some(archive.header(last).await?) } else { None };
            let is_replica = source.consumers.is_replica()?;
            if let Some(head) = head.as_ref().filter(|_| is_replica && !take_over)
                && source.must_wait(&archive, head, false).await?
            {
                return Err(Error::Fenced);
            }
            // Opening the feed commits the consumer at the head, so that entry must be durable
            // first (invariant 2).
            archive.sync_entry(last).await?;
            let heard = (Instant::now(), SystemTime::now());
            let (mut feed, mut begin) = source.begin(&archive, head.as_ref(), take_over).await?;
            // A log that was demoted meanwhile may already have its new leader's history.
            if source.consumers.is_replica()? != is_replica {
                continue;
            }
            let bytes = Bytes::from(entry::encode_begin(&mut begin, feed.history(), is_replica));
            if !archive.create(&archive.path(LOG, begin.number), bytes).await? {
                last = archive.last_after(LOG, begin.number).await?;
                continue;
            } else if !archive.ends_at(begin.number).await? {
                return Err(Error::Fenced);
            }
            if last == 0 {
                // Another process may have created the folder.
                archive.sync_entry(begin.number).await?;
                feed.serve(id_of(&begin))?;
            }
            let mut notices: Vec<_> = notice_of(&begin).into_iter().collect();
            if let (Some(committed), Some(head)) = (committed, &head) {
                notices.extend(notice_of_cursor(committed, head, &begin));
            }
            let mut writer = Writer {
                archive,
                source,
                end_seq: begin.last.seq(),
                written_seq: begin.last.seq(),
                unsynced_records: 0,
                unread: None,
                head: begin,
                history: feed.history().clone(),
                held: None,
                feed: Some(feed),
                is_broken: false,
                buffer: Vec::new(),
                lacks_memory: false,
                point: None,
                table: None,
                needs_table: true,
                pending: None,
                heard,
                checked: heard.0,
                notices,
                at_start: None,
            };
            return writer.measure_backlog().map(|()| writer);
        }
        Err(contended())
    }

    /// Finds the lag of a new feed. Its first read may take long, and the lag is not 0 until then.
    fn measure_backlog(&mut self) -> Result<()> {
        let seq = self.read_seq();
        self.at_start = self.source.info()?;
        let lag_records = self.at_start.as_ref().map_or(0, |it| it.lag_records);
        // The read reports an error, after the records that precede it.
        let next = || self.source.consumers.position(seq.next()).ok().flatten();
        self.unread = if lag_records > 0 { next() } else { None };
        self.end_seq = seq;
        self.written_seq = Seq::new(seq.get().saturating_add(lag_records));
        self.unsynced_records = 0;
        Ok(())
    }

    /// Whether [`upload`](Self::upload) has anything to do.
    pub(crate) fn has_work(&self) -> bool {
        !self.buffer.is_empty() || self.point.is_some() || self.needs_table || self.is_interrupted()
    }

    /// Notes whether a consumer was created, removed, reset or given other limits since the last
    /// entry. Before a stop, a commit counts too. This lists the log's directory.
    pub(crate) fn check_consumers(&mut self, is_stopping: bool) {
        let Some(stored) = self.table.as_ref().filter(|_| !self.has_work()) else { return };
        // A failure must not stop the archiver. The next check tries again.
        let table = self.source.table(self.head.last, &self.history, Some(stored));
        self.needs_table = table.is_ok_and(|table| {
            if is_stopping { table != *stored } else { !table.only_advances(stored) }
        });
    }

    fn is_interrupted(&self) -> bool {
        self.pending.is_some() || self.is_broken || self.held.is_some()
    }

    /// Whether the writer reads nothing more before its next upload.
    pub(crate) fn is_blocked(&self) -> bool {
        self.buffered_bytes() >= ENTRY_BYTES || self.lacks_memory || self.is_interrupted()
    }

    fn buffered_bytes(&self) -> usize {
        self.buffer.iter().map(|batches| batches.as_bytes().len() + 5).sum()
    }

    /// The last record that was read.
    pub(crate) fn read_seq(&self) -> Seq {
        self.feed.as_ref().map_or(self.head.last, Feed::position).seq()
    }

    /// The age of the oldest record that is not uploaded.
    pub(crate) fn oldest_age(&self) -> Option<Duration> {
        let read = self.buffer.first().or_else(|| self.held.as_ref()?.batches.as_ref());
        let oldest = read.and_then(|it| it.positions().next()).or(self.unread)?;
        let history = self.feed.as_ref().map_or(&self.history, Feed::history);
        Some(history.age_of(oldest.seq(), oldest.time_nanos()))
    }

    pub(crate) fn confirmed(&self) -> Confirmed {
        let feed = self.feed.as_ref().filter(|_| self.pending.is_none());
        Confirmed {
            start_seq: self.head.start_seq,
            last_seq: self.head.point.as_ref().map_or(Seq::NONE, |_| self.head.last.seq()),
            cuts: feed.map_or(self.head.cuts, Feed::cuts),
        }
    }

    /// Reads one update, and waits up to `timeout` for it. Returns whether the log has more.
    pub(crate) fn read(&mut self, timeout: Duration) -> Result<bool> {
        let is_blocked = self.is_blocked();
        let Some(feed) = self.feed.as_mut().filter(|_| !is_blocked) else { return Ok(false) };
        let update = match feed.next(timeout) {
            Err(error) if is_break(&error) => {
                self.is_broken = true;
                return Ok(false);
            }
            update => update?,
        };
        self.end_seq = update.end_seq;
        self.written_seq = update.written_seq;
        self.unsynced_records = self.written_seq.get() - self.end_seq.get();
        let next = feed.position().seq().next();
        if update.batches.is_some() || self.written_seq < next {
            self.unread = None;
        } else if self.unread.is_none() {
            self.unread = self.source.consumers.position(next)?;
        }
        if *feed.history() != self.history {
            self.held = Some(update);
            return Ok(false);
        }
        self.take(update);
        let has_more = self.read_seq() < self.end_seq;
        // The log aborts if it cannot allocate, so a smaller entry goes out before that happens.
        // The next read must fit, and so must the three copies with which it is then encoded.
        let wanted = (self.buffered_bytes() + READ_BYTES).saturating_mul(4);
        self.lacks_memory |= has_more && memory::require(wanted).is_err();
        Ok(has_more)
    }

    fn take(&mut self, update: Update) {
        self.buffer.extend(update.batches);
        let newest = self.point.as_ref().or(self.head.point.as_ref());
        let point = update.point.and_then(|point| match newest {
            Some(newest) => after(newest, point).filter(|it| !it.is_same_as(newest)),
            None => (point.first_seq >= self.head.start_seq).then_some(point),
        });
        self.point = point.or(self.point.take());
    }

    /// Stores one entry, and returns its size. After a transient error, call it again.
    pub(crate) async fn upload(&mut self) -> Result<usize> {
        let (header, bytes) = match self.pending.clone() {
            Some(pending) => pending,
            None => {
                let sealed = self.seal().await?;
                self.pending.insert(sealed).clone()
            }
        };
        let started = (Instant::now(), SystemTime::now());
        let size = bytes.len();
        if self.checked.elapsed() >= CHECK_AFTER || self.archive.is_local() {
            self.archive.require_format().await?;
            self.checked = Instant::now();
        }
        if !self.archive.create(&self.archive.path(LOG, header.number), bytes).await? {
            return Err(Error::Fenced);
        }
        if self.archive.is_local() {
            // The write creates missing directories, such as those of a disk that was unmounted.
            self.archive.require_format().await?;
        }
        let silence = self.heard.0.elapsed().max(self.heard.1.elapsed().unwrap_or(SILENCE));
        let must_list = header.reason.is_some() || silence >= SILENCE;
        if must_list && !self.archive.ends_at(header.number).await? {
            return Err(Error::Fenced);
        }
        self.notices.extend(notice_of(&header));
        self.head = header;
        self.pending = None;
        self.heard = started;
        self.feed.iter_mut().try_for_each(|feed| feed.commit(self.head.last))?;
        Ok(size)
    }

    async fn seal(&mut self) -> Result<(Header, Bytes)> {
        // Encoding makes the body, its compressed form, and the entry.
        memory::require(self.buffered_bytes().saturating_mul(3))?;
        let mut header = successor(&self.head, None);
        let is_drained = self.buffer.is_empty() && self.point.is_none();
        if is_drained && self.is_broken {
            // Release the consumer.
            self.feed = None;
            let (feed, begin) = self.source.begin(&self.archive, Some(&self.head), false).await?;
            self.feed = Some(feed);
            self.is_broken = false;
            header = begin;
            self.measure_backlog()?;
        } else if let Some(update) = self.held.take_if(|_| is_drained) {
            // The held update has a new history, so a begin entry goes first (invariant 5).
            header.reason = Some(Reason::Resume);
            self.take(update);
        } else {
            return self.seal_data(header);
        }
        let feed = self.feed.as_ref().ok_or(Error::Stopped)?;
        header.cuts = feed.cuts();
        self.history = feed.history().clone();
        self.needs_table = true;
        let is_replica = self.source.consumers.is_replica()?;
        let bytes = entry::encode_begin(&mut header, &self.history, is_replica);
        Ok((header, bytes.into()))
    }

    /// Changes nothing if it fails, so that the upload can be repeated.
    fn seal_data(&mut self, mut header: Header) -> Result<(Header, Bytes)> {
        header.cuts = self.feed.as_ref().ok_or(Error::Stopped)?.cuts();
        header.last = self.buffer.last().map_or(header.last, Batches::last);
        header.point = self.point.clone().or(header.point);
        let table = self.source.table(header.last, &self.history, self.table.as_ref())?;
        let bytes = entry::encode(&mut header, &table, &self.buffer)?;
        self.buffer.clear();
        self.lacks_memory = false;
        self.point = None;
        self.table = Some(table);
        self.needs_table = false;
        Ok((header, bytes.into()))
    }
}

/// The log's `point` as the archive can store it after `newest`.
fn after(newest: &RetentionPoint, mut point: RetentionPoint) -> Option<RetentionPoint> {
    if point.first_seq >= newest.first_seq {
        return Some(point);
    }
    // A log that took over may retain more than the archive does. A prune may have deleted those
    // records, so the first record cannot go back, but the checkpoint must still be taken. The
    // exception is an older one that needs them: a restore could not start from it.
    let needs = |it: &RetentionPoint| it.checkpoint.as_ref().map_or(Seq::NONE, |it| it.seq).next();
    let is_usable = needs(&point) >= needs(newest).min(newest.first_seq);
    point.first_seq = newest.first_seq;
    point.valid_from = point.valid_from.max(newest.valid_from);
    is_usable.then_some(point)
}

/// What an operator should know if the consumer was at `committed` when `begin` followed `head`.
fn notice_of_cursor(committed: Position, head: &Header, begin: &Header) -> Option<String> {
    let first = head.last.seq().next();
    let last = committed.seq();
    let is_same_log = head.identity.id == begin.identity.id || begin.reason == Some(Reason::Resume);
    (is_same_log && first <= last).then(|| {
        format!(
            "the archive lacks records {first} to {last}, which were uploaded earlier; those that \
             the log still has are uploaded again; {OWN_NAME}"
        )
    })
}

/// What an operator should know about an entry.
fn notice_of(entry: &Header) -> Option<String> {
    let reason =
        entry.reason.filter(|_| entry.number == entry.timeline_entry && entry.number > 1)?;
    let timeline = entry.timeline;
    let after = entry.after.seq();
    Some(match entry.missing_from {
        Seq::NONE => format!(
            "the log's records from {} on are archived on the new timeline {timeline} ({}); this \
             deletes nothing, and to get what was archived before, restore with --timeline {}",
            after.next(),
            reason.name(),
            timeline - 1
        ),
        first => format!(
            "gap: the log freed records {first} to {after} before they were archived; timeline \
             {timeline} begins after them"
        ),
    })
}
