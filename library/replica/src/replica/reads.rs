//! Linearizable reads: all waiting reads share one read index, and are served once that index is
//! applied (thesis §6.4).

use tenure_raft::Time;

use super::Replica;
use crate::machine::StateMachine;
use crate::request::{Failure, Reply, RequestId};

impl<M: StateMachine> Replica<M> {
    /// Starts a linearizable read. The result always arrives as a [`Job::Reply`](crate::Job::Reply)
    /// with the returned id.
    pub fn read(&mut self, now: Time) -> RequestId {
        self.shared.observe(now);
        let request = self.next_request();
        if self.reads.len() >= self.shared.options.max_requests {
            self.shared.reply(request, Reply::Read(Err(Failure::TooManyRequests)));
        } else {
            self.reads
                .insert(self.shared.now.after(self.shared.options.request_timeout_us), request);
        }
        request
    }

    pub(super) fn ask_for_reads(&mut self) {
        if self.reads.next_request_at(&self.shared.options.raft) <= self.shared.now
            && let Ok(read) = self.shared.node.read_index(self.shared.now)
        {
            self.reads.asked(self.shared.now, read);
        }
    }

    /// The time at which the next read index request is due. A request that is already due was
    /// rejected by Raft, and is retried after the next input, so it sets no deadline.
    pub(super) fn next_read_request(&self) -> Time {
        let due = self.reads.next_request_at(&self.shared.options.raft);
        if due > self.shared.now { due } else { Time::NEVER }
    }

    pub(super) fn serve_reads(&mut self) {
        if self.slot.state().is_none() || self.is_settling() {
            return;
        }
        let ready = self.reads.take_ready(self.shared.node.log().last_applied());
        if ready.is_empty() {
            return;
        }
        self.applier.on_read();
        for request in ready {
            if !self.membership.begin_change(&mut self.shared, self.slot.cluster(), request) {
                self.shared.reply(request, Reply::Read(Ok(())));
            }
        }
    }
}
