//! Aligns the pings of idle sessions in time, so that their entries share one disk write
//! (`docs/internals/design/zookeeper.md`).
//!
//! A client pings after a third of its session timeout, and waits another third for the response.
//! An eighth of that wait is spent here.

use tenure_raft::Time;
use tenure_store::znodes::Session;

use super::Connection;
use crate::zookeeper::request::{Read, Request};

/// The session timeout, as a multiple of the longest delay of a ping.
const TIMEOUT_PER_DELAY: u64 = 24;
/// The longest delay of a ping with any timeout, in microseconds.
const MAX_DELAY_US: u64 = 1 << 20;

impl<T> Connection<T> {
    /// Decides whether the connection's requests wait at `now`, which only a lone ping does.
    pub(super) fn defer_ping(&mut self, now: Time, session: Session) -> bool {
        let timeout_us = u64::from(session.timeout_ms) * 1000;
        let may_wait = self.in_flight.is_none()
            && self.queue.len() == 1
            && matches!(self.queue[0].request, Request::Read(Read::Ping))
            // A client that pings late has no time to spare.
            && now.since_us(self.renewed_at) < timeout_us / 2;
        // With powers of two, the times of sessions with different timeouts coincide.
        let period_us = 1 << (timeout_us / TIMEOUT_PER_DELAY).clamp(1, MAX_DELAY_US).ilog2();
        let due = self.ping_due.unwrap_or(Time(now.0.next_multiple_of(period_us)));
        self.ping_due = (may_wait && now < due).then_some(due);
        self.ping_due.is_some()
    }
}
