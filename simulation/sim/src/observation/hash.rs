//! Hashes the distinguishing content of observations. Two runs have the same hash only if the same
//! things happened in them in the same order.

use std::hash::{Hash, Hasher};
use std::mem::discriminant;

use tenure_kv::KvReplica;
use tenure_raft::{AppendReply, Message, SnapshotReply};
use tenure_replica::{LogJob, LogMatch, PeerMessage, PlacementMessage};
use tenure_sim_cluster::observation::kind_of;

use super::{Activity, Fault, Observation};
use crate::workload::ClientResponse;

/// Adds the kind of an observation and its main facts to the hash by which runs are compared.
pub(crate) fn hash_observation<H: Hasher>(observation: &Observation<'_>, state: &mut H) {
    discriminant(observation).hash(state);
    let mut put = |facts: &[u64]| put_all(facts, state);
    match *observation {
        Observation::Sent { member, to, message, sending } => {
            put(&[member.id().as_u64(), to.as_u64(), sending as u64]);
            hash_message(message, state);
        }
        Observation::Returned { from, to, message }
        | Observation::Departed { from, to, message, .. }
        | Observation::Lost { from, to, message } => {
            put(&[from.as_u64(), to.as_u64()]);
            hash_message(message, state);
        }
        Observation::Arrived { member, from, message, is_heard }
        | Observation::UnknownPeerSpoke { member, from, message, is_heard } => {
            put(&[member.id().as_u64(), from.as_u64(), u64::from(is_heard)]);
            hash_message(message, state);
        }
        Observation::Disconnected { member, peer } => put(&[member.as_u64(), peer.as_u64()]),
        Observation::Raft { member, event } => {
            let node = member.node();
            put(&[member.id().as_u64(), node.current_term().0, node.log().commit_index().0]);
            discriminant(event).hash(state);
        }
        Observation::Workload(ref activity) => hash_activity(activity, state),
        Observation::Handled { member }
        | Observation::UnknownPeerIgnored { member }
        | Observation::Settled { member, .. } => {
            let store = member.replica.store();
            put(&[member.id().as_u64(), store.applied_index(), store.state_hash().0]);
        }
        Observation::LogJobBegun { member, job, takes_us } => {
            let entries = if let LogJob::Write { entries, .. } = job { entries.len() } else { 0 };
            put(&[member.as_u64(), takes_us, entries as u64]);
            discriminant(job).hash(state);
        }
        Observation::LogJobWaits { member }
        | Observation::LogJobDone { member }
        | Observation::Stopped { member, .. }
        | Observation::RecoveryInterrupted { member }
        | Observation::DamageFound { member, .. } => put(&[member.as_u64()]),
        Observation::ApplyBegun { member, takes_us } => put(&[member.as_u64(), takes_us]),
        Observation::CheckpointJobBegun { member, job, takes_us } => {
            put(&[member.id().as_u64(), takes_us]);
            discriminant(&job).hash(state);
        }
        Observation::CheckpointJobDone { member, done, is_misread, .. } => {
            put(&[member.as_u64(), u64::from(is_misread)]);
            discriminant(done).hash(state);
        }
        Observation::Started { member, recovered, .. } => {
            let last = recovered.last();
            let hash = member.replica.store().state_hash();
            put(&[member.id().as_u64(), last.index.0, last.term.0, hash.0]);
        }
        Observation::Crashed { member, crash, is_in_job } => {
            put(&[member.as_u64(), crash as u64, u64::from(is_in_job)]);
        }
        Observation::Cut { links, .. } | Observation::Healed { links, .. } => {
            for &(from, to) in links {
                put(&[from as u64, to as u64]);
            }
        }
        Observation::Fault { member, fault } => {
            put(&[member.as_u64(), number_in(fault)]);
            discriminant(&fault).hash(state);
        }
        Observation::ChangeAsked { member, request, change, .. }
        | Observation::ChangeCompleted { member, request, change, .. } => {
            put(&[member.id().as_u64(), request.0, change.id().as_u64()]);
        }
        Observation::MembersProposed { member, result, .. } => {
            put(&[member.as_u64(), u64::from(result.is_ok())]);
        }
        Observation::AutomaticTransfer { transfer, .. } => put(&[transfer.target.as_u64()]),
        Observation::Recycled { member, next } => put(&[member.as_u64(), next.as_u64()]),
        Observation::MachinesHealed { machines, .. } => {
            for &machine in machines {
                put(&[machine as u64]);
            }
        }
    }
}

