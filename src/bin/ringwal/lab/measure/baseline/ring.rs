//! Raw baselines that keep several durable writes in flight, using the io_uring queue of
//! `ringwal::io`.
//!
//! There is one queue per strategy. Each stays on the thread that created it.
//!
//! A ring has no file of its own. A file's speed depends on where it lies on the disk, so methods
//! that wrote to different files would be ranked by their files.

use std::sync::Arc;
use std::time::Instant;

use ringwal::io::{
    AlignedBuf, Blocks, Completion, FileOp, IoQueue, Op, QueueOptions, StdStorage, Strategy,
    open_queue,
};
use ringwal::{BackendKind, Error};

use crate::lab::measure::baseline::files::RawFile;
use crate::lab::measure::baseline::raw::padded;
use crate::lab::measure::machine::Mark;
use crate::lab::measure::records::content::fill;
use crate::lab::measure::sample::{Latencies, Sample};
use crate::lab::measure::setting::{Setting, check_stop};
use crate::output::exit::Failure;

/// A queue that has opened a [`RawFile`].
pub(crate) struct Ring {
    queue: Box<dyn IoQueue>,
    strategy: Strategy,
    unit_bytes: usize,
}

const FILE: u64 = 1;

impl Ring {
    /// A ring for up to `depth` concurrent durable writes to `file`, or why it is unavailable.
    pub(crate) fn new(
        file: &RawFile,
        strategy: Strategy,
        depth: usize,
    ) -> Result<Result<Ring, String>, Failure> {
        let options = QueueOptions {
            kind: BackendKind::Uring,
            strategy: Some(strategy),
            direct_io: true,
            depth,
            blocks: Some(if file.grows { Blocks::AsTheyCome } else { Blocks::Written }),
            ..QueueOptions::default()
        };
        let dir = file.path.parent().expect("the file is in a directory");
        let storage = Arc::new(StdStorage::new(dir));
        let (mut queue, backend) = match open_queue(storage, &options, "raw-ring") {
            Ok(opened) => opened,
            Err(Error::BackendRefused { reason }) => return Ok(Err(reason)),
            Err(error) => return Err(error.into()),
        };
        if backend.strategy != strategy || !backend.direct_io {
            let refused: Vec<String> = backend.refused.iter().map(|it| it.to_string()).collect();
            return Ok(Err(refused.join("; ")));
        }
        let name = file.path.file_name().expect("the file has a name").to_string_lossy();
        let prepare = FileOp::Prepare {
            file: FILE,
            name: name.to_string(),
            reuse: Some(name.to_string()),
            bytes: file.bytes,
            // This leaves the file as it is.
            blocks: Blocks::AsTheyCome,
        };
        queue.submit(0, prepare.into());
        let mut done = Vec::new();
        while done.is_empty() {
            queue.wait(None, &mut done)?;
        }
        done.into_iter().try_for_each(|completion| completion.result)?;
        Ok(Ok(Ring { queue, strategy, unit_bytes: backend.unit_bytes as usize }))
    }

    /// Keeps `depth` durable writes of `size` bytes in flight, to the file that the ring was made
    /// for. The last ones count too, or the end of a time slice could hide a stall.
    pub(crate) fn measure(
        &mut self,
        setting: &Setting<'_>,
        file: &RawFile,
        depth: usize,
        size: usize,
    ) -> Result<Sample, Failure> {
        let len = padded(size).next_multiple_of(self.unit_bytes);
        let mut latencies = Latencies::new();
        let mut since = Vec::with_capacity(depth);
        let bufs: Vec<AlignedBuf> = (0..depth).map(|slot| noise(len, slot)).collect();
        file.make_room(depth * len)?;
        let mark = Mark::now(setting.device);
        for (slot, buf) in bufs.into_iter().enumerate() {
            since.push(Instant::now());
            self.write(file, slot, buf, len);
        }
        let (mut ops, mut done) = (0, Vec::new());
        while self.queue.in_flight() > 0 {
            self.queue.wait(None, &mut done)?;
            let is_over = mark.elapsed() >= setting.duration || setting.stop.is_stopped();
            for Completion { token, result, buf, .. } in done.drain(..) {
                result?;
                ops += 1;
                let slot = token as usize;
                latencies.note(since[slot]);
                if !is_over && !file.is_full(len) {
                    since[slot] = Instant::now();
                    // The queue returns the buffer of every successful write.
                    self.write(file, slot, buf.unwrap_or_else(|| noise(len, slot)), len);
                }
            }
        }
        let spent = mark.spent(setting.device, mark.elapsed());
        check_stop(setting.stop)?;
        Ok(Sample {
            records: ops,
            latencies,
            spent,
            moved_bytes: ops * len as u64,
            padding_bytes: ops * (len - size) as u64,
            moved_records: ops,
            writes: ops,
            timeline: Vec::new(),
        })
    }

    fn write(&mut self, file: &RawFile, slot: usize, buf: AlignedBuf, len: usize) {
        let (offset, sync) = (file.advance(len, self.unit_bytes), Some(self.strategy));
        self.queue.submit(slot as u64, Op::Write { file: FILE, offset, buf, len, sync });
    }
}

fn noise(len: usize, slot: usize) -> AlignedBuf {
    let mut buf = AlignedBuf::zeroed(len);
    fill(&mut buf, slot as u64);
    buf
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::time::Duration;

    use crate::lab::measure::machine::Device;
    use crate::options::engine::tests::parse;
    use crate::util::signal::Stop;

    #[test]
    fn rings_take_turns_in_one_file_and_count_every_write() {
        let (dir, engine, stop) = (tempfile::tempdir().unwrap(), parse(&[]), Stop::new());
        let device = Device::below(dir.path());
        let setting = Setting::new(&engine, &device, &stop, Duration::ZERO);
        let file = RawFile::filled(dir.path().join("raw"), 1 << 20).unwrap();
        let mut written = 0;
        for strategy in [Strategy::LinkedFsync, Strategy::Dsync] {
            let mut ring = match Ring::new(&file, strategy, 3).unwrap() {
                Ok(ring) => ring,
                Err(reason) => {
                    assert!(!reason.contains("preallocation"), "the file is prepared: {reason}");
                    support::skipped!("rings_take_turns_in_one_file, {strategy}: {reason}");
                    continue;
                }
            };
            let sample = ring.measure(&setting, &file, 3, 100).unwrap();
            assert_eq!((sample.writes, sample.latencies.count()), (3, 3));
            written += sample.moved_bytes as usize;
            let bytes = std::fs::read(&file.path).unwrap();
            let pieces = bytes.chunks(512).filter(|piece| piece.iter().any(|&byte| byte != 0));
            assert_eq!((pieces.count() * 512, bytes.len()), (written, 1 << 20));
        }
    }
}
