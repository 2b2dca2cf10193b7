//! Where `tail` begins and ends while the log is written.

use ringwal::{ConsumerOptions, Durability};

use super::*;

fn lines(output: &Output) -> usize {
    stdout(output).lines().count()
}

#[test]
fn a_truncation_before_the_first_record_fails_no_tail() {
    if can_pause("a_truncation_before_the_first_record_fails_no_tail") {
        for line in ["tail", "tail --from first", "tail --from checkpoint"] {
            assert_as_if_begun_later(line, |dir| free_before(dir, 4), 0);
        }
    }
}

#[test]
fn a_new_consumer_begins_later_but_an_old_one_is_lost() {
    if !can_pause("a_new_consumer_begins_later_but_an_old_one_is_lost") {
        return;
    }
    let line = "tail --consumer job --commit-on-read";
    // The writer does not see the consumer, as in a truncation that began before it was created.
    let free_regardless = |dir: &Path| {
        let mut names = support::files(dir);
        names.retain(|name| name.starts_with("consumer-"));
        for name in &names {
            fs::rename(dir.join(name), dir.with_file_name(name)).unwrap();
        }
        free_before(dir, 4);
        for name in &names {
            fs::rename(dir.with_file_name(name), dir.join(name)).unwrap();
        }
    };
    at_each_early_call(line, nine_records, free_regardless, |dir, output| {
        assert_exit(&output, 0);
        assert_eq!(output.stdout, run(&["dump"], dir).stdout);
        assert_eq!(stderr(&output), "ringwal: created consumer job; the log begins at record 4\n");
    });

    let over_its_limit = |dir: &Path| {
        nine_records(dir);
        let options = ConsumerOptions::new().lag_bytes_max(Some(1));
        Log::builder(dir).consumers().open_with("job", options).unwrap();
    };
    let free = |dir: &Path| free_before(dir, 4);
    at_each_early_call(line, over_its_limit, free, |_, output| {
        assert_exit(&output, 1);
        assert!(stderr(&output).contains("--reset job"), "{}", stderr(&output));
    });
}

#[test]
fn a_writer_that_opens_the_log_fails_no_undo() {
    if !can_pause("a_writer_that_opens_the_log_fails_no_undo") {
        return;
    }
    let parent = memory_dir();
    let dir = parent.path().join("log");
    nine_records(&dir);
    let mut sink = ringwal(&["tail", "--consumer", "sink", "--acks"], &dir);
    sink.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut sink = sink.spawn().unwrap();
    let printed = std::io::read_to_string(sink.stdout.take().unwrap()).unwrap();
    sink.wait().unwrap();
    let line = format!("tail --consumer sink --bookmark {}", printed.rsplit('"').nth(1).unwrap());
    Log::open(&dir).unwrap().truncate_after(Seq::new(2)).unwrap();

    // Each look at the log begins with its history.
    let mut command = Paused::at_each_close(&line, &dir, &dir.join("history"));
    for _ in 0..8 {
        if command.run_to_pause() {
            Log::open(&dir).unwrap().append("new").unwrap();
        }
    }
    let output = command.finish();
    assert!(output.stdout.starts_with(b"{\"undo_after\":2}\n"), "{}", stderr(&output));
}

#[test]
fn an_overtaken_tail_fails_and_the_advised_consumer_gets_every_record() {
    for line in ["tail --shard 3 --from first", "tail --shard 3 --follow"] {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        let overtake = || {
            let log = Log::builder(&dir).shard(ShardId::new(3)).open().unwrap();
            log.truncate_before(add_large(&log)).unwrap();
            add_large(&log);
        };
        overtake();
        let failed = blocked(line, &dir, |pid| {
            assert_eq!(open_segments(pid), 1);
            overtake();
        });
        assert_exit(&failed, 1);

        let [set, tail] = advised(&failed, &dir).try_into().unwrap();
        assert_exit(&run(&words(&set.replace("NAME", "job")), &dir), 0);
        // Only a pipe can block it.
        let piped = tail.replace("NAME --output FILE", "job --commit-on-read");
        let output = blocked(&piped, &dir, |_| overtake());
        assert_exit(&output, 0);
        assert_eq!(lines(&output), 2);
        let file = parent.path().join("file");
        let to_file = tail.replace("NAME", "job").replace("FILE", file.to_str().unwrap());
        assert_exit(&run(&words(&to_file), &dir), 0);
        assert_eq!(fs::read_to_string(file).unwrap().lines().count(), 2);
    }
}

#[test]
fn tail_ends_with_the_records_that_were_written_when_it_began() {
    for line in ["tail", "tail --from first", "tail --consumer job --commit-on-read"] {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        add_large(&Log::open(&dir).unwrap());
        add_segments(&dir, 1);
        let log = Log::builder(&dir).sync_after(None).open().unwrap();
        let output = blocked(line, &dir, |_| {
            log.append("durable").unwrap();
            log.at(Durability::Written).append("not durable").unwrap();
        });
        assert_exit(&output, 0);
        assert_eq!((lines(&output), stderr(&output).as_str()), (4, ""), "{line}");
        if line.contains("--consumer") {
            log.close().unwrap();
            assert_eq!(stdout(&run(&words(line), &dir)), "durable\nnot durable\n");
        }
    }
}

#[test]
fn tail_calls_no_later_record_withheld_and_prints_ten_at_most() {
    for (line, is_synced, printed) in
        [("tail", true, 10), ("tail --from 1", true, 11), ("tail --from 1", false, 10)]
    {
        let parent = memory_dir();
        let dir = parent.path().join("log");
        add_large(&Log::open(&dir).unwrap());
        nine_records(&dir);
        let log = Log::builder(&dir).durability(Durability::Written).sync_after(None);
        let log = log.open().unwrap();
        log.append("written before").unwrap();
        let output = blocked(line, &dir, |_| {
            log.append("written later").unwrap();
            if is_synced {
                log.close().unwrap();
            }
        });
        assert_exit(&output, 0);
        assert_eq!(lines(&output), printed, "{line}");
        if printed == 10 {
            assert!(stderr(&output).contains("record 11 is written"), "{}", stderr(&output));
        } else {
            assert_eq!(stderr(&output), "");
        }
    }
}

#[test]
fn freeing_the_records_after_its_end_does_not_fail_tail() {
    let parent = memory_dir();
    let dir = parent.path().join("log");
    add_large(&Log::open(&dir).unwrap());
    let output = blocked("tail", &dir, |_| {
        add_segments(&dir, 2);
        free_before(&dir, 5);
    });
    assert_exit(&output, 0);
    assert_eq!(lines(&output), 1);
}