fn hash_activity<H: Hasher>(activity: &Activity<'_>, state: &mut H) {
    discriminant(activity).hash(state);
    let mut put = |facts: &[u64]| put_all(facts, state);
    match *activity {
        Activity::Committed { entry, .. } => put(&[entry.index.0, entry.term.0]),
        Activity::Invoked { client, operation, member, .. } => {
            put(&[client as u64, u64::from(operation.0), member.as_u64()]);
        }
        Activity::Accepted { member, operation, .. }
        | Activity::Responded { member, operation, .. } => {
            put(&[member.as_u64(), u64::from(operation.0)]);
        }
        Activity::WatchBegun { watcher, member, next, .. } => {
            put(&[watcher as u64, member.as_u64(), next as u64]);
        }
        Activity::WatchTold { watcher, response } => {
            put(&[watcher as u64, response.revision.unwrap_or(0) as u64]);
            discriminant(&response.body).hash(state);
        }
        Activity::ZooKeeper { connection, member, traffic, .. } => {
            put(&[connection, member.as_u64()]);
            discriminant(&traffic).hash(state);
        }
        Activity::LeaseAsked { member, request, action } => {
            put(&[member.as_u64(), request.0, action.id() as u64]);
        }
        Activity::LeaseCompleted { member, request, .. } => {
            put(&[member.as_u64(), request.0]);
        }
        Activity::Rejected { operation } => put(&[u64::from(operation.0)]),
        Activity::Completed { client, operation, response, .. } => {
            put(&[client as u64, u64::from(operation.0), number_of(response)]);
        }
        Activity::FaultsEnded { members } | Activity::AtRest { members } => {
            put(&[members.len() as u64]);
        }
        Activity::Reached { goal } | Activity::Untested { goal, .. } => put(&[goal as u64]),
        Activity::Stuck { goal, idle_us, .. } => put(&[goal as u64, idle_us]),
    }
}

fn put_all<H: Hasher>(facts: &[u64], state: &mut H) {
    for &fact in facts {
        state.write_u64(fact);
    }
}

fn number_of(response: ClientResponse) -> u64 {
    match response {
        ClientResponse::Done { revision, .. } => revision as u64 + 2,
        ClientResponse::NotDone => 0,
        ClientResponse::Unknown => 1,
        ClientResponse::Refused => u64::MAX,
    }
}

fn number_in(fault: Fault<'_>) -> u64 {
    match fault {
        Fault::Paused { lasts_us }
        | Fault::DiskStalled { lasts_us, .. }
        | Fault::DiskFilled { lasts_us } => lasts_us,
        Fault::DiskFails { fault, .. } => fault.after,
        Fault::ClockChanged { rate_ppm, jump_us } => rate_ppm ^ jump_us,
        Fault::Link { to, how } => to.as_u64() << 3 | how.map_or(0, |how| how as u64 + 1),
        Fault::Resumed
        | Fault::Slowed(_)
        | Fault::DiskHasSpace
        | Fault::DiskRotted { .. }
        | Fault::Gone => 0,
    }
}

