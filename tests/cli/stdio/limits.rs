//! Input limits are enforced while reading, so endless or huge input cannot exhaust memory.

use super::*;

/// Runs the command with 1 GB of address space and endless zeros on its standard input.
fn with_little_memory(args: &[&str], dir: &Path) -> Done {
    let mut command = limited("-v 1000000", args, dir);
    // glibc reserves 64 MiB of address space for each arena.
    command.env("MALLOC_ARENA_MAX", "1").stdin(fs::File::open("/dev/zero").unwrap());
    run_into(command, Sink::File, Sink::File)
}

#[track_caller]
fn assert_fails(done: &Done, message: &str) {
    assert!(done.code == Some(1) && done.stderr.contains(message), "{done:?}");
}

#[test]
fn an_endless_line_is_rejected_at_the_record_limit() {
    let (_parent, dir) = new_dir();
    let done = with_little_memory(&["append", "--record-bytes-max", "1KiB"], &dir);
    assert_fails(&done, "line 1 is over the limit of 1024 bytes");
}

#[test]
fn the_default_limit_is_the_engines_and_is_checked_at_the_length_prefix() {
    let (_parent, dir) = new_dir();
    let log = ringwal::Log::builder(&dir).open().unwrap();
    let Err(ringwal::Error::RecordTooLarge { limit, .. }) = log.append(vec![0; 1 << 29]) else {
        panic!("the engine accepts 512 MiB")
    };
    log.close().unwrap();
    let prefix = u32::try_from(limit + 1).unwrap().to_le_bytes();
    let output = run_with(&["append", "--framing", "len32"], &dir, &prefix);
    assert_exit(&output, 1);
    let message = crate::command::stderr(&output);
    assert!(message.contains(&format!("over the limit of {limit} bytes")), "{message}");
}

#[test]
fn an_oversized_record_is_not_generated() {
    let (_parent, dir) = new_dir();
    let done = with_little_memory(&["append", "--generate", "1", "--size", "1GiB"], &dir);
    assert_fails(&done, "raise --record-bytes-max");
}

#[test]
fn a_decoder_with_endless_output_is_stopped() {
    let (_parent, dir) = new_dir();
    assert_exit(&run_with(&["append"], &dir, b"one\n"), 0);
    let done = with_little_memory(&["dump", "--decode", "cat /dev/zero"], &dir);
    assert_fails(&done, "record 1: the command's output is over the limit");
}

#[test]
fn an_oversized_state_file_is_not_read_whole() {
    let (_parent, dir) = new_dir();
    assert_exit(&run_with(&["append"], &dir, b"one\n"), 0);
    fs::File::options().write(true).open(dir.join("state")).unwrap().set_len(2 << 30).unwrap();
    let segment = crate::command::segments(&dir).remove(0);
    let done = with_little_memory(&["inspect", "--segment", segment.to_str().unwrap()], &dir);
    assert!(done.stdout.contains("the tag of this log"), "{done:?}");
}

#[test]
fn an_oversized_checkpoint_payload_is_rejected_before_the_log_is_opened() {
    let (_parent, dir) = new_dir();
    assert_exit(&run_with(&["append"], &dir, b"one\n"), 0);
    let before = support::snapshot(&dir);
    let payload = "x".repeat(ringwal::Checkpoint::PAYLOAD_BYTES_MAX + 1);
    let output = run(&["checkpoint", "--set", "1", "--payload", &payload], &dir);
    assert_exit(&output, 2);
    assert!(crate::command::stderr(&output).contains("shorten the payload"));
    assert_eq!(support::snapshot(&dir), before);
    assert_exit(&run(&["checkpoint", "--set", "1", "--payload", &payload[1..]], &dir), 0);
}
