//! A consumer that reads a backlog from the disk while the log takes appends.

use super::*;

fn drain(dir: &Path, backend: BackendKind) {
    let log = builder(dir, backend).segment_bytes(3 << 20).open().unwrap();
    let mut consumer = log.consumer("sink").unwrap();
    for seq in 1..=800 {
        let _commit = log.submit(record(seq)).unwrap();
    }
    log.append(record(801)).unwrap();
    let mut last = Seq::NONE;
    while last < log.durable_seq() {
        if log.durable_seq().get() < 830 {
            append(&log, 1);
        }
        let batch = consumer.next_batch().unwrap().unwrap();
        for found in &batch {
            last = last.next();
            assert!(found.seq() == last && found.data() == record(last.get()));
        }
        consumer.commit(batch.last().unwrap().position()).unwrap();
        log.truncate_before(last).unwrap();
        assert_eq!(support::usage::deleted_segments(std::process::id(), dir), 0);
    }
}

#[test]
fn a_paced_consumer_reads_every_record_with_or_without_the_hints() {
    let case: Case = |dir, backend| {
        drain(dir, backend);
        let action = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
        match resource::filter_call(libc::SYS_fadvise64, action) {
            Ok(()) => drain(&dir.with_extension("without"), backend),
            Err(error) => skip(format!("no system call filter: {error}")),
        }
    };
    run_case("a_paced_consumer_reads_every_record_with_or_without_the_hints", case, None);
}
