//! How batches are committed with default options.

use ringwal::{BackendKind, Builder, Log, Metrics, Strategy};

/// Appends ten records with tickets, then fifty from a blocking thread. Returns `None` unless the
/// ring thread uses the linked pair.
fn counts(options: fn(Builder) -> Builder) -> Option<[Metrics; 2]> {
    let dir = tempfile::tempdir().unwrap();
    let log = options(Log::builder(dir.path())).open().unwrap();
    let backend = log.backend();
    if backend.strategy != Strategy::LinkedFsync {
        // Leaving the default needs evidence, or a refusal.
        let is_explained = backend.kind == BackendKind::Std
            || backend.reason.contains("faster than linked over 64 batches")
            || !backend.refused.is_empty();
        assert!(is_explained, "{backend}");
        support::skipped!("the strategy here is {}", backend.strategy);
        return None;
    }
    (0..10).for_each(|_| _ = log.submit("ticket").unwrap().wait().unwrap());
    let after_tickets = log.metrics();
    (0..50).for_each(|_| _ = log.append("blocking").unwrap());
    Some([after_tickets, log.metrics()])
}

#[test]
fn tickets_use_the_linked_pair_and_a_blocking_appender_the_shortcut() {
    let Some([tickets, all]) = counts(|builder| builder) else { return };
    assert_eq!((tickets.batches, tickets.linked_batches, tickets.inline_batches), (10, 10, 0));
    assert!(all.inline_batches > 0);
    assert_eq!(all.linked_batches + all.inline_batches, all.batches);
    assert_eq!(all.strategy, Some(Strategy::LinkedFsync));
}

#[test]
fn without_the_shortcut_every_batch_is_linked() {
    let options: [fn(Builder) -> Builder; 2] =
        [|builder| builder.inline(false), |builder| builder.strategy(Some(Strategy::LinkedFsync))];
    for [_, all] in options.into_iter().filter_map(counts) {
        assert_eq!((all.linked_batches, all.inline_batches), (all.batches, 0));
    }
}
