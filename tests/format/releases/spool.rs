//! A spool that an earlier release wrote keeps its limit and its sink's position, and continues.
//!
//! `spool` in `tests/releases/copies-23` has the numbers 1 to 10 in two segments, and a limit of
//! 1 MiB. It frees only what a checkpoint covers. Its consumer `sink` has committed record 5.

use ringwal::{Error, Log, Retention, Seq};
use support::releases::copies;

const LIMIT: u64 = 1 << 20;

#[test]
fn a_spool_keeps_its_limit_and_its_sink_and_fills_and_drains() {
    let root = copies(23, &["spool"]);
    let builder = Log::builder(root.path().join("spool"));
    let sink = builder.clone().consumers().list().unwrap().remove(0);
    assert_eq!((sink.lag_bytes as f64 / sink.limit_used).round() as u64, LIMIT);

    let log = builder.retention(Retention::spool(LIMIT).beyond_checkpoint(false)).open().unwrap();
    let mut sink = log.consumer("sink").unwrap();
    for number in 6..=10 {
        assert_eq!(sink.next().unwrap().unwrap().data(), number.to_string().as_bytes());
    }
    let refusal = (0..100).find_map(|_| log.append([7; 20_000]).err());
    assert!(matches!(refusal, Some(Error::LogFull { .. })), "{refusal:?}");
    assert_eq!(log.first_seq(), Seq::FIRST);

    let last_seq = log.durable_seq();
    let last = sink.by_ref().map(Result::unwrap).find(|record| record.seq() == last_seq);
    sink.commit(last.unwrap().position()).unwrap();
    log.checkpoint(last_seq, "").unwrap();
    log.apply_retention().unwrap();
    assert_eq!(log.append([7; 20_000]).unwrap(), last_seq.next());
}
