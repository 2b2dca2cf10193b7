//! A write-ahead log on io_uring in one file, which uses nothing of ringwal.
//!
//! `cargo run --example minimal_ring`
//!
//! 1. A record is acknowledged only when its batch and all earlier ones are written and synced.
//! 2. Each batch begins a new block, so no write can tear an acknowledged record.
//! 3. After a failed write or sync, nothing more is acknowledged.
//!
//! ```text
//! batch    CRC-32C of the rest (4) | length (4) | first record (8) | records | zeros
//! record   length (4) | bytes
//! ```
//!
//! The log is one file of a fixed size. It frees nothing, and takes damage to its last batches for
//! a torn write.

#![allow(unsafe_code, reason = "the kernel reads a buffer after the call that submits it")]

#[cfg(ringwal_uring)]
pub(crate) mod log {
    use std::collections::VecDeque;
    use std::fs::{self, File, OpenOptions};
    use std::future::poll_fn;
    use std::io::{self, ErrorKind, Read};
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::{FileExt, OpenOptionsExt};
    use std::path::Path;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, Condvar, Mutex, MutexGuard};
    use std::task::{Poll, Waker};
    use std::thread::{self, JoinHandle};

    use io_uring::{IoUring, opcode, squeue, types};

    /// Direct I/O needs buffers, offsets and lengths that are multiples of the device's block.
    pub(crate) const BLOCK_BYTES: usize = 4096;
    const BATCH_BYTES_MAX: usize = 256 << 10;
    const HEADER_BYTES: usize = 16;
    const LENGTH_BYTES: usize = 4;
    const IN_FLIGHT_MAX: usize = 4;

    /// The records that share one write and one sync.
    struct Batch {
        /// One block longer than needed, so that `start` can be aligned.
        memory: Vec<u8>,
        start: usize,
        len: usize,
        offset: usize,
        first_seq: u64,
        last_seq: u64,
        /// The operations that the kernel has yet to complete.
        pending: u8,
    }

    impl Batch {
        fn new(memory: Option<Vec<u8>>, offset: usize, first_seq: u64) -> Batch {
            let memory = memory.unwrap_or_else(|| vec![0; BATCH_BYTES_MAX + BLOCK_BYTES]);
            let start = memory.as_ptr().align_offset(BLOCK_BYTES);
            let last_seq = first_seq - 1;
            Batch { memory, start, len: HEADER_BYTES, offset, first_seq, last_seq, pending: 0 }
        }

        fn padded_len(&self) -> usize {
            self.len.next_multiple_of(BLOCK_BYTES)
        }

        fn push(&mut self, record: &[u8]) {
            let free = &mut self.memory[self.start + self.len..];
            free[..LENGTH_BYTES].copy_from_slice(&(record.len() as u32).to_le_bytes());
            free[LENGTH_BYTES..][..record.len()].copy_from_slice(record);
            self.len += LENGTH_BYTES + record.len();
            self.last_seq += 1;
        }

        /// Adds the header and the padding, and returns the bytes to write.
        fn seal(&mut self) -> &[u8] {
            let padded_len = self.padded_len();
            let frame = &mut self.memory[self.start..][..padded_len];
            frame[4..8].copy_from_slice(&(self.len as u32).to_le_bytes());
            frame[8..16].copy_from_slice(&self.first_seq.to_le_bytes());
            frame[self.len..].fill(0);
            let crc = crc32c::crc32c(&frame[4..self.len]);
            frame[..4].copy_from_slice(&crc.to_le_bytes());
            frame
        }
    }

    #[derive(Default)]
    struct Queue {
        /// The batches that are not submitted yet. Only the last one takes records.
        batches: VecDeque<Batch>,
        spare_buffers: Vec<Vec<u8>>,
        waiters: Vec<(u64, Waker)>,
        last_seq: u64,
        /// The end of the last batch, with its padding.
        end: usize,
        failure: Option<String>,
        is_ring_asleep: bool,
        is_closing: bool,
    }

    impl Queue {
        fn check(&self) -> io::Result<()> {
            self.failure.clone().map_or(Ok(()), |cause| Err(io::Error::other(cause)))
        }

        /// Copies a record into the last batch or a new one, and returns its number.
        fn push(&mut self, record: &[u8], file_bytes: usize) -> io::Result<u64> {
            self.check()?;
            let bytes = LENGTH_BYTES + record.len();
            if HEADER_BYTES + bytes > BATCH_BYTES_MAX {
                return Err(io::Error::new(ErrorKind::InvalidInput, "the record exceeds a batch"));
            }
            let open = self.batches.back().filter(|it| it.len + bytes <= BATCH_BYTES_MAX);
            let at = open.map_or(self.end + HEADER_BYTES, |it| it.offset + it.len);
            if at + bytes > file_bytes {
                return Err(io::Error::new(ErrorKind::StorageFull, "the log's file is full"));
            }
            if open.is_none() {
                let memory = self.spare_buffers.pop();
                self.batches.push_back(Batch::new(memory, self.end, self.last_seq + 1));
            }
            let batch = self.batches.back_mut().expect("a batch is open");
            batch.push(record);
            self.end = batch.offset + batch.padded_len();
            self.last_seq = batch.last_seq;
            Ok(batch.last_seq)
        }
    }

    struct Shared {
        queue: Mutex<Queue>,
        has_work: Condvar,
        durable_seq: AtomicU64,
    }

    impl Shared {
        fn queue(&self) -> MutexGuard<'_, Queue> {
            self.queue.lock().expect("no thread panics with the queue")
        }
    }

    pub(crate) struct Log {
        shared: Arc<Shared>,
        file_bytes: usize,
        ring_thread: Option<JoinHandle<()>>,
    }

    impl Log {
        /// Opens or creates the log, with at least `blocks` blocks. Also returns its records.
        pub(crate) fn open(path: &Path, blocks: usize) -> io::Result<(Log, Vec<Vec<u8>>)> {
            let ring = IoUring::new(2 * IN_FLIGHT_MAX as u32)?;
            let mut options = OpenOptions::new();
            let mut locked = options.read(true).write(true).create(true).open(path)?;
            locked.try_lock()?;
            let file_bytes = extend(&locked, blocks * BLOCK_BYTES)?;
            let (records, end) = recover(&mut locked)?;
            // This also covers the records and the name that a killed writer has left in a cache.
            locked.sync_all()?;
            File::open(fs::canonicalize(path)?.with_file_name(""))?.sync_all()?;
            let file = options.custom_flags(libc::O_DIRECT).open(path)?;
            let last_seq = records.len() as u64;
            let shared = Arc::new(Shared {
                queue: Mutex::new(Queue { last_seq, end, ..Queue::default() }),
                has_work: Condvar::new(),
                durable_seq: AtomicU64::new(last_seq),
            });
            let in_flight = VecDeque::new();
            let ring = Ring { ring, file, _locked: locked, shared: Arc::clone(&shared), in_flight };
            let ring_thread = Some(thread::Builder::new().spawn(move || ring.run())?);
            Ok((Log { shared, file_bytes, ring_thread }, records))
        }

        /// Returns the record's number once it is durable.
        pub(crate) async fn append(&self, record: &[u8]) -> io::Result<u64> {
            let shared = &*self.shared;
            let durable = |seq: &u64| *seq <= shared.durable_seq.load(Ordering::Acquire);
            let mut appended = None;
            poll_fn(|context| {
                if let Some(seq) = appended.filter(durable) {
                    return Poll::Ready(Ok(seq));
                }
                // The ring thread advances the watermark under this lock, so no wake-up is lost.
                let mut queue = shared.queue();
                let seq = match appended {
                    Some(seq) if durable(&seq) => return Poll::Ready(Ok(seq)),
                    Some(seq) => queue.check().map(|()| seq)?,
                    None => *appended.insert(queue.push(record, self.file_bytes)?),
                };
                queue.waiters.push((seq, context.waker().clone()));
                if std::mem::take(&mut queue.is_ring_asleep) {
                    shared.has_work.notify_one();
                }
                Poll::Pending
            })
            .await
        }
    }

    impl Drop for Log {
        fn drop(&mut self) {
            self.shared.queue().is_closing = true;
            self.shared.has_work.notify_one();
            let _ended = self.ring_thread.take().map(JoinHandle::join);
        }
    }

    struct Ring {
        ring: IoUring,
        file: File,
        _locked: File,
        shared: Arc<Shared>,
        /// The submitted batches that are not acknowledged yet, oldest first.
        in_flight: VecDeque<Batch>,
    }

    impl Ring {
        fn run(mut self) {
            let Err(error) = self.commit_until_closed() else { return };
            // A sync is never retried. The kernel reports a lost write only once, so a second
            // attempt could succeed without the data.
            let mut queue = self.shared.queue();
            queue.failure = Some(format!("the log has failed; restart the program: {error}"));
            let waiters = std::mem::take(&mut queue.waiters);
            drop(queue);
            waiters.into_iter().for_each(|(_, waker)| waker.wake());
            // The kernel may still be writing, so the buffers must stay, and so must the lock.
            std::mem::forget(self);
        }

        fn commit_until_closed(&mut self) -> io::Result<()> {
            while let Some(batches) = self.take_batches() {
                batches.into_iter().for_each(|batch| self.submit(batch));
                match self.ring.submit_and_wait(1) {
                    Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                    _ => self.complete()?,
                }
                self.acknowledge();
            }
            Ok(())
        }

        /// The batches to submit now; `None` once the log is closed and nothing is left.
        fn take_batches(&self) -> Option<Vec<Batch>> {
            let mut queue = self.shared.queue();
            while queue.batches.is_empty() && self.in_flight.is_empty() {
                if queue.is_closing {
                    return None;
                }
                queue.is_ring_asleep = true;
                queue = self.shared.has_work.wait(queue).expect("no thread panics with the queue");
            }
            // This is group commit: while the disk works, the open batch collects records.
            let open = usize::from(!self.in_flight.is_empty());
            let due = queue.batches.len().saturating_sub(open);
            let count = due.min(IN_FLIGHT_MAX - self.in_flight.len());
            Some(queue.batches.drain(..count).collect())
        }

        /// Queues a write and a sync. The link starts the sync once the write has succeeded.
        fn submit(&mut self, mut batch: Batch) {
            let fd = types::Fd(self.file.as_raw_fd());
            let offset = batch.offset as u64;
            let write_id = 2 * batch.first_seq;
            let frame = batch.seal();
            let write = opcode::Write::new(fd, frame.as_ptr(), frame.len() as u32).offset(offset);
            let write = write.build().flags(squeue::Flags::IO_LINK).user_data(write_id);
            let sync = opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC);
            let pair = [write, sync.build().user_data(write_id + 1)];
            batch.pending = 2;
            self.in_flight.push_back(batch);
            let mut submissions = self.ring.submission();
            // SAFETY: the frame is on the heap, and stays unchanged in `in_flight` until both
            // operations have completed. After a failure it is never freed.
            let pushed = unsafe { submissions.push_multiple(&pair) };
            pushed.expect("the ring has two entries for each batch in flight");
        }

        fn complete(&mut self) -> io::Result<()> {
            for done in self.ring.completion() {
                let first_seq = done.user_data() / 2;
                let batch = self.in_flight.iter_mut().find(|it| it.first_seq == first_seq);
                let batch = batch.expect("each completion is of a batch in flight");
                let is_write = done.user_data().is_multiple_of(2);
                match usize::try_from(done.result()) {
                    Err(_) => return Err(io::Error::from_raw_os_error(-done.result())),
                    Ok(written) if is_write && written < batch.padded_len() => {
                        return Err(io::Error::other("a write was short"));
                    }
                    Ok(_) => batch.pending -= 1,
                }
            }
            Ok(())
        }

        /// Batches complete in any order, but recovery stops at the first one that is missing. So
        /// only the durable prefix is acknowledged.
        fn acknowledge(&mut self) {
            while let Some(batch) = self.in_flight.pop_front_if(|it| it.pending == 0) {
                let mut queue = self.shared.queue();
                self.shared.durable_seq.store(batch.last_seq, Ordering::Release);
                let ended = queue.waiters.extract_if(.., |(seq, _)| *seq <= batch.last_seq);
                let ended: Vec<_> = ended.collect();
                queue.spare_buffers.push(batch.memory);
                drop(queue);
                ended.into_iter().for_each(|(_, waker)| waker.wake());
            }
        }
    }

    /// Extends the file with zeros, and returns its length. A write that overwrites blocks changes
    /// no metadata, so its sync need not commit the file system's journal.
    fn extend(file: &File, bytes_min: usize) -> io::Result<usize> {
        let old = file.metadata()?.len() as usize;
        let new = old.max(bytes_min).next_multiple_of(BLOCK_BYTES);
        file.write_all_at(&vec![0; new - old], old as u64)?;
        Ok(new)
    }

    /// Returns the records of the valid batches at the start of the file, and where they end.
    fn recover(file: &mut File) -> io::Result<(Vec<Vec<u8>>, usize)> {
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let mut records = Vec::new();
        let mut end = 0;
        while let Some(mut rest) = records_of(&bytes[end..], records.len() as u64 + 1) {
            end += (HEADER_BYTES + rest.len()).next_multiple_of(BLOCK_BYTES);
            while let Some((length, after)) = rest.split_first_chunk() {
                let (record, after) = after.split_at(u32::from_le_bytes(*length) as usize);
                records.push(record.to_vec());
                rest = after;
            }
        }
        // A crash can tear only the batches in flight. Anything after those proves that the
        // missing batch was acknowledged.
        let torn_end = bytes.len().min(end + IN_FLIGHT_MAX * BATCH_BYTES_MAX);
        if bytes[torn_end..].iter().any(|&byte| byte != 0) {
            let cause = format!("the log is damaged at byte {end}; restore it from a copy");
            return Err(io::Error::new(ErrorKind::InvalidData, cause));
        }
        // A whole batch may follow the torn one, and would come back once new records reach it.
        file.write_all_at(&vec![0; torn_end - end], end as u64)?;
        Ok((records, end))
    }

    /// The encoded records of the batch that `bytes` begin with, if it is whole and comes next.
    fn records_of(bytes: &[u8], first_seq: u64) -> Option<&[u8]> {
        let (crc, rest) = bytes.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let frame = bytes.get(..u32::from_le_bytes(*len) as usize)?;
        let records = frame.get(HEADER_BYTES..)?;
        let is_whole = crc32c::crc32c(&frame[4..]) == u32::from_le_bytes(*crc);
        (is_whole && rest.starts_with(&first_seq.to_le_bytes())).then_some(records)
    }
}