pub(crate) fn hash_message<H: Hasher>(message: &PeerMessage, state: &mut H) {
    kind_of(message).hash(state);
    let facts = match message {
        PeerMessage::Raft(envelope) => {
            discriminant(&envelope.message).hash(state);
            let [first, second] = facts_of(&envelope.message);
            [envelope.term.0, first, second]
        }
        PeerMessage::Forward(forward) => {
            [forward.term.0, forward.oldest_attempt, forward.commands.len() as u64]
        }
        PeerMessage::ForwardRefused(refused) => {
            [refused.term.0, refused.incarnation, refused.attempts.first().copied().unwrap_or(0)]
        }
        PeerMessage::ForwardProbe(question) => {
            [question.term.0, question.oldest_attempt, question.attempts.len() as u64]
        }
        PeerMessage::ForwardMissing(lacked) => {
            [lacked.term.0, lacked.incarnation, lacked.attempts.len() as u64]
        }
        PeerMessage::ChangeMembers(asked) => {
            [asked.incarnation, asked.number.0, asked.change.id().as_u64()]
        }
        PeerMessage::MembersChanged(changed) => [changed.incarnation, changed.number.0, 0],
        PeerMessage::Placement(
            PlacementMessage::Probe { id, .. }
            | PlacementMessage::BulkProbe { id, .. }
            | PlacementMessage::Reply { id, .. },
        ) => [id.incarnation, id.sent_at.0, 0],
        PeerMessage::DiskSpace { is_short } => [u64::from(*is_short), 0, 0],
        PeerMessage::LogMatch(LogMatch::Request { term, committed, .. }) => {
            [term.0, committed.end.id.index.0, committed.end.hash]
        }
        PeerMessage::LogMatch(LogMatch::Response { term, result }) => [term.0, 0, *result as u64],
        PeerMessage::StateHash { index, hash } => [*index, *hash, 0],
        PeerMessage::ExtendTimers(message) => {
            [message.incarnation, message.number.0, message.command.len() as u64]
        }
        PeerMessage::ExtendTimersReply(reply) => {
            [reply.number.0, reply.voted_term.0, reply.led_term.0]
        }
        PeerMessage::Takeover(_) | PeerMessage::Repair(_) => [message.size_bytes() as u64, 0, 0],
        PeerMessage::Acknowledged(said) => [
            said.term.0,
            said.members.len() as u64,
            said.members.iter().map(|(_, index)| index.0).sum(),
        ],
    };
    put_all(&facts, state);
}

fn facts_of(message: &Message) -> [u64; 2] {
    match message {
        Message::PreVote { proposed_term, last } => [proposed_term.0, last.index.0],
        Message::PreVoteReply { proposed_term, granted } => [proposed_term.0, u64::from(*granted)],
        Message::RequestVote { last, leadership_transfer } => {
            [last.index.0, u64::from(*leadership_transfer)]
        }
        Message::RequestVoteReply { granted } => [u64::from(*granted), 0],
        Message::AppendEntries { slice, leader_commit } => [slice.last().index.0, leader_commit.0],
        Message::AppendEntriesReply(AppendReply::Accepted { match_index }) => [match_index.0, 0],
        Message::AppendEntriesReply(AppendReply::Rejected { prev, hint }) => {
            [prev.index.0, 1 + hint.index.0]
        }
        Message::Heartbeat { commit_index, round, time: _ } => [commit_index.0, round.0],
        Message::HeartbeatReply { round, durable_index: _ } => [round.0, 0],
        Message::CommitNotice { commit_index } => [commit_index.0, 0],
        Message::InstallSnapshot { snapshot, chunk } => {
            [snapshot.last_included.index.0, chunk.offset]
        }
        Message::InstallSnapshotReply { reply, .. } => match reply {
            SnapshotReply::Received { next_offset, above } => [*next_offset, above.0],
            SnapshotReply::Missing { next_offset, above } => [!*next_offset, above.0],
            SnapshotReply::Installed { match_index } => [match_index.0, u64::MAX],
        },
        Message::NewerTerm | Message::TimeoutNow => [0, 0],
        Message::ReadIndex { read }
        | Message::TermCheck { read }
        | Message::TermCheckReply { read } => [read.0, 0],
        Message::DurableNotice { index } => [index.0, 0],
        Message::ProvisionalReadIndex { read, index } => [read.0, index.0],
        Message::ReadIndexReply { read, index } => [read.0, index.map_or(0, |index| index.0)],
    }
}
