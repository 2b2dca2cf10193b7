//! Kills writers and archivers, deletes the log, and compares the restored log with the lost one.
//!
//! Cycles alternate between an archiver inside the writer and a separate `ringwal-archive run`.
//! After every fifth kill and after the last, the machine is lost and the runbook is followed.
//! `RINGWAL_ARCHIVE_KILLS` sets the number of cycles.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use ringwal::Log;
use ringwal_archive::Archive;
use support::rng::Rng;

use crate::fixture::{Fixture, Running};
use crate::server::Server;

const TEST: &str = "kill::a_restore_has_every_record_that_was_confirmed_before_a_kill";
/// Makes the test act as the writer: `CYCLE inside|outside TAKE_OVER PREFIX`.
const WRITER: &str = "RINGWAL_ARCHIVE_WRITER";
const CONFIRMED: &str = "confirmed ";

#[test]
fn a_restore_has_every_record_that_was_confirmed_before_a_kill() {
    let Some(server) = Server::find(TEST) else { return };
    if let Ok(role) = std::env::var(WRITER) {
        return write(&server, &role);
    }
    let kills = std::env::var("RINGWAL_ARCHIVE_KILLS").map_or(10, |it| it.parse().unwrap());
    let mut history = History { it: Fixture::on(&server), confirmed: 0, take_over: false };
    let mut kept = Vec::new();
    for cycle in 0..kills {
        history.run_and_kill(&server, cycle);
        if cycle % 5 == 4 || cycle + 1 == kills {
            let restored = history.lose_the_machine();
            assert!(restored.starts_with(&kept), "cycle {cycle}: an earlier restore had more");
            kept = restored;
        }
    }
    assert_eq!(history.it.json("verify URL")["ok"], true);
    let (confirmed, restored) = (history.confirmed, kept.len());
    println!("MEASURED {kills} kills: {confirmed} records confirmed, {restored} restored");
}

struct History {
    it: Fixture,
    /// The highest record that `wait_archived` or `status` reported as archived.
    confirmed: u64,
    /// Whether no archiver is known to have started since the last restore.
    take_over: bool,
}

impl History {
    fn run_and_kill(&mut self, server: &Server, cycle: u64) {
        let mut rng = Rng::of_step(1, cycle);
        let is_inside = cycle.is_multiple_of(2);
        let [program, args @ ..] = support::subprocess::program(TEST);
        let place = if is_inside { "inside" } else { "outside" };
        let role = format!("{cycle} {place} {} {}", self.take_over, self.it.prefix);
        let mut command = server.process(program);
        command.args(args).env(WRITER, role).current_dir(self.it.path("")).stdin(Stdio::piped());
        let mut writer = Running::start(&mut command);
        let mut archiver = (!is_inside).then(|| {
            let flag = if self.take_over { " --take-over" } else { "" };
            Running::start(
                &mut self.it.command(&format!("run log URL --json --interval 5ms{flag}")),
            )
        });

        // The other cycles are killed while they start.
        if cycle < 2 || rng.percent(70) {
            match &mut archiver {
                None => self.confirm(&writer.wait_for(CONFIRMED)),
                Some(archiver) => self.wait_for_an_upload(archiver),
            }
            self.take_over = false;
        }
        std::thread::park_timeout(Duration::from_micros(rng.below(80_000)));
        let mut victims: Vec<_> = [&mut writer].into_iter().chain(&mut archiver).collect();
        if rng.percent(50) {
            victims.reverse();
        }
        for victim in victims {
            assert_eq!(victim.child.try_wait().unwrap(), None, "cycle {cycle}: a process failed");
            victim.child.kill().unwrap();
            victim.child.wait().unwrap();
            std::thread::park_timeout(Duration::from_micros(rng.below(10_000)));
        }
        writer.lines.by_ref().for_each(|line| self.confirm(&line.unwrap()));
    }

    fn confirm(&mut self, line: &str) {
        if let Some((_, seq)) = line.split_once(CONFIRMED) {
            self.confirmed = self.confirmed.max(seq.parse().unwrap());
        }
    }

    fn wait_for_an_upload(&mut self, archiver: &mut Running) {
        archiver.wait_for("started");
        let archived = || self.it.json("status URL")["archived_seq"].as_u64().unwrap();
        let (before, mut now) = (archived(), 0);
        support::poll_until(|| {
            assert_eq!(archiver.child.try_wait().unwrap(), None, "the archiver failed");
            now = archived();
            now > before
        });
        self.confirmed = self.confirmed.max(now);
    }

    /// Returns the restored records.
    fn lose_the_machine(&mut self) -> Vec<Vec<u8>> {
        let lost = self.it.contents("log");
        std::fs::remove_dir_all(self.it.path("log")).unwrap();
        let fenced = self.it.json("fence URL");
        self.it.json("restore URL log");
        let restored = self.it.contents("log");
        assert_eq!(fenced["archived_seq"], restored.len());
        assert!(restored.len() as u64 >= self.confirmed, "record {} is lost", self.confirmed);
        assert!(lost.starts_with(&restored), "the restored log is not a prefix of the lost one");
        self.take_over = true;
        restored
    }
}

/// Appends until the process is killed. Records are random, so no two histories have the same.
fn write(server: &Server, role: &str) {
    let [cycle, place, take_over, prefix] = role.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{role}")
    };
    // The pipe closes if the test dies first.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_line(&mut String::new());
        std::process::exit(1);
    });
    let log = Arc::new(Log::builder("log").segment_bytes(256 << 10).open().unwrap());
    let mut rng = Rng::of_step(2, cycle.parse().unwrap());
    let appended = Arc::clone(&log);
    let appender = std::thread::spawn(move || {
        let deadline = support::Deadline::start();
        loop {
            deadline.check();
            for _ in 0..rng.between(1, 8) {
                let record = rng.next_u64().to_le_bytes().repeat(rng.between(1, 40) as usize);
                let _commit = appended.submit(record).unwrap();
            }
            appended.flush().unwrap();
            std::thread::park_timeout(Duration::from_millis(1));
        }
    });
    if place == "outside" {
        return appender.join().unwrap();
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let archive = Archive::new(server.client(), prefix);
        let builder = archive.archiver(log.consumers()).take_over(take_over == "true");
        let archiver = builder.start().await.unwrap();
        while !appender.is_finished() {
            let seq = log.append_async(format!("cycle {cycle}")).await.unwrap();
            archiver.wait_archived(seq).await.unwrap();
            println!("{CONFIRMED}{seq}");
        }
    });
}
