//! Logs Raft events, each as a short message with structured fields.

use std::time::Duration;

use tenure_net::ReasonThrottle;
use tenure_raft::{Event, NodeId, StepDownReason};
use tenure_replica::{AutomaticTransfer, Incident};
use tracing::{debug, info, trace, warn};

/// Formats a member id in hexadecimal, as `member list` does.
pub(crate) fn hex(member: NodeId) -> String {
    format!("{:x}", member.as_u64())
}

fn list(members: impl Iterator<Item = NodeId>) -> String {
    members.map(hex).collect::<Vec<_>>().join(",")
}

/// Logs the reason for a transfer that the leader `member` has started by itself.
pub(crate) fn log_transfer(member: NodeId, transfer: &AutomaticTransfer) {
    let known = |us| (us > 0).then(|| tracing::field::debug(Duration::from_micros(us)));
    info!(
        member = hex(member),
        to = hex(transfer.target),
        reason = transfer.reason.name(),
        write_latency = known(transfer.latency_us),
        expected_latency = known(transfer.target_latency_us),
        "another member is better placed to lead"
    );
}

/// Logs a Raft event. Events that matter to an operator are logged at the level `info` or `warn`,
/// and all others at `debug` or `trace`.
pub(crate) fn log(member: NodeId, event: &Event) {
    let member = format_args!("{:x}", member.as_u64());
    match event {
        Event::BecameLeader { term, last } => {
            info!(member, term = term.0, last_index = last.index.0, "became leader");
        }
        Event::BecameFollower { term, leader_id } => {
            info!(member, term = term.0, leader = leader_id.map(hex), "became follower");
        }
        Event::BecameCandidate { term } => info!(member, term = term.0, "became candidate"),
        Event::BecamePreCandidate { proposed_term } => {
            debug!(member, term = proposed_term.0, "became pre-candidate");
        }
        Event::SteppedDown { term, reason: reason @ StepDownReason::HigherTerm } => {
            info!(member, term = term.0, ?reason, "stepped down as leader");
        }
        Event::SteppedDown { term, reason } => {
            warn!(member, term = term.0, ?reason, "stepped down as leader");
        }
        Event::ConfigurationChanged { configuration } => info!(
            member,
            voters = list(configuration.members().filter(|&id| configuration.is_voter(id))),
            learners = list(configuration.learners.keys().copied()),
            joint = configuration.old_voters.is_some(),
            "membership changed"
        ),
        Event::SnapshotInstalled { last_included: last } => {
            info!(member, index = last.index.0, term = last.term.0, "installed snapshot");
        }
        Event::SnapshotDamaged { last_included: last, leader } => {
            warn!(
                member,
                index = last.index.0,
                leader = hex(*leader),
                "discarded a snapshot that was corrupt or could not be stored"
            );
        }
        Event::TransferStarted { target } => {
            info!(member, to = hex(*target), "transferring leadership");
        }
        Event::TransferAborted { target } => {
            warn!(member, to = hex(*target), "aborted leadership transfer");
        }
        Event::Truncated { first, last } => {
            warn!(
                member,
                first_index = first.0,
                last_index = last.index.0,
                "truncated conflicting entries"
            );
        }
        Event::VoteGranted { term, candidate } => {
            debug!(member, term = term.0, candidate = hex(*candidate), "granted vote");
        }
        Event::VoteRefused { candidate, why } => {
            debug!(member, candidate = hex(*candidate), reason = ?why, "rejected vote request");
        }
        Event::AppendRejected { prev } => {
            debug!(
                member,
                prev_log_index = prev.index.0,
                prev_log_term = prev.term.0,
                "rejected AppendEntries"
            );
        }
        Event::CommitAdvanced { commit } => {
            trace!(member, index = commit.index.0, "advanced commit index");
        }
    }
}

/// Logs an incident, unless the same one was logged recently.
pub(super) fn log_incident(incident: &Incident, throttle: &mut ReasonThrottle) {
    let Some(times) = throttle.record(format!("{incident:?}")) else { return };
    match incident {
        Incident::UpgradeFailed { why } => tracing::error!(
            error = why,
            times,
            "the feature level does not rise. Correct the data or the migration, or go back to the \
             previous release"
        ),
        Incident::AwaitsRefusals { index, members } => warn!(
            index = index.0,
            members = list(members.iter().copied()),
            "waiting for these members to refuse the entry too, before it is skipped"
        ),
        Incident::Skipped(index) => {
            warn!(index = index.0, "skipping an entry that all members refuse");
        }
        other => warn!(incident = ?other, "the state machine needs attention"),
    }
}
