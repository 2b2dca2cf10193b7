//! A state machine on a full disk, and the manual's way out.

use std::assert_matches;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use ringwal::machine::{Durable, StateMachine};
use ringwal::{BackendKind, Error};
use serde::{Deserialize, Serialize};

use crate::unpreallocated::{BTRFS, take_free_space, with_and_without_quota};
use crate::{Case, EXT4, fill, make_room, preallocates, run_case};

const SEGMENT_BYTES: usize = 512 << 10;
const STATE_BYTES: usize = 3 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Text {
    kept: String,
    commands: u64,
}

impl StateMachine for Text {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, more: &String) {
        self.kept += &more[..more.len().min(STATE_BYTES - self.kept.len())];
        self.commands += 1;
    }
}

#[test]
fn on_a_full_ext4_the_space_that_the_manual_names_completes_a_snapshot_under_load() {
    let test = "on_a_full_ext4_the_space_that_the_manual_names_completes_a_snapshot_under_load";
    run_case(test, full_machine, Some(EXT4));
}

#[test]
fn on_a_full_ext4_a_machine_takes_a_snapshot_by_itself_and_goes_on() {
    run_case(
        "on_a_full_ext4_a_machine_takes_a_snapshot_by_itself_and_goes_on",
        goes_on,
        Some(EXT4),
    );
}

#[test]
fn on_btrfs_a_full_machine_takes_a_snapshot_by_itself_and_goes_on() {
    let case: Case = |dir, backend| with_and_without_quota(dir, backend, goes_on);
    run_case("on_btrfs_a_full_machine_takes_a_snapshot_by_itself_and_goes_on", case, Some(BTRFS));
}

fn goes_on(dir: &Path, backend: BackendKind) {
    let builder = Durable::<Text>::builder(dir).backend(backend);
    let builder = builder.segment_bytes(SEGMENT_BYTES as u64);
    let (text, command) = (builder.clone().open().unwrap(), "x".repeat(STATE_BYTES / 32));
    (0..32).for_each(|_| text.execute(&command).unwrap());
    text.snapshot().unwrap();
    (0..24).for_each(|_| text.execute(&command).unwrap());
    drop(text);
    take_free_space(dir);
    let text = builder.open().unwrap();
    assert!(matches!(text.execute(&command), Err(Error::NoSpace { .. })));
    support::poll_until(|| {
        let executed = text.execute(&command);
        assert_matches!(executed, Ok(()) | Err(Error::NoSpace { .. }));
        executed.is_ok()
    });
    assert_eq!(text.read(|text| text.commands).unwrap(), 57);
}

#[test]
fn on_a_full_ext4_a_closed_machine_frees_the_segment_that_its_snapshot_shares() {
    let test = "on_a_full_ext4_a_closed_machine_frees_the_segment_that_its_snapshot_shares";
    run_case(test, shares_a_segment, Some(EXT4));
}

fn shares_a_segment(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    // The commands take most of the first segment.
    let commands = (1600 << 10) / support::backend_in(dir.parent().unwrap(), backend).unit_bytes;
    let builder = Durable::<Text>::builder(dir).backend(backend).first_segment_bytes(2 << 20);
    let (text, command) = (builder.clone().open().unwrap(), "x".to_owned());
    (0..commands).for_each(|_| text.execute(&command).unwrap());
    text.close().unwrap();
    fill(dir);
    let text = builder.first_segment_bytes(64 << 10).open().unwrap();
    support::poll_until(|| text.execute(&command).is_ok());
    assert!(text.consumers().state().unwrap().first_seq > commands);
}

/// A [`Text`] with a new field, whose default is another one each time.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Keyed {
    kept: String,
    commands: u64,
    #[serde(default = "draw_key")]
    key: (u64, String),
}

/// The key is larger than the space that is set aside for a snapshot.
fn draw_key() -> (u64, String) {
    (RandomState::new().hash_one(0), "x".repeat(STATE_BYTES))
}

impl StateMachine for Keyed {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, _: &String) -> u64 {
        self.key.0
    }
}

#[test]
fn on_a_full_ext4_commands_fail_until_the_default_of_a_new_field_is_stored() {
    let test = "on_a_full_ext4_commands_fail_until_the_default_of_a_new_field_is_stored";
    run_case(test, stores_default_first, Some(EXT4));
}

