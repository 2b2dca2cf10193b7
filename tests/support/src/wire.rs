//! A transport that loses, repeats and delays messages, with the leader on the follower's thread.

use std::collections::VecDeque;
use std::time::Duration;

use ringwal::replication::Transport;
use ringwal::{ReplicationError, Result};

use crate::rng::Rng;

pub struct Wire<L> {
    rng: Rng,
    /// The chance of each kind of fault, in percent.
    faults: u64,
    /// The connection is cut after this many requests.
    requests_left: u64,
    leader: L,
    requests: Vec<Vec<u8>>,
    replies: Vec<Vec<u8>>,
    inbox: VecDeque<Vec<u8>>,
    /// A request that reaches the leader only when the follower waits for its reply.
    delayed: Option<Vec<u8>>,
}

impl<L: FnMut(&[u8]) -> Option<Vec<u8>>> Wire<L> {
    pub fn new(seed: u64, faults: u64, requests_left: u64, leader: L) -> Wire<L> {
        let (requests, replies, inbox) = Default::default();
        let rng = Rng::new(seed);
        Wire { rng, faults, requests_left, leader, requests, replies, inbox, delayed: None }
    }

    pub fn perfect(leader: L) -> Wire<L> {
        Wire::new(0, 0, 10_000, leader)
    }

    fn deliver(&mut self, request: Vec<u8>) {
        if !self.rng.percent(self.faults) {
            let reply = (self.leader)(&request);
            self.replies.extend(reply.clone());
            self.inbox.extend(reply.filter(|_| !self.rng.percent(self.faults)));
        }
        self.requests.push(request);
        if self.rng.percent(4 * self.faults) {
            let old = self.rng.below(self.requests.len() as u64) as usize;
            self.inbox.extend((self.leader)(&self.requests[old]));
        }
    }
}

impl<L: FnMut(&[u8]) -> Option<Vec<u8>>> Transport for Wire<L> {
    fn send(&mut self, message: Vec<u8>, _: Duration) -> Result<()> {
        if self.requests_left > 0 {
            self.requests_left -= 1;
            match self.rng.percent(50) {
                true => self.deliver(message),
                false => self.delayed = Some(message),
            }
        }
        Ok(())
    }

    fn receive(&mut self, _: usize, _: Duration) -> Result<Vec<u8>> {
        if let Some(request) = self.delayed.take() {
            self.deliver(request);
        }
        let old = self.rng.below(self.replies.len().saturating_sub(1) as u64) as usize;
        if self.replies.len() > 1 && self.rng.percent(4 * self.faults) {
            return Ok(self.replies[old].clone());
        }
        let timeout = ReplicationError::Connection { reason: "timeout".to_owned() };
        self.inbox.pop_front().ok_or(timeout.into())
    }
}
