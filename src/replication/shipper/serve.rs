//! Drives a [`Session`] with a transport and a clock.

use std::time::{Duration, Instant};

use crate::engine::consumer::feed::Feed;
use crate::error::Result;
use crate::replication::patience::Patience;
use crate::replication::protocol::{REQUEST_BYTES_MAX, WAIT_AFTER_BATCHES, WAIT_MAX};
use crate::replication::session::{Session, Step};
use crate::replication::transport::{Duplex, Transport, fits_buffer};

/// While batches flow, the cursor is synced at least this often.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// The other consumers' cursors are sent at most this often, unless a retention point needs them.
const CURSORS_INTERVAL: Duration = Duration::from_millis(500);
/// While a slow link takes an update, acknowledgements are read this often.
const SENDING_INTERVAL: Duration = Duration::from_millis(50);
/// A reply of this size may take a slow link seconds.
const LARGE_REPLY_BYTES: usize = 1 << 20;

struct Server<'a> {
    session: &'a mut Session,
    transport: &'a mut dyn Transport,
    timeout: Duration,
    commit_at: Instant,
    cursors_at: Instant,
}

/// Answers requests until the session ends.
pub(super) fn run(
    session: &mut Session,
    transport: &mut dyn Transport,
    timeout: Duration,
) -> Result<()> {
    session.is_duplex = transport.duplex().is_some();
    let commit_at = Instant::now();
    let cursors_at = Instant::now() + CURSORS_INTERVAL;
    let mut server = Server { session, transport, timeout, commit_at, cursors_at };
    let mut patience = Patience::new(timeout);
    loop {
        let step = if server.session.is_streaming() {
            server.stream()?
        } else {
            server.answer(&patience)?
        };
        match step {
            Step::Ignore => patience.spend()?,
            Step::Stream => {}
            Step::Reply { bytes, is_idle } => {
                // A wait in another process may see only the cursor, which must not be that late.
                if bytes.len() >= LARGE_REPLY_BYTES {
                    server.run_timers(false)?;
                }
                server.transport.send(bytes, timeout)?;
                server.run_timers(is_idle)?;
                patience = Patience::new(timeout);
            }
            Step::End(reply, result) => {
                let sent = server.transport.send(reply, timeout);
                return result.and(sent);
            }
        }
    }
}

impl Server<'_> {
    fn answer(&mut self, patience: &Patience) -> Result<Step> {
        let request = self.transport.receive(REQUEST_BYTES_MAX, patience.left);
        let request = request.map_err(|error| self.session.stage().unreadable(error))?;
        Ok(self.session.step(&request, WAIT_MAX))
    }

    /// Sends updates and takes acknowledgements. Returns the step that ends the stream.
    fn stream(&mut self) -> Result<Step> {
        let mut patience = Patience::new(self.timeout);
        let mut idle_at = Instant::now();
        loop {
            let duplex = &*self.transport.duplex().expect("only a duplex transport streams");
            // Acknowledgements go before updates, because writers are waiting for them.
            if duplex.arrived() > 0 {
                match self.answer(&patience)? {
                    Step::Ignore => patience.spend()?,
                    Step::Stream => patience = Patience::new(self.timeout),
                    step => return Ok(step),
                }
                continue;
            }
            let mut deadline = Instant::now() + patience.next_wait().min(WAIT_MAX);
            if self.session.is_uncommitted {
                deadline = deadline.min(self.commit_at);
            }
            let in_flight = self.session.bytes_in_flight();
            let is_idle = match self.session.push(idle_at, deadline, &|| duplex.arrived() > 0) {
                Some(Step::Reply { bytes, is_idle }) if self.session.is_streaming() => {
                    if fits_buffer(in_flight, &bytes) {
                        self.duplex().send_buffered(bytes)?;
                    } else if let Some(end) = self.send_and_listen(bytes, &mut patience)? {
                        return Ok(end);
                    }
                    idle_at = Instant::now() + if is_idle { WAIT_MAX } else { WAIT_AFTER_BATCHES };
                    is_idle
                }
                Some(step) => return Ok(step),
                None => false,
            };
            // The follower is late only while it owes an acknowledgement.
            match in_flight {
                0 => patience = Patience::new(self.timeout),
                _ => patience.spend()?,
            }
            self.run_timers(is_idle)?;
        }
    }

    fn duplex(&mut self) -> &mut dyn Duplex {
        self.transport.duplex().expect("only a duplex transport streams")
    }

    /// Sends an update, and takes the acknowledgements of earlier ones meanwhile. Returns the step
    /// that ends the stream, if one of those messages does.
    fn send_and_listen(
        &mut self,
        update: Vec<u8>,
        patience: &mut Patience,
    ) -> Result<Option<Step>> {
        // The link's buffers may be full, and then this takes as long as the follower waits.
        let timeout = self.timeout.saturating_add(WAIT_MAX);
        let mut sending = Patience::new(timeout);
        let mut end = None;
        self.duplex().begin_send(update, timeout)?;
        // Even the last reply must wait, because it cannot overtake a part of this update.
        while !self.duplex().wait_sent(sending.next_wait().min(SENDING_INTERVAL))? {
            sending.spend()?;
            while end.is_none() && self.duplex().arrived() > 0 {
                match self.answer(patience)? {
                    Step::Ignore => patience.spend()?,
                    Step::Stream => *patience = Patience::new(self.timeout),
                    step => end = Some(step),
                }
            }
            self.run_timers(false)?;
        }
        Ok(end)
    }

    /// Best called after an update is sent, so that the cursor's sync overlaps the follower's.
    fn run_timers(&mut self, is_idle: bool) -> Result<()> {
        let now = Instant::now();
        if now >= self.cursors_at {
            self.session.are_cursors_due = true;
            self.cursors_at = now + CURSORS_INTERVAL;
        }
        if self.session.is_uncommitted && (is_idle || now >= self.commit_at) {
            self.session.commit()?;
            if let Some(feed) = self.session.feed() {
                self.commit_at = Instant::now() + pause_after_commit(feed, now.elapsed());
            }
        }
        Ok(())
    }
}

