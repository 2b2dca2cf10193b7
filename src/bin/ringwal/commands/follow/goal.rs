//! Decides when `--once` is done, and whether it has succeeded.

use ringwal::Seq;
use ringwal::replication::Progress;

use crate::output::exit::Failure;
use crate::util::signal::Stop;

/// `--once` gives up on records that are not durable after this many replies without one. An idle
/// leader replies once a second, and syncs sooner than that by default.
const IDLE_REPLIES_MAX: u32 = 4;

/// What `--once` must fetch: every record that the leader had written when it first replied.
#[derive(Default)]
pub(super) struct Goal {
    seq: Option<Seq>,
    /// The last progress, and the number of replies that have not changed it.
    last: Progress,
    idle_replies: u32,
}

impl Goal {
    fn is_reached(&self, progress: Progress) -> bool {
        // A cut lowers the goal.
        let end = self.seq.map(|seq| seq.min(progress.leader_written_seq));
        end.is_some_and(|end| progress.durable_seq >= end) && progress.is_complete
    }

    pub(super) fn is_over(&mut self, progress: Progress) -> bool {
        self.seq.get_or_insert(progress.leader_written_seq);
        let is_idle = progress.leader_seq == self.last.leader_seq
            && progress.leader_seq == progress.durable_seq;
        (self.last, self.idle_replies) =
            (progress, if is_idle { self.idle_replies + 1 } else { 0 });
        self.is_reached(progress) || self.idle_replies >= IDLE_REPLIES_MAX
    }

    pub(super) fn check(&self, progress: Progress, stop: &Stop) -> Result<(), Failure> {
        let (first, last) = (progress.durable_seq.next(), progress.leader_written_seq);
        match stop.reason() {
            _ if self.is_reached(progress) => Ok(()),
            Some(signal) => Err(Failure::Stopped(signal)),
            None if first > last => Err(Failure::Loss(
                "the replica has caught up and is still incomplete, because its leader now begins \
                 at an earlier record; replace it with --start-anew"
                    .to_owned(),
            )),
            None => Err(Failure::Loss(format!(
                "the replica lacks records {first} to {last}, which the leader has written and not \
                 shown to be durable; flush the leader's log, or run `ringwal recover` on it if \
                 its writer is gone (`ringwal follow` if it is a replica), and follow once more"
            ))),
        }
    }
}
