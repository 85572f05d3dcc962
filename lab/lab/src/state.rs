//! The state of a member as the page displays it, and its serialization as a series of changes.

use std::rc::Rc;

use serde::{Serialize, Serializer};
use tenure_raft::{Index, RaftLog, RoleKind};
use tenure_sim::{MemberView, machine_of};

use crate::labels;

/// The status of a member's process.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The process is not running.
    #[default]
    Down,
    /// The process is running.
    Up,
    /// The process is paused.
    Paused,
}

/// A member's Raft role. The roles of other protocols are mapped to the closest one.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The member accepts entries from a leader.
    #[default]
    Follower,
    /// The member is collecting pre-votes, to find out whether it could win an election.
    Precandidate,
    /// The member is collecting votes.
    Candidate,
    /// The member has won the election of its term.
    Leader,
}

/// A follower's machine, nextIndex and matchIndex. A tested program need not report the indexes.
type Progress = (usize, Option<u64>, Option<u64>);

/// The displayed state of a member at one moment. In numeric fields, 0 stands for none.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct State {
    /// The member's id: 4 for `n4`.
    pub id: u64,
    /// The status of the member's process.
    pub health: Health,
    /// The member's role.
    pub role: Role,
    /// The role's name in the protocol's own terms, such as `primary`. Empty for Raft.
    pub does: &'static str,
    /// The member's current term.
    pub term: u64,
    /// The id of the candidate for which the member has voted in this term.
    pub vote: u64,
    /// The id of the leader, as far as this member knows.
    pub leader: u64,
    /// The start and the deadline of the election timer, in simulated microseconds.
    pub timer: (u64, u64),
    /// The index of the last compacted entry, after which the member's log starts.
    pub start: u64,
    /// The term of the last compacted entry. A tested program need not report it.
    pub start_term: u64,
    /// The terms of the log's entries, run-length encoded: the first index and the term of each
    /// run.
    pub terms: Rc<Vec<(u64, u64)>>,
    /// The index of the last log entry.
    pub last: u64,
    /// The index of the last log entry that is on disk.
    pub durable: u64,
    /// The member's commit index.
    pub commit: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The configuration that the member uses, as text such as `n1 n2 n3`.
    pub members: Rc<str>,
    /// The labels of the member's last log entries. Empty for the server's Raft, where index and
    /// term identify an entry; elsewhere the content may differ between members.
    pub texts: Rc<Vec<String>>,
    /// A leader's view of each follower: its machine, its nextIndex and its matchIndex.
    pub progress: Vec<Progress>,
}

impl State {
    /// Captures the state of a running member. The process status, the election timer and the
    /// unchanged part of the log's terms are copied from `before`, the member's previous state.
    pub(crate) fn from_member(member: &MemberView<'_>, before: &State) -> State {
        let node = member.node();
        let status = node.status();
        let log = node.log();
        let number = |id: Option<tenure_raft::NodeId>| id.map_or(0, tenure_raft::NodeId::as_u64);
        let members = labels::members(member.in_force);
        State {
            id: status.id.as_u64(),
            health: before.health,
            role: match status.role {
                RoleKind::Follower => Role::Follower,
                RoleKind::PreCandidate => Role::Precandidate,
                RoleKind::Candidate => Role::Candidate,
                RoleKind::Leader => Role::Leader,
            },
            does: "",
            term: status.hard_state.current_term.0,
            vote: number(status.hard_state.voted_for),
            leader: number(status.leader_id),
            timer: before.timer,
            start: log.start().index.0,
            start_term: log.start().term.0,
            terms: terms_of(log, before),
            last: status.last.index.0,
            durable: status.persisted_index.0,
            commit: status.commit_index.0,
            applied: status.last_applied.0,
            members: if *before.members == *members {
                Rc::clone(&before.members)
            } else {
                members.into()
            },
            texts: Rc::default(),
            progress: (node.next_indexes().zip(node.match_indexes()))
                .map(|((id, next), (_, matched))| (machine_of(id), Some(next.0), Some(matched.0)))
                .collect(),
        }
    }

