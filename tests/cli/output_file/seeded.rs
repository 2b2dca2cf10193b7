//! Kills, renames, deletions and a full disk, in a random order, while records arrive.
//!
//! A limit on the size of files stands in for the full disk, because it needs no rights. A seed
//! repeats the steps, but not the moments at which they meet the command.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::process::{Command, Stdio};

use ringwal::{Batch, Log};
use support::rng::Rng;
use support::{poll_until, short_or_full};

use super::Audit;
use crate::daemons::Running;

const STEPS: u64 = 30;
/// In blocks of 512 or 1,024 bytes, depending on the shell. The files of a cursor are smaller.
const LIMIT_BLOCKS_MIN: u64 = 20;

/// Most lines are short. Some take several writes.
fn line(seq: u64) -> String {
    let bytes = if seq.is_multiple_of(97) { 300_000 } else { seq * 7919 % 1000 };
    format!("{seq} {}.", "x".repeat(bytes as usize))
}

/// The records of a file, which has only true lines, except for an unfinished last one.
fn records_in(mut file: File) -> BTreeSet<u64> {
    let mut text = String::new();
    file.read_to_string(&mut text).unwrap();
    let mut found = BTreeSet::new();
    for whole in text.split_inclusive('\n').filter_map(|it| it.strip_suffix('\n')) {
        let seq = whole.split(' ').next().unwrap().parse().unwrap();
        assert!(whole == line(seq), "a false line begins with {seq}");
        found.insert(seq);
    }
    found
}

struct Run {
    audit: Audit,
    log: Log,
    rng: Rng,
    tail: Option<Running>,
    is_limited: bool,
    /// The records that the test has deleted after their commit.
    deleted: BTreeSet<u64>,
}

impl Run {
    fn append(&mut self) {
        let mut batch = Batch::new();
        for seq in (self.log.appended_seq().get() + 1..).take(self.rng.between(1, 12) as usize) {
            batch.push(line(seq)).unwrap();
        }
        self.log.append(&batch).unwrap();
    }

    fn start(&mut self) {
        self.is_limited = self.rng.percent(30);
        let blocks = self.rng.between(LIMIT_BLOCKS_MIN, 5 * LIMIT_BLOCKS_MIN).to_string();
        let limit = if self.is_limited { &blocks } else { "unlimited" };
        let tail = self.audit.command(&["--follow"]);
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit -f {limit}; exec \"$0\" \"$@\"")]);
        shell.arg(tail.get_program()).args(tail.get_args()).stderr(Stdio::piped());
        self.tail = Some(Running::start(&mut shell));
    }

    /// Whether a tail is running. Only a full disk may have ended it.
    fn is_running(&mut self) -> bool {
        if let Some(mut ended) = self.tail.take_if(|it| it.0.try_wait().unwrap().is_some()) {
            let said = std::io::read_to_string(ended.0.stderr.take().unwrap()).unwrap();
            assert!(self.is_limited && said.contains("file-size limit"), "{said}");
        }
        self.tail.is_some()
    }

    fn committed(&self) -> u64 {
        self.audit.committed().unwrap_or(0)
    }

    fn length(&self) -> Option<u64> {
        fs::metadata(&self.audit.path).ok().map(|found| found.len())
    }

    /// Appends records, and returns as soon as the tail has begun to write them.
    fn provoke_write(&mut self) {
        let before = self.length();
        self.append();
        let last = self.log.appended_seq().get();
        poll_until(|| self.length() != before || !self.is_running() || self.committed() == last);
    }

    /// Few kills hit a write, so this also leaves what one would, or a power loss.
    fn kill(&mut self) {
        self.tail = None;
        let next = self.committed() + 1;
        let is_whole = fs::read(&self.audit.path).is_ok_and(|it| it.ends_with(b"\n"));
        if is_whole && next <= self.log.appended_seq().get() {
            let line = line(self.rng.between(next, self.log.appended_seq().get()));
            self.audit.add(&line[..self.rng.between(0, line.len() as u64) as usize]);
            self.audit.add(vec![0; self.rng.pick(&[0, 5000])]);
        }
    }

    fn delete(&mut self) {
        let Ok(file) = File::open(&self.audit.path) else { return };
        fs::remove_file(&self.audit.path).unwrap();
        // A running tail may be between its last check and the commit of what the file has.
        let last = if self.is_running() { u64::MAX } else { self.committed() };
        self.deleted.extend(records_in(file).range(..=last));
    }

    /// Like a rotation that compresses the file at once: later writes to it are lost.
    fn rotate(&mut self, step: u64) {
        let (moved, kept) = (self.audit.at("moved"), self.audit.at(&format!("audit.{step}")));
        if self.length().is_some() {
            fs::rename(&self.audit.path, &moved).unwrap();
            fs::write(kept, fs::read(&moved).unwrap()).unwrap();
            fs::remove_file(moved).unwrap();
        }
    }

    fn step(&mut self, step: u64) {
        if !self.is_running() {
            self.start();
        }
        self.provoke_write();
        match self.rng.below(6) {
            0 => self.kill(),
            1 => self.delete(),
            2 => {
                self.kill();
                self.delete();
            }
            3 => {
                let last = self.log.appended_seq().get();
                poll_until(|| !self.is_running() || self.committed() == last);
            }
            _ => self.rotate(step),
        }
    }
}

#[test]
fn every_record_ends_up_whole_in_some_file_unless_it_was_deleted_after_its_commit() {
    for seed in 0..short_or_full(2, 50) {
        println!("seed {seed}");
        let audit = Audit::without_log();
        let log = Log::open(&audit.dir).unwrap();
        let rng = Rng::new(seed);
        let mut run = Run { audit, log, rng, tail: None, is_limited: false, deleted: [].into() };
        for step in 0..STEPS {
            run.step(step);
        }
        run.kill();
        run.log.close().unwrap();
        run.audit.tail(0, &[]);

        let last = run.log.appended_seq().get();
        assert_eq!(run.committed(), last);
        let mut found = run.deleted;
        for name in support::files(&run.audit.at("")).iter().filter(|it| it.starts_with("audit")) {
            found.extend(records_in(File::open(run.audit.at(name)).unwrap()));
        }
        assert_eq!((1..=last).find(|seq| !found.contains(seq)), None, "a record is lost");
    }
}
