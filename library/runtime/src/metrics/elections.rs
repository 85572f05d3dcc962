//! Counts elections and leader changes, by cause.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tenure_raft::{Event, StepDownReason, Time};
use tenure_replica::TransferReason;

/// The time window, in microseconds, in which a pre-vote is attributed to a preceding sign of
/// leader failure (a broken connection, or missed heartbeats).
const HINT_WINDOW_US: u64 = 100_000;

type ByCause = Family<[(&'static str, &'static str); 1], Counter>;

/// Metrics of elections and leader changes.
#[derive(Clone, Default, Debug)]
pub struct Elections {
    /// The number of leader changes that this member has seen.
    pub leader_changes: Counter,
    /// The number of elections that this member has started, by cause.
    pub campaigns: ByCause,
    /// The number of times that this member has stepped down as leader, by cause.
    pub step_downs: ByCause,
    /// The number of leadership transfers that this member has started by itself, by cause.
    pub automatic_transfers: ByCause,
    hint: Option<(Time, &'static str)>,
    /// The cause of this member's current campaign, recorded at its pre-vote. Only a leadership
    /// transfer starts an election without a pre-vote.
    cause: Option<&'static str>,
}

impl Elections {
    pub(super) fn new() -> Elections {
        let elections = Elections::default();
        let Elections { campaigns, step_downs, .. } = &elections;
        // Create every series at zero: a rate shows the first increment only if there is an earlier
        // sample.
        for cause in ["timeout", "broken_connection", "silence", "transfer"] {
            drop(campaigns.get_or_create(&[("cause", cause)]));
        }
        for cause in
            ["higher_term", "lost_quorum", "disk_stalled", "replication_stalled", "removed"]
        {
            drop(step_downs.get_or_create(&[("cause", cause)]));
        }
        for reason in TransferReason::ALL {
            drop(elections.automatic_transfers.get_or_create(&[("cause", reason.name())]));
        }
        elections
    }

    pub(crate) fn on_automatic_transfer(&self, reason: TransferReason) {
        self.automatic_transfers.get_or_create(&[("cause", reason.name())]).inc();
    }

    pub(crate) fn on_leader_unreachable(&mut self, now: Time) {
        self.hint = Some((now, "broken_connection"));
    }

    pub(crate) fn on_leader_silent(&mut self, now: Time) {
        self.hint = Some((now, "silence"));
    }

    pub(crate) fn on_event(&mut self, event: &Event, now: impl FnOnce() -> Time) {
        match event {
            Event::BecamePreCandidate { .. } => {
                let hint = self.hint.filter(|&(at, _)| now().since_us(at) < HINT_WINDOW_US);
                self.cause.get_or_insert(hint.map_or("timeout", |(_, cause)| cause));
            }
            Event::BecameCandidate { .. } => {
                self.campaigns.get_or_create(&[("cause", self.cause.unwrap_or("transfer"))]).inc();
            }
            Event::BecameLeader { .. } | Event::BecameFollower { leader_id: Some(_), .. } => {
                self.cause = None;
                self.leader_changes.inc();
            }
            Event::SteppedDown { reason, .. } => {
                let cause = match reason {
                    StepDownReason::HigherTerm => "higher_term",
                    StepDownReason::LostQuorum => "lost_quorum",
                    StepDownReason::DiskStalled => "disk_stalled",
                    StepDownReason::ReplicationStalled => "replication_stalled",
                    StepDownReason::Removed => "removed",
                };
                self.step_downs.get_or_create(&[("cause", cause)]).inc();
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::{EntryId, Term};

    use super::*;

    #[test]
    fn campaigns_are_counted_by_cause() {
        let term = Term(1);
        let events = [
            Event::BecamePreCandidate { proposed_term: term },
            Event::BecameCandidate { term },
            Event::BecameLeader { term, last: EntryId::ZERO },
        ];
        let mut elections = Elections::default();
        elections.on_leader_unreachable(Time(0));
        for (cause, first, at_us) in
            [("broken_connection", 0, 1), ("transfer", 1, 2), ("timeout", 0, HINT_WINDOW_US)]
        {
            for event in &events[first..] {
                elections.on_event(event, || Time(at_us));
            }
            assert_eq!(elections.campaigns.get_or_create(&[("cause", cause)]).get(), 1, "{cause}");
        }
    }
}
