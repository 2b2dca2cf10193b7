//! System call filters that refuse one of the calls with which a log writes.

use ringwal::Strategy;

use super::*;

#[test]
fn an_open_finds_out_that_vectored_writes_are_refused() {
    let case: Case = |dir, backend| {
        let builder = builder(dir, backend).batch_records(1);
        let is_std = backend == BackendKind::Std;
        let builder = if is_std { builder } else { builder.strategy(Some(Strategy::Dsync)) };
        let usual = builder.clone().open().unwrap().backend().clone();
        if !usual.direct_io || !is_std && usual.strategy != Strategy::Dsync {
            return skip("no direct I/O or no dsync here");
        }
        for call in [libc::SYS_pwritev, libc::SYS_pwritev2] {
            let action = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
            if let Err(error) = resource::filter_call(call, action) {
                return skip(format!("no system call filter: {error}"));
            }
        }
        let log = builder.open().unwrap();
        assert_eq!(log.backend().direct_io, !is_std);
        assert!(log.backend().to_string().contains("pwritev"), "{}", log.backend());
        append(&log, 3);
        for seq in 4..=50 {
            drop(log.submit(record(seq)).unwrap());
        }
        log.flush().unwrap();
        assert_content(&log, Seq::new(50));
    };
    run_case("an_open_finds_out_that_vectored_writes_are_refused", case, None);
}
