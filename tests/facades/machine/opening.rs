//! Opening a state machine whose code has changed, or whose log is not whole.

use std::assert_matches;

use ringwal::{Kind, Seq};

use super::*;

/// A [`Diary`] with a new field, and without `refused`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Later<const VERSION: u32> {
    lines: Vec<String>,
    #[serde(default)]
    shouted: u64,
}

impl<const VERSION: u32> StateMachine for Later<VERSION> {
    type Command = String;
    type Reply = ();
    const VERSION: u32 = VERSION;

    fn apply(&mut self, line: &String) {
        self.lines.push(line.to_uppercase());
        self.shouted += 1;
    }
}

#[test]
fn commands_of_another_version_are_refused_until_their_version_has_closed_the_log() {
    let dir = tempfile::tempdir().unwrap();
    write(&Durable::open(dir.path()).unwrap(), "one");
    let refused = machine_error(Durable::<Later<1>>::open(dir.path()));
    assert_eq!(refused, MachineError::Version { seq: Seq::new(3), found: 0, wanted: 1 });
    assert!(refused.to_string().contains("open the log with version 0 and close it"));

    Durable::<Diary>::open(dir.path()).unwrap().close().unwrap();
    Durable::<Later<1>>::open(dir.path()).unwrap().execute(&"two".to_owned()).unwrap();
    let later = reopened::<Later<1>>(dir.path());
    assert_eq!((later.lines, later.shouted), (vec!["one".to_owned(), "TWO".to_owned()], 1));

    // Neither the command nor, after a close, the snapshot opens with the earlier version.
    for _ in 0..2 {
        let refused = machine_error(Durable::<Diary>::open(dir.path()));
        assert_matches!(refused, MachineError::Version { found: 1, wanted: 0, .. });
        Durable::<Later<1>>::open(dir.path()).unwrap().close().unwrap();
    }
    assert_eq!(reopened::<Later<2>>(dir.path()).shouted, 1);
}

#[test]
fn data_that_does_not_fit_the_program_is_an_error_with_its_record() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::open(dir.path()).unwrap();
    write(&diary, "one");
    drop(diary);
    let failed_at = |error| match error {
        MachineError::Decode { seq, .. } => seq.get(),
        other => panic!("{other}"),
    };
    assert_eq!(failed_at(machine_error(Durable::<Odd>::open(dir.path()))), 1);
    // These are the records of command 2.
    for (command, text) in [(&b"\x07"[..], "expected a string"), (b"\xa5panic", "half changed")] {
        let log = Log::builder(dir.path()).kind(None).open().unwrap();
        log.truncate_after(Seq::new(3)).unwrap();
        log.append([&[1, 1, 2][..], &[0; 11], command].concat()).unwrap();
        drop(log);
        let error = machine_error(Durable::<Diary>::open(dir.path()));
        assert!(error.to_string().contains(text), "{error}");
        assert_eq!(failed_at(error), 4);
    }
}

#[test]
fn a_field_is_dropped_only_by_a_later_version_and_a_new_one_is_stored_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let diary = Durable::open(dir.path()).unwrap();
    write(&diary, "one");
    diary.close().unwrap();
    assert_fails(Durable::<Later<0>>::open(dir.path()), "would lose the stored field $.refused");
    assert_eq!(reopened::<Diary>(dir.path()).lines, ["one"]);
    // A chunk and an end, and then nothing more.
    for records in [2, 0] {
        assert_eq!(Durable::<Later<1>>::open(dir.path()).unwrap().metrics().records, records);
    }
}

#[test]
fn an_upgraded_leader_frees_nothing_before_its_follower_has_the_new_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    small::<Diary>(dir.path()).open().unwrap().close().unwrap();
    let builder = small::<Later<1>>(dir.path()).follower("standby", std::time::Duration::MAX);
    builder.clone().open().unwrap().close().unwrap();
    let later = builder.open().unwrap();
    let first_seq = || later.consumers().state().unwrap().first_seq;
    assert_eq!(first_seq(), 1);
    later.set_follower(None).unwrap();
    later.snapshot().unwrap();
    assert!(first_seq() > 1);
}

#[test]
fn closing_replaces_the_snapshot_of_an_earlier_version_without_any_command() {
    let dir = tempfile::tempdir().unwrap();
    Durable::<Later<1>>::open(dir.path()).unwrap().close().unwrap();
    Durable::<Later<2>>::open(dir.path()).unwrap().close().unwrap();
    let refused = machine_error(Durable::<Later<1>>::open(dir.path()));
    assert_matches!(refused, MachineError::Version { found: 2, wanted: 1, .. });
}

#[test]
fn a_log_that_has_lost_its_beginning_never_opens_as_another_state() {
    for has_later_command in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let diary = Durable::open(dir.path()).unwrap();
        write(&diary, "one");
        diary.close().unwrap();
        if has_later_command {
            write(&Durable::open(dir.path()).unwrap(), "two");
        }
        let log = Log::builder(dir.path()).kind(None).open().unwrap();
        assert_eq!(log.truncate_before(Seq::new(6)).unwrap().segments, 1);
        drop(log);
        let refused = machine_error(Durable::<Diary>::open(dir.path()));
        assert_eq!(refused, MachineError::Missing { command: 1 });
    }
}

#[test]
fn foreign_records_and_newer_formats_are_refused() {
    let open_with = |record: &[u8]| {
        let dir = tempfile::tempdir().unwrap();
        // A program without the feature `machine` names the kind by its number.
        for _ in 0..2 {
            let log = Log::builder(dir.path()).kind(Some(Kind::Unknown(5))).open().unwrap();
            log.append(record).unwrap();
        }
        Durable::<Diary>::open(dir.path()).unwrap_err()
    };
    assert!(matches!(open_with(b"\x01\x09"), Error::Machine(MachineError::Decode { .. })));
    assert!(matches!(open_with(b""), Error::Machine(MachineError::Decode { .. })));
    assert!(matches!(open_with(b"\x02"), Error::UnsupportedVersion { version: 2, newest: 1, .. }));
}

#[test]
fn bad_options_create_nothing() {
    let parent = tempfile::tempdir().unwrap();
    let builder = Durable::<Diary>::builder(parent.path().join("log"));
    for (builder, text) in [
        (builder.clone().record_bytes_max(4095), "record_bytes_max"),
        (builder.clone().snapshot_after_bytes(0), "snapshot_after_bytes"),
        (builder.clone().follower("Not a name", std::time::Duration::MAX), "consumer name"),
        (builder.create_if_missing(false), "is not a log"),
    ] {
        let error = builder.open().unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    assert!(support::files(parent.path()).is_empty());
}
