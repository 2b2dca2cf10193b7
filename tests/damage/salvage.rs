//! Salvages damaged logs and compares the result with the model: no record is invented, every
//! intact batch is saved, and every missing record is reported.

use std::collections::BTreeMap;

use ringwal::io::SimDisk;
use ringwal::{Salvage, Verdict};

use crate::check::{Check, Records, builder, disk_of, ensure, is_unchanged, read};
use crate::kinds::Edit;
use crate::model::{Files, Shape, Unit, block_bytes, segment_number};

/// Checks the salvage of one damaged log. `opened` are the records that opening it shows.
pub(crate) fn check(
    shape: &Shape,
    edit: &Edit,
    files: &Files,
    opened: Option<&Records>,
) -> Check<()> {
    let disk = disk_of(files);
    let found = builder().disk(&disk).salvage().map_err(|error| format!("salvage: {error}"))?;
    is_unchanged(files, &disk, "salvage")?;
    let saved = saved(&found)?;
    let is_corrupt = found.recovery.verdict == Verdict::Corrupt;
    ensure(is_corrupt == opened.is_none(), || "verify and salvage disagree".to_owned())?;
    if let Some(opened) = opened {
        let all: Records = saved.into_iter().collect();
        ensure(all == *opened && found.lost.is_empty(), || "not what opening shows".to_owned())?;
        return Ok(());
    }
    let counting = |files: &Files| shape.counting(files.get("state")).map(|it| it.generation);
    let is_older = counting(files) != counting(&shape.files);
    for (seq, data) in &saved {
        let is_live = shape.records.get(seq) == Some(data);
        let was_once = shape.ever.get(seq).is_some_and(|ever| ever.contains(data));
        ensure(is_live || is_older && was_once, || format!("record {seq} is made up"))?;
    }
    for unit in shape.units.iter().filter(|unit| is_whole(shape, files, unit)) {
        for seq in unit.live.clone() {
            ensure(saved.get(&seq) == Some(&shape.records[&seq]), || {
                format!("record {seq} was not saved: {edit:?}, {:?}", found.islands)
            })?;
        }
    }
    check_report(shape, &found, &saved, is_older)
}

/// The records that come out, by the numbers that they had. The new log must have them under those
/// that the report names.
fn saved(found: &Salvage) -> Check<BTreeMap<u64, Vec<u8>>> {
    let disk = SimDisk::new(0);
    let made = found.write_to_disk(&disk).map_err(|error| format!("write: {error}"))?;
    let log = builder().disk(&disk).open().map_err(|error| format!("the new log: {error}"))?;
    let mut new: BTreeMap<u64, Vec<u8>> = read(&log)?.into_iter().collect();
    ensure(new.len() as u64 == found.records() && made.records == found.records(), || {
        format!("{} records in {found:?}", new.len())
    })?;
    let given = found.lost.iter().chain(&found.covered).map(|lost| lost.last_seq);
    let given = given.chain(found.islands.iter().map(|island| island.last_seq)).max();
    ensure(given.is_none_or(|given| found.next_seq == given.next()), || {
        format!("{} is given again: {found:?}", found.next_seq)
    })?;
    let next = log.append("next").map_err(|error| format!("append: {error}"))?;
    ensure(next == found.next_seq, || format!("{next} instead of {}", found.next_seq))?;
    let mut saved = BTreeMap::new();
    for island in &found.islands {
        ensure(island.new_first_seq >= island.first_seq, || "a lower number".to_owned())?;
        for seq in island.first_seq.get()..=island.last_seq.get() {
            let data = new.remove(&found.new_seq(seq.into()).get());
            let data = data.ok_or_else(|| format!("record {seq} has no new number"))?;
            ensure(saved.insert(seq, data).is_none(), || format!("record {seq} comes twice"))?;
        }
    }
    Ok(saved)
}

/// Whether the bytes of a batch are in a segment file, at any block.
fn is_whole(shape: &Shape, files: &Files, unit: &Unit) -> bool {
    let name = crate::model::segment_name(unit.segment);
    let bytes = &shape.files[&name][unit.start..unit.end];
    let segments = files.iter().filter(|(name, _)| segment_number(name).is_some());
    segments.into_iter().any(|(_, file)| {
        (unit.start % block_bytes()..file.len())
            .step_by(block_bytes())
            .any(|at| file[at..].starts_with(bytes))
    })
}

/// Exactly the missing records are reported, except those at the end that have no witness.
fn check_report(
    shape: &Shape,
    found: &Salvage,
    saved: &BTreeMap<u64, Vec<u8>>,
    is_older: bool,
) -> Check<()> {
    let is_lost = |seq: u64| {
        found
            .lost
            .iter()
            .chain(&found.covered)
            .any(|lost| (lost.first_seq.get()..=lost.last_seq.get()).contains(&seq))
    };
    let last = saved.keys().next_back().copied().unwrap_or(0);
    for seq in shape.records.keys().filter(|seq| !saved.contains_key(seq)) {
        let is_end = *seq > last && found.lost.last().is_none_or(|lost| lost.last_seq.get() < *seq);
        ensure(is_lost(*seq) || is_end, || format!("{seq} is missing in silence: {found:?}"))?;
    }
    let made_up = saved.keys().copied().find(|seq| is_lost(*seq));
    ensure(made_up.is_none(), || format!("{made_up:?} is saved but reported as lost"))?;
    let is_whole = shape.records.keys().all(|seq| saved.contains_key(seq));
    ensure(!is_whole || is_older || found.lost.is_empty(), || {
        format!("nothing is lost, and yet: {:?}", found.lost)
    })
}
