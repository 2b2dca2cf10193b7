//! The copies that compaction writes are told from writes, by every command and in every copy.

use ringwal::ConsumerOptions;
use ringwal::streams::Streams;

use super::*;
use crate::command::ringwal;

/// A kind of log that compacts.
struct Subject {
    /// Writes three records and leaves a compacted log. A consumer can keep the originals.
    make: fn(&Path, Option<&str>),
    /// The field that has the kind of each record.
    field: &'static str,
    writes: [&'static str; 3],
    copies: [&'static str; 3],
    /// The bytes of the second copy, except for its last.
    second_copy: &'static [u8],
}

const STORE: Subject = Subject {
    make: |dir, consumer| {
        let store = DataWal::builder(dir).compact_above_percent(None).open().unwrap();
        // Garbage, which the consumer does not get.
        store.put("key1", "old").unwrap();
        (1..=3).for_each(|n| store.put(format!("key{n}"), format!("value{n}")).unwrap());
        // A consumer would stop the compaction, so a view keeps the originals until it exists.
        let view = consumer.map(|_| store.snapshot().unwrap());
        store.compact().unwrap();
        let after_garbage = ConsumerOptions::new().start(ringwal::Seq::new(2));
        drop(consumer.map(|name| store.consumers().open_with(name, after_garbage).unwrap()));
        drop(view);
        store.close().unwrap();
    },
    field: "op",
    writes: ["put"; 3],
    copies: ["copy"; 3],
    second_copy: b"C\x03\x00key2value",
};

const STREAMS: Subject = Subject {
    make: |dir, consumer| {
        let streams = Streams::open(dir).unwrap();
        let jobs = streams.stream(7).unwrap();
        jobs.append("job0").and_then(|_| jobs.append("job1")).unwrap();
        jobs.set_meta("meta").unwrap().wait().unwrap();
        streams.close().unwrap();
        let streams = Streams::open(dir).unwrap();
        let entries = consumer.map(|_| streams.find(7).unwrap().entries(..).unwrap());
        streams.compact().unwrap();
        drop(consumer.map(|name| streams.consumer(name).unwrap()));
        drop(entries);
        streams.close().unwrap();
    },
    field: "step",
    writes: ["record", "record", "beginning"],
    copies: ["copy", "copy", "beginning_copy"],
    second_copy: b"r\x11\x07\x01job",
};

impl Subject {
    /// The kinds of the records that a command prints.
    #[track_caller]
    fn kinds(&self, args: &[&str], dir: &Path) -> Vec<String> {
        let printed = run(args, dir);
        assert_exit(&printed, 0);
        let kind = |line| {
            let record: Value = serde_json::from_str(line).unwrap();
            record[self.field].as_str().unwrap().to_owned()
        };
        stdout(&printed).lines().map(kind).collect()
    }

    /// Damages the data of the second copy.
    fn damage(&self, dir: &Path) {
        flip_bit_in(dir, self.second_copy, self.second_copy.len() as isize);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_consumer_gets_each_write_once_and_then_its_copy() {
    for subject in [STORE, STREAMS] {
        let (_parent, dir) = new_dir();
        (subject.make)(&dir, Some("mailer"));
        let kinds = subject.kinds(&["tail", "--consumer", "mailer", "--commit-on-read"], &dir);
        assert_eq!(kinds, [subject.writes, subject.copies].concat());
    }
}

#[test]
fn every_copy_of_a_log_keeps_the_kind_of_its_records() {
    for subject in [STORE, STREAMS] {
        let (parent, dir) = new_dir();
        (subject.make)(&dir, None);
        let copies = ["backup", "restored", "imported", "salvaged", "standby"];
        let copies = copies.map(|name| parent.path().join(name));
        let [backup, restored, imported, salvaged, standby] = &copies;
        assert_exit(&run(&["backup", text(backup)], &dir), 0);
        assert_exit(&run(&["restore", text(restored)], backup), 0);
        assert_exit(&exports::import(imported, &[], run(&["export"], &dir).stdout), 0);
        assert_exit(&run(&["salvage", "--to", text(salvaged)], &dir), 0);
        let mut follow = ringwal(&["follow", "--name", "standby", "--once"], standby);
        assert_exit(
            &follow
                .args(["--", env!("CARGO_BIN_EXE_ringwal"), "ship", text(&dir)])
                .output()
                .unwrap(),
            0,
        );
        subject.damage(&dir);
        assert_exit(&run(&["verify"], &dir), 1);
        assert_exit(&run(&["repair", "--from", text(backup)], &dir), 0);
        for log in copies.iter().chain([&dir]) {
            assert_eq!(subject.kinds(&["dump"], log), subject.copies, "{}", log.display());
        }
    }
}

#[test]
fn a_salvage_knows_a_lost_copy_and_what_it_repeated() {
    let salvage = |subject: Subject, consumer| {
        let (_parent, dir) = new_dir();
        (subject.make)(&dir, consumer);
        subject.damage(&dir);
        json(&run(&["salvage", "--dry-run", "--json"], &dir))
    };
    assert_eq!(salvage(STORE, Some("holder"))["keys"][0]["effect"], "unchanged");
    assert_eq!(salvage(STORE, None)["keys"][0]["effect"], "gone");
    let report = salvage(STREAMS, Some("holder"));
    assert_eq!(report["stream_steps_lost"][0]["step"], "copy");
    assert_eq!(report["streams_cut"], serde_json::json!([]));
}

#[test]
fn dump_finds_an_index_that_has_only_a_copy() {
    let (_parent, dir) = new_dir();
    (STREAMS.make)(&dir, None);
    assert_eq!(json(&run(&["dump", "--stream", "7", "--index", "1"], &dir))["text"], "job1");
}
