//! Tasks on one thread that append events.

use super::{event, events, open};
use support::executor::{block_on, poll_and_drop, run_all};
use support::few_variants;

#[test]
fn tasks_append_each_event_once_and_in_the_order_of_its_number() {
    for variant in few_variants("tasks_append_each_event_once") {
        let dir = tempfile::tempdir().unwrap();
        let (wal, _, _) = open(variant, dir.path());
        let mut seqs = run_all((0..200).map(|task| wal.append_async(event(task % 100))));
        seqs.retain(|seq| *seq.as_ref().unwrap() != 0);
        assert_eq!(seqs.len(), 100, "{variant:?}");
        let batch = events([98, 100, 101, 100]);
        assert_eq!(block_on(wal.append_async(&batch)).unwrap(), [0, 101, 102, 0]);
        let deadline = support::Deadline::start();
        // While the next segment is being prepared, a dropped append is not admitted.
        while wal.dedup_entries() < 105 {
            deadline.check();
            for polls in 0..20 {
                poll_and_drop(wal.append_async(event(200)), polls);
                poll_and_drop(wal.append_async(&events([201, 202])), polls);
            }
        }
        assert_eq!(
            block_on(wal.append_async(event(200))).unwrap(),
            0,
            "the dropped append was admitted"
        );
        assert_eq!(wal.append(&events([201, 202])).unwrap(), [0, 0]);
        wal.shutdown().unwrap();
        let (_wal, mut found, _) = open(variant, dir.path());
        assert_eq!(found.len(), 105);
        found.sort_by_key(|event| event.entity_id);
        assert_eq!(found, events((0..102).chain(200..203)));
    }
}