/// Appends one record from each of `tasks` tasks, and checks that a new open finds them all.
#[cfg(ringwal_uring)]
fn run(path: &std::path::Path, tasks: u64, record_bytes: usize) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().build()?;
    let log = std::sync::Arc::new(log::Log::open(path, 2048)?.0);
    let record_of = move |task: u64| format!("{task:record_bytes$}").into_bytes();
    let spawn = |task| {
        let log = std::sync::Arc::clone(&log);
        runtime.spawn(async move { log.append(&record_of(task)).await })
    };
    let spawned: Vec<_> = (0..tasks).map(spawn).collect();
    let seqs = spawned.into_iter().map(|task| runtime.block_on(task)?);
    let seqs = seqs.collect::<std::io::Result<Vec<u64>>>()?;
    drop(runtime);
    drop(log);

    let (_, records) = log::Log::open(path, 0)?;
    assert_eq!(records.len(), seqs.len());
    for (task, seq) in (0..).zip(seqs) {
        assert!(records[seq as usize - 1] == record_of(task));
    }
    println!("{tasks} records were acknowledged, and recovered");
    Ok(())
}

#[cfg(ringwal_uring)]
fn main() -> std::io::Result<()> {
    let dir = tempfile::tempdir()?;
    run(&dir.path().join("log"), 1000, 100)
}

