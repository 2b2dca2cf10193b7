//! A damaged log: what to do, in order, and what a salvage keeps.
//!
//! Opening a log says `acknowledged records are damaged`, and changes nothing. So there is time.
//!
//! ```text
//! ringwal verify DIR                     what is damaged; the same words as the error
//! ringwal inspect DIR --damage           each place, its bytes, the likely cause
//! ringwal salvage DIR --dry-run          what can be saved, and what is lost
//! ringwal salvage DIR --to NEWDIR        a new log of everything that is good
//! ```
//!
//! 1. *Keep DIR.* None of these commands changes it. If the drive cannot read a block, a salvage
//!    goes on behind it, and says so; the others stop there.
//! 2. *Look for a copy*: a [backup](super::backup) or a replica that has the lost records. The dry
//!    run names them by number and time.
//! 3. *Salvage* if there is none, and let the service open NEWDIR.
//!
//! From a program, [`Builder::salvage`](crate::Builder::salvage) does the same.
//!
//! # What is kept
//!
//! Every batch that is valid under the log's own key and whose records nobody removed, wherever it
//! lies: behind damage, in a file with a wrong name, or in a block that was written to a wrong
//! place. Nothing else: no record that was truncated comes back, and none is made up. Where nothing
//! is damaged, the new log has what opening would show.
//!
//! Records are *lost* if something proves that they had been acknowledged: a later batch, a later
//! segment or `state`, as in [recovery](super::recovery). A torn write at the end is no loss.
//!
//! | | in the new log |
//! |---|---|
//! | batches and their times | as they were |
//! | the kind, the label, the last checkpoint | as they were; unknown if `state` is lost |
//! | numbers behind the last gap | as they were |
//! | numbers before a gap | higher, by the size of the gaps behind them |
//!
//! A log has no gaps in its numbers, so one side of a gap has to move. If the later records moved
//! down, a consumer that goes on behind a number that it has noted would miss some. As it is, it
//! sees some again. A loss at the end is a gap, too: the next append gets a number that was not
//! given before, as far as anything still tells. The report names it (`goes on`).
//!
//! # When a gap is worse than an earlier end
//!
//! - *A program that replays the log into its state* may go wrong if one change in the middle is
//!   missing. `--up-to-damage` ([`Salvage::up_to_first_loss`](crate::Salvage::up_to_first_loss))
//!   keeps only what lies before the first loss: the log as it was at one moment, like an old
//!   backup. The records keep their numbers, so that they still match the program's snapshots, and
//!   the numbers behind them are given again: whoever follows this log has to begin anew. It is
//!   refused for key-value logs and streams, which copy old records to their end; but without the
//!   file `state`, nothing tells that a log is one of them.
//! - *A stream* begins with the oldest record that it still has, and ends before the next one that
//!   it lacks, so that its log opens again
//!   ([`StreamsBuilder::mend`](crate::streams::StreamsBuilder::mend)); the command does that. What
//!   a stream loses in this way is counted as lost, also for `--max-loss`. A lost truncation that
//!   skipped indexes looks like such a gap while the records before it are still in the log.
//!   Replace a Raft node with such a log by a new one: it has forgotten what it told others.
//! - *A key-value log* keeps what lies behind the gap. A key whose last change is lost has its
//!   value from before, or is back after a delete.
