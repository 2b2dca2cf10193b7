//! Logs of several shapes.

use ringwal::Durability;

use crate::making::{Making, event_log};
use crate::model::{Shape, block_bytes, copies_on_write, segment_bytes, segment_name};

/// All shapes. Two calls with different tags return logs of the same shapes with other records.
pub(crate) fn all(tag: u8) -> Vec<Shape> {
    let plain = |name, segment_bytes| Making::new(name, tag, segment_bytes);
    let mut shapes = Vec::new();

    let mut log = plain("one segment, crashed", segment_bytes());
    log.appends(5, 40);
    shapes.push(log.finish());

    let mut log = plain("one segment, closed", segment_bytes());
    log.appends(5, 40);
    log.close();
    shapes.push(log.finish());

    let mut log = plain("tiny segments, crashed", 128);
    log.appends(6, 30);
    shapes.push(log.finish());

    let mut log = plain("tiny segments, closed", 128);
    log.appends(6, 30);
    log.close();
    shapes.push(log.finish());

    let mut log = plain("big batches, crashed", segment_bytes());
    // All but the second of these batches end in their second block.
    let block = block_bytes();
    for lengths in
        [&[block - 1096, 2000, 700][..], &[40; 60], &[block + 904], &[9, 8, 7, block - 96]]
    {
        log.append(lengths);
    }
    shapes.push(log.finish());

    let mut log = plain("several segments, crashed", segment_bytes());
    for _ in 0..3 {
        log.appends(3, 50);
        log.rotate();
    }
    log.appends(3, 50);
    shapes.push(log.finish());

    shapes.push(recycled(tag));
    shapes.extend(truncated(tag));
    shapes.extend(dense(tag));

    let mut log = plain("checkpoint, crashed", segment_bytes());
    log.appends(2, 60);
    log.checkpoint(1);
    log.appends(2, 60);
    log.checkpoint(4);
    log.appends(2, 60);
    shapes.push(log.finish());

    let mut log = plain("after a torn tail", segment_bytes());
    log.appends(3, 60);
    log.crash_torn();
    log.open();
    log.appends(3, 60);
    shapes.push(log.finish());

    let mut log = plain("many lives, closed", segment_bytes());
    for _ in 0..3 {
        log.appends(2, 60);
        log.close();
        log.open();
    }
    log.append(&[30; 3]);
    log.close();
    shapes.push(log.finish());

    shapes.push(event_log(tag));
    shapes
}

/// A last segment in a recycled file, with stale batches after its own.
fn recycled(tag: u8) -> Shape {
    let mut log = Making::new("recycled, crashed", tag, segment_bytes());
    for _ in 0..2 {
        log.appends(5, 50);
        log.rotate();
    }
    log.appends(1, 50);
    log.truncate_before(11);
    // The first of these may have been prepared before there was anything to recycle.
    for _ in 0..2 {
        log.rotate();
        log.appends(2, 50);
    }
    let shape = log.finish();
    let last = &shape.files[&segment_name(14)];
    assert!(last[2 * block_bytes()..].starts_with(b"RWAL"), "an earlier life");
    shape
}

/// Logs whose batches share blocks. The last segment of the second is in a recycled file, except
/// on a copy-on-write file system.
fn dense(tag: u8) -> [Shape; 2] {
    let fill = |log: &mut Making, lengths: &[usize]| {
        for &len in lengths {
            log.appends(3, len);
            log.flush();
        }
    };
    let mut closed = Making::at(Durability::Written, "dense, closed", tag, segment_bytes());
    fill(&mut closed, &[50, block_bytes() / 3, 440]);
    closed.close();

    let mut crashed = Making::at(Durability::Written, "dense, crashed", tag, segment_bytes());
    for _ in 0..2 {
        fill(&mut crashed, &[50; 4]);
        crashed.rotate();
    }
    crashed.appends(1, 50);
    crashed.truncate_before(25);
    for _ in 0..2 {
        crashed.rotate();
        fill(&mut crashed, &[200, 50]);
    }
    let crashed = crashed.finish();
    if !copies_on_write() {
        let last = &crashed.files[&segment_name(32)];
        assert!(last[2 * block_bytes()..].starts_with(b"RWAL"), "an earlier life");
    }
    [closed.finish(), crashed]
}

fn truncated(tag: u8) -> Vec<Shape> {
    let mut before = Making::new("after truncate_before", tag, segment_bytes());
    for _ in 0..3 {
        before.appends(3, 50);
        before.rotate();
    }
    before.truncate_before(7);
    before.appends(3, 50);

    let mut cut = Making::new("after truncate_after", tag, segment_bytes());
    cut.appends(2, 50);
    cut.append(&[50; 4]);
    cut.truncate_after(4);

    let mut cut_on = Making::new("cut and continued", tag, segment_bytes());
    cut_on.appends(2, 50);
    cut_on.append(&[50; 4]);
    cut_on.truncate_after(4);
    cut_on.appends(4, 50);

    let mut cut_twice = Making::new("cut twice, closed", tag, segment_bytes());
    cut_twice.append(&[50; 4]);
    cut_twice.truncate_after(2);
    cut_twice.append(&[50; 4]);
    cut_twice.truncate_after(5);
    cut_twice.appends(2, 50);
    cut_twice.close();
    [before, cut, cut_on, cut_twice].into_iter().map(Making::finish).collect()
}