#[cfg(not(ringwal_uring))]
fn main() {
    eprintln!("this example needs Linux, and the feature `uring`");
}

#[cfg(test)]
#[cfg(ringwal_uring)]
mod tests {
    use std::io::{ErrorKind, Result};
    use std::os::unix::fs::FileExt;
    use std::path::{Path, PathBuf};

    use super::log::{BLOCK_BYTES, Log};

    /// An empty log, unless this system refuses io_uring or direct I/O.
    fn new_log(test: &str) -> Option<(tempfile::TempDir, PathBuf)> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        match Log::open(&path, 2048) {
            Ok(_) => Some((dir, path)),
            Err(error) => {
                assert!(error.raw_os_error().is_some(), "{error}");
                support::skipped!("{test}: {error}");
                None
            }
        }
    }

    /// Appends each record in a batch of its own.
    fn append(path: &Path, records: &[&[u8]]) -> Result<()> {
        let (log, _) = Log::open(path, 0)?;
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        records.iter().try_for_each(|record| runtime.block_on(log.append(record)).map(drop))
    }

    fn tear_second_batch(path: &Path) {
        let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(b"torn", BLOCK_BYTES as u64).unwrap();
    }

    #[test]
    fn every_acknowledged_record_is_recovered_with_several_batches_in_flight() {
        let Some((_dir, path)) = new_log("every_acknowledged_record_is_recovered") else { return };
        super::run(&path, 400, 10_000).unwrap();
    }

    #[test]
    fn a_batch_that_follows_a_torn_one_never_comes_back() {
        let Some((_dir, path)) = new_log("a_batch_that_follows_a_torn_one") else { return };
        append(&path, &[b"one", b"two", b"old"]).unwrap();
        tear_second_batch(&path);
        append(&path, &[b"new"]).unwrap();
        assert_eq!(Log::open(&path, 0).unwrap().1, [b"one", b"new"]);
    }

    #[test]
    fn a_full_file_a_large_record_a_second_writer_and_damage_are_errors() {
        let Some((_dir, path)) = new_log("a_full_file_a_large_record") else { return };
        let large = vec![7; 200_000];
        assert_eq!(append(&path, &[&[0; 300_000]]).unwrap_err().kind(), ErrorKind::InvalidInput);
        append(&path, &[b"one"]).unwrap();
        assert_eq!(append(&path, &[&large[..]; 50]).unwrap_err().kind(), ErrorKind::StorageFull);
        let (log, records) = Log::open(&path, 0).unwrap();
        assert_eq!(records.len(), 42);
        assert_eq!(append(&path, &[]).unwrap_err().kind(), ErrorKind::WouldBlock);
        drop(log);
        tear_second_batch(&path);
        assert_eq!(append(&path, &[]).unwrap_err().kind(), ErrorKind::InvalidData);
    }
}
