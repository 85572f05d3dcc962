//! Linearizable reads: all that wait share one read index, and are served when it is applied
//! (thesis §6.4).

use tenure_raft::Time;

use super::Replica;
use crate::machine::StateMachine;
use crate::request::{Failure, Reply, RequestId};

impl<M: StateMachine> Replica<M> {
    /// Starts a linearizable read. Always answered by a [`Job::Reply`](crate::Job::Reply).
    pub fn read(&mut self, now: Time) -> RequestId {
        self.observe(now);
        let request = self.next_request();
        if self.reads.len() >= self.options.max_requests {
            self.reply(request, Reply::Read(Err(Failure::TooManyRequests)));
        } else {
            self.reads.insert(self.now.after(self.options.request_timeout_us), request);
        }
        request
    }

    pub(super) fn ask_for_reads(&mut self) {
        if self.reads.next_request_at(&self.options.raft) <= self.now
            && let Ok(read) = self.node.read_index(self.now)
        {
            self.reads.asked(self.now, read);
        }
    }

    /// A request that is due already was refused by the core, and is tried again after the next
    /// input.
    pub(super) fn next_read_request(&self) -> Time {
        let due = self.reads.next_request_at(&self.options.raft);
        if due > self.now { due } else { Time::NEVER }
    }

    pub(super) fn serve_reads(&mut self) {
        if self.slot.state().is_none() || self.is_settling() {
            return;
        }
        let ready = self.reads.take_ready(self.node.log().last_applied());
        if ready.is_empty() {
            return;
        }
        self.start.on_read();
        for request in ready {
            if !self.begin_change(request) {
                self.reply(request, Reply::Read(Ok(())));
            }
        }
    }
}