    /// Returns the term of the entry at `index`, or `None` if the log does not contain that index.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        if index <= self.start || index > self.last {
            return None;
        }
        let run = self.terms.iter().rev().find(|(first, _)| *first <= index);
        run.map(|(_, term)| *term)
    }
}

/// Returns the run-length encoded terms of the entries in `log`, reusing those of the member's
/// previous state `before`.
///
/// Two logs that agree in one entry agree in all earlier ones (the Log Matching Property), so only
/// the entries after the last agreement are examined.
fn terms_of(log: &RaftLog, before: &State) -> Rc<Vec<(u64, u64)>> {
    let start = log.start().index.0;
    let last = log.last_index().0;
    let agrees = |index: u64| before.term_at(index) == log.term_at(Index(index)).map(|term| term.0);
    if before.start == start && before.last == last && (start == last || agrees(last)) {
        return Rc::clone(&before.terms);
    }
    let mut common = last.min(before.last);
    while common > start && !agrees(common) {
        common -= 1;
    }
    let mut terms: Vec<(u64, u64)> = Vec::new();
    if common > start {
        terms = before.terms.iter().copied().filter(|&(first, _)| first <= common).collect();
    }
    for index in common.max(start) + 1..=last {
        let term = log.term_at(Index(index)).map_or(0, |term| term.0);
        if terms.last().is_none_or(|&(_, known)| known != term) {
            terms.push((index, term));
        }
    }
    // Drop the runs of entries that have been compacted.
    while terms.get(1).is_some_and(|&(first, _)| first <= start + 1) {
        terms.remove(0);
    }
    if let Some(run) = terms.first_mut() {
        run.0 = run.0.max(start + 1);
    }
    Rc::new(terms)
}

/// The state of one machine from the time `at_us` on.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) at_us: u64,
    pub(crate) machine: usize,
    pub(crate) state: State,
}

/// The serialized form of a state: the time `t`, the machine `m`, and the fields that differ from
/// that machine's previous state.
#[derive(Default, Serialize)]
struct Change<'a> {
    t: u64,
    m: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<Health>,
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<Role>,
    #[serde(skip_serializing_if = "Option::is_none")]
    does: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    vote: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timer: Option<(u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_term: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    terms: Option<&'a [(u64, u64)]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    durable: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    commit: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    applied: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    texts: Option<&'a [String]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<&'a [Progress]>,
}

/// Serializes `states` as a sequence of `Change`s, each relative to the previous state of the same
/// machine.
pub(crate) fn write_changes<S: Serializer>(
    states: &[Seen],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let nothing = State::default();
    let mut latest: Vec<&State> = Vec::new();
    serializer.collect_seq(states.iter().map(|seen| {
        if latest.len() <= seen.machine {
            latest.resize(seen.machine + 1, &nothing);
        }
        let old = std::mem::replace(&mut latest[seen.machine], &seen.state);
        change_of(seen, old)
    }))
}

fn change_of<'a>(seen: &'a Seen, old: &State) -> Change<'a> {
    fn new<T: PartialEq + Copy>(now: T, old: T) -> Option<T> {
        (now != old).then_some(now)
    }
    let now = &seen.state;
    Change {
        t: seen.at_us,
        m: seen.machine,
        id: new(now.id, old.id),
        health: new(now.health, old.health),
        role: new(now.role, old.role),
        does: new(now.does, old.does),
        term: new(now.term, old.term),
        vote: new(now.vote, old.vote),
        leader: new(now.leader, old.leader),
        timer: new(now.timer, old.timer),
        start: new(now.start, old.start),
        start_term: new(now.start_term, old.start_term),
        terms: (now.terms != old.terms).then(|| now.terms.as_slice()),
        last: new(now.last, old.last),
        durable: new(now.durable, old.durable),
        commit: new(now.commit, old.commit),
        applied: new(now.applied, old.applied),
        members: (now.members != old.members).then_some(&*now.members),
        texts: (now.texts != old.texts).then(|| now.texts.as_slice()),
        progress: (now.progress != old.progress).then_some(&now.progress),
    }
}
