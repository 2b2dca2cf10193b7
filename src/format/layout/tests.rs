//! Checks layouts against a model of a disk.

use proptest::prelude::*;

use crate::format::dense::FILLER;
use crate::format::layout::{Layout, Parts};

const FRAME: u8 = b'F';
/// The content of a recycled file.
const STALE: u8 = b'?';

/// A file whose blocks must not be written once they have a durable record.
struct Disk {
    block: usize,
    bytes: Vec<u8>,
    frames: Vec<std::ops::Range<usize>>,
    durable_blocks: usize,
}

impl Disk {
    fn new(block: usize, file_bytes: usize) -> Disk {
        Disk { block, bytes: vec![STALE; file_bytes], frames: Vec::new(), durable_blocks: 0 }
    }

    fn write(&mut self, offset: usize, parts: &Parts, buffer_bytes: usize) {
        let mut buf = vec![FRAME; buffer_bytes];
        parts.fill(&mut buf);
        assert!(offset / self.block >= self.durable_blocks, "a write to a durable block");
        self.bytes[offset..][..parts.len()].copy_from_slice(&buf[..parts.len()]);
        self.frames.push(offset..offset + parts.filler.start);
    }

    fn used_bytes(&self) -> usize {
        self.frames.last().map_or(0, |last| last.end).next_multiple_of(self.block)
    }

    fn sync(&mut self) {
        self.durable_blocks = self.used_bytes() / self.block;
    }

    /// Every frame is whole, and the rest of its blocks is filler.
    fn check(&self) {
        let mut expected = vec![FILLER; self.used_bytes()];
        for frame in &self.frames {
            expected[frame.clone()].fill(FRAME);
        }
        assert!(self.bytes[..expected.len()] == expected);
    }
}

#[derive(Clone, Copy, Debug)]
enum Then {
    Nothing,
    /// The batch is synced with its write.
    Synced,
    SeparateSync,
}

fn batches() -> impl Strategy<Value = Vec<(usize, Then)>> {
    let bytes = prop_oneof![4 => 72..400usize, 2 => 72..9000usize, 1 => 16_000..16_385usize];
    let then = prop_oneof![
        4 => Just(Then::Nothing),
        1 => Just(Then::Synced),
        1 => Just(Then::SeparateSync),
    ];
    proptest::collection::vec((bytes, then), 1..24)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn no_write_touches_a_durable_block_or_an_earlier_frame(
        batches in batches(),
        block in proptest::sample::select(vec![512usize, 4096, 16_384]),
        is_dense: bool,
        written_blocks in 0..8u64,
        run_bytes in 0..32_768usize,
    ) {
        let buffer_bytes = 16_384;
        let file_bytes = 2 * 24 * buffer_bytes;
        let mut queue = Layout::new(block as u64, is_dense);
        let mut committer = queue.clone();
        committer.set_never_written(written_blocks * block as u64..file_bytes as u64);
        let mut disk = Disk::new(block, file_bytes);
        let mut copy = Disk::new(block, file_bytes);
        let mut last_write_end = 0;
        let mut last_overlaps = false;
        for (bytes, then) in batches {
            let space = queue.space_for(bytes, buffer_bytes);
            let offset = space.start;
            prop_assert!(offset + bytes as u64 <= space.end && offset % queue.unit() == 0);
            let frame_bytes = queue.place(offset, bytes as u64);
            let ends_block = matches!(then, Then::Synced);
            let batch = offset..offset + bytes as u64;
            let parts = committer.write(batch, ends_block, run_bytes, buffer_bytes);
            prop_assert_eq!(parts.filler.start as u64, frame_bytes);
            prop_assert_eq!(parts.starts_block, offset as usize == disk.used_bytes());
            prop_assert!(last_overlaps || last_write_end <= offset, "concurrent writes overlap");
            prop_assert!(is_dense || parts.len() % block == 0, "direct I/O takes whole blocks");
            last_write_end = offset + parts.len() as u64;
            last_overlaps = parts.overlaps_next();

            disk.write(offset as usize, &parts, buffer_bytes);
            disk.check();
            let whole = committer.whole_write(offset..offset + frame_bytes);
            copy.write(offset as usize, &whole, buffer_bytes);
            copy.check();
            if !matches!(then, Then::Nothing) {
                let gap_bytes = disk.used_bytes() as u64 - offset - frame_bytes;
                prop_assert_eq!(queue.end_block(), gap_bytes);
                committer.end_block();
                disk.sync();
                copy.sync();
            }
            prop_assert_eq!(queue.end(), disk.used_bytes() as u64);
        }
    }
}

#[test]
fn only_the_first_write_to_a_block_fills_it() {
    let mut layout = Layout::new(4096, true);
    assert_eq!(layout.write(0..172, false, 8192, 8192).len(), 4096);
    assert_eq!(layout.write(192..364, false, 8192, 8192).len(), 192);
}

#[test]
#[should_panic(expected = "G1")]
fn a_frame_in_a_block_that_has_ended_panics() {
    let mut layout = Layout::new(4096, true);
    layout.place(0, 100);
    layout.end_block();
    layout.place(128, 100);
}
