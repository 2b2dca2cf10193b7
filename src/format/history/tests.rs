use proptest::prelude::*;

use super::*;

/// A log whose records are the ids of the epochs that wrote them.
#[derive(Clone, Debug, Default)]
struct Model {
    history: History,
    records: Vec<u64>,
    /// The records that `truncate_after` removed, with their numbers.
    cut: Vec<(usize, u64)>,
}

impl Model {
    fn last_seq(&self) -> Seq {
        Seq::new(self.records.len() as u64)
    }

    fn begin(&mut self, id: u64, reason: EpochReason, kept: usize) {
        let end = self.last_seq();
        let removed = (kept..).zip(self.records.split_off(kept));
        let is_cut = reason == EpochReason::Cut;
        self.cut.extend(removed.filter(|_| is_cut));
        let (after, time_nanos) = (self.last_seq(), id);
        let previous_end = if is_cut { end } else { after };
        let epoch = Epoch { id, reason, after, previous_end, time_nanos, previous_end_nanos: id };
        self.history.begin(epoch, [1; 16]);
    }

    fn append(&mut self, records: usize) {
        self.records.extend(std::iter::repeat_n(self.history.id(), records));
    }

    fn opened(records: usize) -> Model {
        let mut log = Model::default();
        log.begin(1, EpochReason::Open, 0);
        log.append(records);
        log
    }

    fn compare(&self, copy: &Model, is_same_record: Option<bool>) -> Comparison {
        self.history.compare(self.last_seq(), &copy.history, copy.last_seq(), is_same_record)
    }
}

#[test]
fn a_cut_does_not_excuse_an_earlier_loss() {
    let (mut log, copy) = (Model::opened(500), Model::opened(500));
    log.begin(2, EpochReason::Cut, 400);
    assert_eq!(log.compare(&copy, None), Comparison::Cut(Seq::new(400)));
    log.begin(3, EpochReason::Open, 100);
    log.begin(4, EpochReason::Cut, 99);
    assert_eq!(log.compare(&copy, None), Comparison::Diverged(Seq::new(99)));
}

#[test]
fn a_record_that_follows_a_promotion_and_a_cut_settles_whether_the_log_is_superseded() {
    let (mut copy, mut log) = (Model::opened(7), Model::default());
    copy.begin(2, EpochReason::Promote, 7);
    copy.begin(3, EpochReason::Cut, 1);
    log.begin(4, EpochReason::Open, 0);
    assert_eq!(log.history.superseded_after(&copy.history, Seq::new(1)), Some(Seq::new(7)));
    assert_eq!(log.history.superseded_after(&copy.history, Seq::new(2)), None);
}

#[test]
fn the_record_itself_outranks_the_histories() {
    let (log, bare) = (Model::opened(5), Model { records: vec![1; 5], ..Model::default() });
    assert_eq!(log.compare(&bare, None), Comparison::Unknown);
    assert_eq!(log.compare(&bare, Some(true)), Comparison::Prefix);
    assert_eq!(log.compare(&log, Some(false)), Comparison::Unknown);
}

#[test]
fn a_crash_loop_adds_one_epoch_and_only_the_newest_epochs_are_kept() {
    let mut log = Model::opened(1);
    (2..400).for_each(|id| log.begin(id, EpochReason::Open, 1));
    assert_eq!(log.history.links().iter().map(|it| it.id).collect::<Vec<_>>(), [1, 399]);
    for id in 400..800 {
        log.append(1);
        log.begin(id, EpochReason::Open, log.records.len());
    }
    let bytes = log.history.to_bytes();
    let bytes_max = History::BYTES_MAX - LogTime::encoded_bytes(PERIODS_MAX);
    assert_eq!((log.history.epochs()[0].id, bytes.len()), (544, bytes_max));
    assert_eq!(History::from_bytes(&bytes), Some(log.history));
}

#[test]
fn a_changed_missing_or_extra_byte_is_rejected() {
    let bytes = Model::opened(1).history.to_bytes();
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert_eq!(History::from_bytes(&changed), None, "byte {at}");
        assert!(at == 0 || History::from_bytes(&bytes[..at]).is_none(), "{at} bytes");
    }
    assert_eq!(History::from_bytes(&[&bytes[..], &[0]].concat()), None);
}

#[test]
fn only_a_promotion_that_the_log_lacks_supersedes_it() {
    let (old, five) = (Model::opened(5), Seq::new(5));
    let [mut promoted, mut backup] = [old.clone(), old.clone()];
    promoted.begin(2, EpochReason::Promote, 5);
    backup.begin(3, EpochReason::Backup, 5);
    assert_eq!(old.history.superseded_after(&promoted.history, five), Some(five));
    assert_eq!(promoted.history.superseded_after(&promoted.history, five), None);
    assert_eq!(old.history.superseded_after(&backup.history, five), None);
    let lost = History::default();
    assert_eq!(lost.superseded_after(&promoted.history, five), Some(five));
    assert_eq!(lost.superseded_after(&promoted.history, five.next()), None);
}

proptest! {
    /// Logs are cut, damaged, copied and promoted. Any two are then compared without their records.
    #[test]
    fn an_answer_is_exact_and_no_cut_covers_a_lost_record(
        steps in prop::collection::vec((0..5_u8, any::<u8>(), any::<u8>(), 0..4_usize), 1..40),
        epochs_max in prop::sample::select(vec![4, EPOCHS_MAX]),
    ) {
        let mut logs = vec![Model::opened(3)];
        for (id, (action, which, at, records)) in (2..).zip(steps) {
            let mut log = logs[usize::from(which) % logs.len()].clone();
            let (all, some) = (log.records.len(), usize::from(at) % (log.records.len() + 1));
            match action {
                0 => log.begin(id, EpochReason::Open, all),
                1 | 2 => log.begin(id, EpochReason::Cut, some),
                3 => log.begin(id, EpochReason::Damage, some),
                _ => log.begin(id, EpochReason::Promote, some),
            }
            log.append(records);
            log.history.epochs.drain(..log.history.epochs.len().saturating_sub(epochs_max));
            // A replica that lags has the whole history.
            let lagging = log.records[..some.min(log.records.len())].to_vec();
            logs.extend([Model { records: lagging, ..log.clone() }, log]);
        }
        for (log, copy) in logs.iter().flat_map(|log| logs.iter().map(move |copy| (log, copy))) {
            let common = log.records.iter().zip(&copy.records).take_while(|(a, b)| a == b).count();
            let mut rest = (common..).zip(copy.records[common..].iter().copied());
            match log.compare(copy, None) {
                Comparison::Prefix => prop_assert_eq!(common, copy.records.len()),
                Comparison::Diverged(seq) => prop_assert_eq!(seq.get(), common as u64),
                Comparison::Cut(seq) => {
                    prop_assert_eq!(seq.get(), common as u64);
                    prop_assert!(rest.all(|record| log.cut.contains(&record)));
                }
                Comparison::Unknown => prop_assert!(epochs_max < EPOCHS_MAX),
            }
        }
    }
}
