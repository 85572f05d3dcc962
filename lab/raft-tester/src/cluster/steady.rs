//! A long phase without faults, in which a cluster must keep its leader and send little.

use super::Cluster;
use super::recovery::PROBE_KEY;
use crate::rule::{Rule, Violation};
use crate::script::Operation;
use crate::stage::Stage;

/// The length of the phase without requests, in election timeouts.
const IDLE_TIMEOUTS: u64 = 40;
/// The maximum number of messages for each follower in an idle election timeout. With etcd's
/// default timing, there are 40.
const MAX_IDLE_MESSAGES: usize = 100;
/// The number of writes in which the largest message is measured.
const MEASURED_WRITES: usize = 4;
/// The number of writes between the two measurements.
const GROWTH_WRITES: usize = 50;
/// The factor by which messages may grow, because their numbers get longer.
const MAX_GROWTH: usize = 3;

impl Cluster<'_> {
    pub(super) fn check_steady_state(&mut self) -> Result<(), Violation> {
        let first = self.network.messages.len();
        self.check_stability()?;
        let count = (self.network.messages.len() - first) / IDLE_TIMEOUTS as usize;
        let limit = MAX_IDLE_MESSAGES * (self.plan.nodes - 1).max(1);
        if count > limit {
            let cause = format!(
                "an idle cluster sends {count} messages in each election timeout; the limit \
                 is {limit}"
            );
            self.report(vec![(Rule::Traffic, cause)])?;
        }
        // A snapshot is large, and keeps the log short.
        if self.plan.stage < Stage::Replication || self.plan.snapshot_entries.is_some() {
            return Ok(());
        }
        let (early, _) = self.largest_message(MEASURED_WRITES)?;
        self.largest_message(GROWTH_WRITES)?;
        let (late, kind) = self.largest_message(MEASURED_WRITES)?;
        if late <= MAX_GROWTH * early {
            return Ok(());
        }
        let cause = format!(
            "messages grow with the log: a single write causes one {kind} of {late} bytes, but \
             {GROWTH_WRITES} writes earlier no message had more than {early}"
        );
        self.report(vec![(Rule::Traffic, cause)])
    }

    /// Allows one election, because a program may move its leadership to a preferred node.
    fn check_stability(&mut self) -> Result<(), Violation> {
        let began_ms = self.now_ms;
        let end_ms = began_ms + IDLE_TIMEOUTS * self.capabilities.timeout_ms();
        let mut losses = 0;
        while self.run_until(end_ms, |it| it.accepted_term().is_some())? {
            let term = self.accepted_term();
            if !self.run_until(end_ms, |it| it.accepted_term() != term)? {
                break;
            }
            losses += 1;
            if losses == 2 {
                let cause = format!(
                    "a second election begins, although there has been no fault since \
                     {began_ms} ms: {}",
                    self.roles()
                );
                self.report(vec![(Rule::Stability, cause)])?;
            }
        }
        Ok(())
    }

    /// Writes `count` times in a row, and returns the size and the type of the largest message.
    fn largest_message(&mut self, count: usize) -> Result<(usize, String), Violation> {
        let first = self.network.messages.len();
        for _ in 0..count {
            self.await_response(Operation::Write, PROBE_KEY)?;
        }
        let largest = self.network.messages[first..].iter().max_by_key(|it| it.body.len());
        Ok(largest.map(|message| (message.body.len(), message.kind())).unwrap_or_default())
    }
}
