//! What a health check says about space: a caller's refusal, until an ordinary append fits again.
//!
//! 1. Only a refusal that a caller has got counts. A store, streams and a state machine free space
//!    when they refuse a write. If they were unhealthy before that, no write would come.
//! 2. An append is *oversize* if it is much larger than the log's average. Its refusal counts only
//!    if an average append does not fit either. Otherwise one client that keeps retrying a large
//!    record would take the service away from all others.
//! 3. A load balancer sends no append to an unhealthy service, so the log asks for a spare itself,
//!    as a blocked append would.

use crate::engine::commit::queue::WriteQueue;
use crate::engine::commit::queue::refusal::Refusal;
use crate::engine::metrics::Metrics;
use crate::error::Error;
use crate::format::HEADER_SIZE;

/// An oversize append exceeds this size, and this multiple of the average.
const OVERSIZE_BYTES: u64 = 64 << 10;
const OVERSIZE_FACTOR: u64 = 2;

impl WriteQueue {
    /// Counts the supply's `refusal` of the append that has just found no segment, and returns the
    /// error for that append.
    #[cold]
    pub(crate) fn refuse(&mut self, refusal: Error, metrics: &mut Metrics) -> Error {
        metrics.appends_refused += 1;
        let need = self.supply.last_need(self.reserved_bytes as u64);
        let error = self.supply.explain(refusal, need);
        self.forget_outdated_refusal();
        let is_shown = self.health.refusal.as_ref().is_some_and(Refusal::is_shown);
        if error.is_out_of_space() && !is_shown {
            let average = metrics.record_bytes / self.appends.max(1) + HEADER_SIZE as u64;
            let is_oversize = need > OVERSIZE_BYTES.max(OVERSIZE_FACTOR * average);
            let bytes = if is_oversize { average } else { need.max(average) };
            self.health.refusal = Some(Refusal {
                error: error.clone(),
                bytes,
                is_reported: !self.health.awaits_report,
                is_certain: !is_oversize || self.supply.has_refused_ordinary(bytes),
            });
            self.forget_outdated_refusal();
        }
        error
    }

    /// A facade has passed the last refusal on to its caller.
    pub(crate) fn report_refusal(&mut self) {
        if let Some(refusal) = &mut self.health.refusal {
            refusal.is_reported = true;
        }
    }

    /// Why ordinary appends are refused, if they are.
    pub(crate) fn lasting_refusal(&mut self) -> Option<&Error> {
        self.forget_outdated_refusal();
        self.health.refusal.as_ref().filter(|it| it.is_shown()).map(|it| &it.error)
    }

    /// Requests a spare if a caller's refusal still stands (3). Returns whether it did, and the
    /// caller must then wake the ring thread.
    pub(crate) fn look_for_space(&mut self) -> bool {
        self.forget_outdated_refusal();
        let Some(Refusal { bytes, is_reported: true, .. }) = self.health.refusal else {
            return false;
        };
        if self.ended.is_some() || self.health.has_frozen {
            return false;
        }
        if self.supply.may_disturb() {
            // A write that failed because of the attempt would poison the log, so none may run
            // meanwhile. Never looking would leave the log unhealthy for good instead.
            if !self.is_idle() || self.has_permits() {
                return false;
            }
            self.freeze();
            self.health.has_frozen = true;
        }
        self.supply.want(bytes);
        true
    }

    /// Follows each transition of the supply. Returns whether the waiters should retry.
    pub(crate) fn review_health(&mut self) -> bool {
        self.forget_outdated_refusal();
        if let Some(refusal) = &mut self.health.refusal
            && self.supply.has_refused_ordinary(refusal.bytes)
            && let Some(cause) = self.supply.refusal()
        {
            refusal.error = cause.clone();
            refusal.is_certain = true;
        }
        let thaws = self.health.has_frozen && !self.supply.is_pending();
        if thaws {
            self.health.has_frozen = false;
            self.thaw();
        }
        thaws
    }

    fn forget_outdated_refusal(&mut self) {
        if let Some(refusal) = &self.health.refusal
            && self.has_segment_for(refusal.bytes)
        {
            self.health.refusal = None;
        }
    }
}
