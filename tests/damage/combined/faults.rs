//! Applies random faults to the files of a log.

use std::sync::Arc;

use support::rng::Rng;

use super::original::{Frame, Original};
use crate::model::{Files, SECOND, SECTOR};

/// Returns the files after two to four faults, and a description of each.
pub(super) fn apply(original: &Original, rng: &mut Rng) -> (Files, Vec<String>) {
    let mut files = original.files.clone();
    // Damage anywhere else is easy to detect, so most trials stay near the end.
    let reach = rng.pick(&[2, 4, 8, usize::MAX]).min(original.frames.len());
    let mut faults = Vec::new();
    for _ in 0..rng.between(2, 4) {
        let first = original.frames.len() - 1 - rng.below(reach as u64) as usize;
        faults.push(apply_one(original, &mut files, &original.frames[first..], rng));
    }
    (files, faults)
}

/// Applies a fault that begins in the first of `frames`, or in another file.
fn apply_one(original: &Original, files: &mut Files, frames: &[Frame], rng: &mut Rng) -> String {
    let name = &frames[0].name;
    let at = sector_of(&frames[0], rng);
    let len = SECTOR * rng.pick(&[1, 1, 8, 200]);
    match rng.below(20) {
        0..=3 => {
            overwrite(files, name, at, &vec![0; len]);
            format!("{len} zeros at {at} of {name}")
        }
        4..=6 => {
            for frame in frames {
                overwrite(files, &frame.name, sector_of(frame, rng), &[0; SECTOR]);
            }
            format!("a zeroed sector in each of the last {} batches", frames.len())
        }
        7..=10 => {
            let sources: Vec<_> = original.earlier.values().collect();
            let source = original.earlier.get(name).unwrap_or(rng.pick(&sources));
            let stale = source.get(at..).unwrap_or(source);
            overwrite(files, name, at, &stale[..len.min(stale.len())]);
            format!("{len} stale bytes at {at} of {name}")
        }
        11..=12 => {
            let end = at + rng.pick(&[0, 0, 30, 100]);
            if let Some(bytes) = files.get_mut(name) {
                Arc::make_mut(bytes).truncate(end);
            }
            format!("{name} ends at {end}")
        }
        13 => {
            let name = rng.pick(&[name, name, "state", "history"]);
            files.remove(name);
            format!("{name} is missing")
        }
        14 => {
            files.retain(|other, _| other < name);
            format!("the segments from {name} on are missing")
        }
        15 => {
            let slot = rng.pick(&[0, SECOND]);
            overwrite(files, "state", slot, &[0; SECTOR]);
            format!("zeros at {slot} of state")
        }
        _ => {
            let step = rng.below(original.states.len() as u64) as usize;
            files.insert("state".to_owned(), Arc::clone(&original.states[step]));
            format!("the state of step {step}")
        }
    }
}

fn sector_of(frame: &Frame, rng: &mut Rng) -> usize {
    (frame.bytes.start + rng.below(frame.bytes.len() as u64) as usize) / SECTOR * SECTOR
}

/// Overwrites a range, as far as the earlier faults have left it.
fn overwrite(files: &mut Files, name: &str, at: usize, with: &[u8]) {
    if let Some(bytes) = files.get_mut(name)
        && let Some(rest) = Arc::make_mut(bytes).get_mut(at..)
    {
        let len = rest.len().min(with.len());
        rest[..len].copy_from_slice(&with[..len]);
    }
}
