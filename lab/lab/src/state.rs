//! What can be seen of a member at one moment.

use std::rc::Rc;

use serde::{Serialize, Serializer};
use tenure_raft::{Index, RaftLog, RoleKind};
use tenure_sim::MemberView;

use crate::labels;

/// Whether a member runs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Its process does not run.
    #[default]
    Down,
    /// It runs.
    Up,
    /// It is paused.
    Paused,
}

/// The part that it plays.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Takes entries from a leader.
    #[default]
    Follower,
    /// Asks whether an election could be won.
    Precandidate,
    /// Asks for votes.
    Candidate,
    /// Won its term.
    Leader,
}

/// A member's state. Numbers are 0 where there is none.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct State {
    /// Its number: `n4` is 4.
    pub id: u64,
    /// Whether it runs.
    pub health: Health,
    /// Its part.
    pub role: Role,
    /// Its part in the words of another protocol than Raft.
    pub does: &'static str,
    /// Its term.
    pub term: u64,
    /// The member that has its vote in this term.
    pub vote: u64,
    /// The leader that it follows.
    pub leader: u64,
    /// When its election timer was set, and when it runs out, in simulated microseconds.
    pub timer: (u64, u64),
    /// The entry before the first one in its log.
    pub start: u64,
    /// The runs of equal terms in its log: the first index of each, and the term.
    pub terms: Rc<Vec<(u64, u64)>>,
    /// Its last entry.
    pub last: u64,
    /// Up to here its log is on the disk.
    pub durable: u64,
    /// Up to here it knows that the log is committed.
    pub commit: u64,
    /// Up to here it has executed the log.
    pub applied: u64,
    /// The members that it counts.
    pub members: Rc<str>,
    /// What its entries contain, if that is not the same for all members: another protocol than
    /// Raft may let them differ.
    pub texts: Rc<Vec<String>>,
}

impl State {
    /// The state of a running member, if this was its last one.
    pub(crate) fn of(member: &MemberView<'_>, before: &State) -> State {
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
        }
    }

    /// The term of an entry of its log.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let is_there = self.start < index && index <= self.last;
        let run = self.terms.iter().rev().find(|(first, _)| *first <= index);
        run.filter(|_| is_there).map(|(_, term)| *term)
    }
}

/// The runs of equal terms. Logs with one equal entry are equal up to there (the Log Matching
/// Property), so only what is new is looked at.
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
    // What came before the log's start is gone.
    while terms.get(1).is_some_and(|&(first, _)| first <= start + 1) {
        terms.remove(0);
    }
    if let Some(run) = terms.first_mut() {
        run.0 = run.0.max(start + 1);
    }
    Rc::new(terms)
}

/// A state at some time.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) at_us: u64,
    pub(crate) machine: usize,
    pub(crate) state: State,
}

/// What has changed since the last state of the same machine.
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
}

/// Writes states as changes: each has only what differs from the one before it.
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
        terms: (now.terms != old.terms).then(|| now.terms.as_slice()),
        last: new(now.last, old.last),
        durable: new(now.durable, old.durable),
        commit: new(now.commit, old.commit),
        applied: new(now.applied, old.applied),
        members: (now.members != old.members).then_some(&*now.members),
        texts: (now.texts != old.texts).then(|| now.texts.as_slice()),
    }
}