/// How long the cursor stays as it is, after a commit that `took` this time.
fn pause_after_commit(feed: &Feed, took: Duration) -> Duration {
    if feed.confirms_by_cursor() {
        // The writer may be waiting for the cursor. But its next write takes three syncs before it
        // is acknowledged here: of the batch, of its proof, and on the follower. So this pause has
        // ended by then. Without one, a disk with slow syncs would delay all appends by a third,
        // even if none waits for the follower.
        COMMIT_INTERVAL.min(3 * took)
    } else if feed.has_small_limit() {
        // That takes at most a tenth of the disk's time.
        COMMIT_INTERVAL.min(9 * took)
    } else {
        COMMIT_INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{ConsumerOptions, Log};

    /// A feed for each reason to pause differently.
    struct Feeds {
        /// Waits for the follower learn of its progress only through this one's cursor.
        in_another_process: Feed,
        /// An old cursor would make this one look as if it were over its limit.
        with_small_limit: Feed,
        /// Nothing depends on how recent its cursor is.
        plain: Feed,
    }

    fn feeds(log: &Log, dir: &Path) -> Feeds {
        let small = ConsumerOptions::new().lag_bytes_max(Some(1 << 20));
        let large = ConsumerOptions::new().lag_bytes_max(Some(1 << 30));
        Feeds {
            in_another_process: Log::builder(dir).consumers().feed("other", large, None).unwrap(),
            with_small_limit: log.consumers().feed("small", small, None).unwrap(),
            plain: log.consumers().feed("plain", large, None).unwrap(),
        }
    }

    #[test]
    fn a_cursor_is_stored_sooner_the_more_depends_on_it_but_leaves_the_disk_mostly_free() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        let feeds = feeds(&log, dir.path());
        // The syncs of a local disk, a cloud volume and a disk with slow syncs.
        for took in [100, 1000, 4000].map(Duration::from_micros) {
            let awaited = pause_after_commit(&feeds.in_another_process, took);
            let limited = pause_after_commit(&feeds.with_small_limit, took);
            let plain = pause_after_commit(&feeds.plain, took);
            assert!(took < awaited, "{took:?}: the cursor takes half of the disk's time");
            assert!(awaited < limited && limited < plain, "{awaited:?}, {limited:?}, {plain:?}");
        }
    }

    #[test]
    fn a_commit_that_stalled_does_not_hold_back_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path()).unwrap();
        let Feeds { in_another_process, with_small_limit, plain } = feeds(&log, dir.path());
        for feed in [in_another_process, with_small_limit, plain] {
            assert!(pause_after_commit(&feed, Duration::from_secs(5)) <= COMMIT_INTERVAL);
        }
    }
}