fn stores_default_first(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    let old = Durable::<Text>::builder(dir).backend(backend);
    old.segment_bytes(SEGMENT_BYTES as u64).open().unwrap().close().unwrap();
    let ballast = dir.with_file_name("ballast");
    fs::write(&ballast, vec![1; 3 * STATE_BYTES]).unwrap();
    fill(dir);
    let builder = Durable::<Keyed>::builder(dir).backend(backend);
    let builder = builder.segment_bytes(SEGMENT_BYTES as u64);
    let keyed = builder.clone().open().unwrap();
    assert!(keyed.snapshot_failure().is_some());
    assert!(matches!(keyed.execute(&String::new()), Err(Error::NoSpace { .. })));

    make_room(&ballast);
    support::poll_until(|| keyed.execute(&String::new()).is_ok());
    assert!(keyed.consumers().state().unwrap().first_seq > 1, "no snapshot came first");
    let key = keyed.read(|keyed| keyed.key.0).unwrap();
    drop(keyed);
    assert_eq!(builder.open().unwrap().read(|keyed| keyed.key.0).unwrap(), key);
}

fn full_machine(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    let builder = Durable::<Text>::builder(dir).backend(backend);
    let builder = builder.segment_bytes(SEGMENT_BYTES as u64);
    let text = builder.clone().open().unwrap();
    let command = "x".repeat(STATE_BYTES / 32);
    let mut commands = 32;
    (0..commands).for_each(|_| text.execute(&command).unwrap());
    let ballast = dir.with_file_name("ballast");
    fs::write(&ballast, vec![1; STATE_BYTES * 6 / 5 + SEGMENT_BYTES]).unwrap();
    fill(dir);
    assert!(matches!(text.snapshot(), Err(Error::NoSpace { .. })));
    assert!(matches!(text.execute(&command), Err(Error::NoSpace { .. })));
    assert_eq!(text.read(|text| text.commands).unwrap(), commands);

    make_room(&ballast);
    support::poll_until(|| {
        commands += u64::from(text.execute(&command).is_ok());
        text.snapshot_failure().is_none()
    });
    assert!(text.consumers().state().unwrap().first_seq > 1);
    drop(text);
    let found = builder.open().unwrap().read(|text| (text.kept.len(), text.commands)).unwrap();
    assert_eq!(found, (STATE_BYTES, commands));
}

/// A [`Text`] whose snapshots are refused after its first command.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Lossy {
    text: Text,
    #[serde(deserialize_with = "expire")]
    lease: Option<u8>,
}

fn expire<'de, D: serde::Deserializer<'de>>(stored: D) -> Result<Option<u8>, D::Error> {
    Option::<u8>::deserialize(stored).map(|_| None)
}

impl StateMachine for Lossy {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, more: &String) {
        self.text.apply(more);
        self.lease = Some(1);
    }
}

#[test]
fn on_an_ext4_that_refused_snapshots_have_filled_a_restart_without_the_checks_goes_on() {
    let test = "on_an_ext4_that_refused_snapshots_have_filled_a_restart_without_the_checks_goes_on";
    run_case(test, goes_on_unchecked, Some(EXT4));
}

fn goes_on_unchecked(dir: &Path, backend: BackendKind) {
    if !preallocates(dir) {
        return;
    }
    let builder = Durable::<Lossy>::builder(dir).backend(backend);
    let builder = builder.segment_bytes(SEGMENT_BYTES as u64);
    let command = "x".repeat(STATE_BYTES / 32);
    let accepted = |lossy: &Durable<Lossy>, most| {
        (0..most).take_while(|_| lossy.execute(&command).is_ok()).count() as u64
    };
    let mut lossy = builder.clone().open().unwrap();
    let mut commands = accepted(&lossy, 32);
    assert!(lossy.snapshot().unwrap_err().to_string().contains("check_shapes(false)"));
    commands += accepted(&lossy, 24);
    fill(dir);
    // Neither more attempts nor a restart that changes nothing may use up the way out.
    for checks_shapes in [true, false] {
        for _ in 0..3 {
            commands += accepted(&lossy, 1000);
            lossy.snapshot().unwrap_err();
        }
        drop(lossy);
        lossy = builder.clone().check_shapes(checks_shapes).open().unwrap();
    }
    for _ in 0..64 {
        support::poll_until(|| lossy.execute(&command).is_ok());
    }
    assert_eq!(lossy.read(|it| it.text.commands).unwrap(), commands + 64);
}
