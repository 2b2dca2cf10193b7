//! A random undamaged log, and the earlier versions of its files.

use std::ops::Range;
use std::sync::Arc;

use ringwal::format::{BatchHeader, State, newest};
use ringwal::{Seq, SimDisk};
use support::rng::Rng;

use super::writers::{KINDS, Kind, Writer, killed_replica};
use crate::check::{Records, builder, disk_of, read};
use crate::model::{Files, segment_number};

/// A batch with live records.
pub(super) struct Frame {
    pub(super) name: String,
    pub(super) bytes: Range<usize>,
    pub(super) header: BatchHeader,
}

pub(super) struct Original {
    pub(super) kind: Kind,
    pub(super) is_replica: bool,
    pub(super) files: Files,
    pub(super) state: State,
    /// All of them are acknowledged.
    pub(super) records: Records,
    pub(super) frames: Vec<Frame>,
    /// Earlier versions of `state`.
    pub(super) states: Vec<Arc<Vec<u8>>>,
    /// The files at one earlier moment.
    pub(super) earlier: Files,
}

impl Original {
    pub(super) fn write(seed: u64) -> Original {
        let rng = &mut Rng::new(seed);
        let kind = KINDS[seed as usize % KINDS.len()];
        let segment_bytes = rng.pick(&[16 << 10, 64 << 10, 1 << 20]);
        let open = |disk: &SimDisk| Writer::open(kind, disk, segment_bytes).unwrap().0;
        let mut disk = SimDisk::new(seed);
        disk.set_unit(rng.pick(&[512, 4096]));
        let mut writer = open(&disk);
        let mut states = Vec::new();
        let mut earlier = Files::new();
        let steps = rng.between(4, 30);
        let earlier_step = rng.below(steps);
        // About one log in seven has a record of several MiB.
        let huge_step = rng.below(5 * steps);
        for step in 0..steps {
            states.push(Arc::new(disk.content("state").unwrap()));
            if step == earlier_step {
                earlier = files_of(&disk);
            }
            match (rng.below(16), &writer) {
                (0, _) => writer.free().unwrap(),
                (1, _) => {
                    disk = disk.kill();
                    writer = open(&disk);
                }
                (2..=3, Writer::Raw(log)) => {
                    let seq = log.durable_seq().get().saturating_sub(rng.below(60));
                    log.truncate_after(Seq::new(seq).max(log.first_seq().prev())).unwrap();
                }
                // A simulated log has no timer, but a vote stores the watermark too.
                (4, Writer::Raw(log)) => log.save_vote("a second has passed").unwrap(),
                _ => writer.append(&groups(rng, step == huge_step), rng).unwrap(),
            }
        }
        let last: Vec<_> = (0..rng.pick(&[1, 3])).flat_map(|_| groups(rng, false)).collect();
        writer.append(&last, rng).unwrap();

        let is_closed = rng.percent(40);
        if is_closed {
            writer.close().unwrap();
        }
        let mut files = files_of(&disk);
        let records = read(&builder().disk(&disk_of(&files)).open().unwrap()).unwrap();
        let last_seq = records.last().unwrap().0;
        assert!(!is_closed || state_of(&files).unwrap().last_seq == last_seq, "seed {seed}");
        let is_replica = is_closed && rng.percent(30);
        if is_replica {
            files = files_of(&killed_replica(&disk, Seq::new(last_seq)).unwrap());
            states = vec![Arc::clone(&files["state"])];
            earlier = files.clone();
        }
        let state = state_of(&files).unwrap();
        let frames = frames_of(&files);
        Original { kind, is_replica, files, state, records, frames, states, earlier }
    }
}

/// Groups of many small records, or of a few larger ones.
fn groups(rng: &mut Rng, is_huge: bool) -> Vec<Vec<String>> {
    let mut groups = Vec::new();
    if is_huge {
        groups.push(vec![text(rng.between(1 << 20, 4 << 20), rng)]);
    }
    for _ in 0..rng.pick(&[1, 1, 2, 4]) {
        let (count, bytes) = rng.pick(&[(2, 0), (1, 100), (60, 100), (3, 5000), (1, 100_000)]);
        let count = rng.between(1, count);
        groups.push((0..count).map(|_| text(rng.between(0, bytes), rng)).collect());
    }
    groups
}

fn text(bytes: u64, rng: &mut Rng) -> String {
    let mut text = format!("{:016x} ", rng.next_u64()).repeat(bytes as usize / 17 + 1);
    text.truncate(bytes as usize);
    text
}

fn files_of(disk: &SimDisk) -> Files {
    let mut files = Files::new();
    for name in disk.names() {
        if name == "state" || name == "history" || segment_number(&name).is_some() {
            files.insert(name.clone(), Arc::new(disk.content(&name).unwrap()));
        }
    }
    files
}

pub(super) fn state_of(files: &Files) -> Option<State> {
    newest(files.get("state")?).ok().map(|(state, _)| state)
}

/// Follows the headers of undamaged segments.
fn frames_of(files: &Files) -> Vec<Frame> {
    let mut frames = Vec::new();
    for (name, bytes) in files {
        let Some(mut next_seq) = segment_number(name) else { continue };
        let mut at = 0;
        while let Some(Ok((header, _))) = bytes.get(at..).map(BatchHeader::parse)
            && header.first_seq == next_seq
        {
            let end = at + header.end_bytes() as usize;
            frames.push(Frame { name: name.clone(), bytes: at..end, header });
            at += header.frame_bytes() as usize;
            next_seq = header.last_seq() + 1;
        }
    }
    frames
}
