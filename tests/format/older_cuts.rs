//! The golden `state.cuts`, with the `state` that names it.

use ringwal::format::{CUTS_MAX, State, newest, state_file};
use ringwal::{Log, Seq, SimDisk};

const CUTS: &[u8] = include_bytes!("golden_cuts/v1.cuts");
const STATE: &[u8] = include_bytes!("golden_cuts/v1.state");

#[test]
fn the_golden_files_equal_what_this_version_writes() {
    let disk = SimDisk::new(1);
    let mut state = State::new([7; 16], 0, 1);
    state.generation = 1;
    let first = state_file(&state, None);
    support::store_files(&disk, [("state", &first[..])].into_iter());
    let log = Log::builder("sim").segment_bytes(16 << 10).disk(&disk).open().unwrap();
    for kept in 1..=CUTS_MAX as u64 + 2 {
        log.append("kept").and(log.append("removed")).unwrap();
        log.truncate_after(Seq::new(kept)).unwrap();
    }
    log.close().unwrap();
    let (written, _) = newest(&disk.content("state").unwrap()).unwrap();
    assert_eq!(disk.content("state.cuts").unwrap(), CUTS);
    // The count of the second cut names the file.
    assert_eq!((written.encode()[79], STATE[79]), (3, 3));
    assert!(written.cuts.iter().eq(State::decode(STATE).unwrap().cuts.iter()));
}

#[test]
fn the_golden_cuts_are_read_before_those_of_the_slot() {
    let disk = SimDisk::new(1);
    support::store_files(&disk, [("state", STATE), ("state.cuts", CUTS)].into_iter());
    let state = Log::builder("sim").disk(&disk).consumers().state().unwrap();
    let cuts: Vec<_> = state.cuts.iter().map(|cut| (cut.seq, cut.count)).collect();
    assert_eq!(cuts, (1..=CUTS_MAX as u64 + 2).map(|n| (n, n)).collect::<Vec<_>>());
}
