//! The scenarios of the model checker: the initial state and the bounds of each search. Servers are
//! numbered from 1.

use tenure_raft::{
    ClusterTime, Configuration, Entry, EntryId, Envelope, HardState, Index, Message, NodeId,
    Payload, Restored, Term,
};

use super::server::{Input, Output, Server};

pub(super) const MAX_SERVERS: usize = 4;
const LAST_ROUND: u64 = 2;
const MAX_ARRIVALS_DURING_WRITE: u8 = 1;

/// The initial state and the bounds of an exhaustive search.
pub struct Scenario {
    /// The scenario's name. A scenario whose name ends in `-small` takes a second at most.
    pub name: &'static str,
    pub(super) disks: Vec<Restored>,
    /// The servers whose writes take time, so that they can crash or receive messages before a
    /// write is durable.
    slow_disks: &'static [usize],
    /// The server, if any, that is elected before the search begins. The search then starts with
    /// all entries committed and all messages delivered.
    pub(super) first_leader: Option<usize>,
    last_term: Term,
    /// The inputs that may happen besides message deliveries and disk syncs, each with a limit on
    /// how often. There can be at most eight.
    pub(super) allowances: Vec<Allowance>,
    /// Pairs of servers between which nothing is delivered.
    cut: &'static [(u64, u64)],
    /// Whether the network delivers the messages that only speed Raft up: refused votes and
    /// pre-votes, commit notices, and notices of a newer term.
    carries_hints: bool,
}

/// A limit on one event in the model checker's search, such as a crash: it may happen up to `times`
/// times in total, at any of `servers`.
pub(super) struct Allowance {
    pub(super) input: Input,
    pub(super) servers: &'static [usize],
    pub(super) times: u32,
}

fn allow(times: u32, input: Input, servers: &'static [usize]) -> Allowance {
    Allowance { input, servers, times }
}

fn voters(numbers: &[u64]) -> Configuration {
    Configuration::from_voters(numbers.iter().filter_map(|&number| NodeId::new(number)))
}

/// Creates the durable state of a server in a cluster of three, with the current term `term` and
/// one entry for each of `entry_terms`.
fn disk(term: u64, entry_terms: &[u64]) -> Restored {
    let entry = |(index, &term)| Entry {
        id: EntryId::new(Index(index), Term(term)),
        time: ClusterTime(0),
        payload: Payload::Empty,
    };
    Restored {
        hard_state: HardState { current_term: Term(term), voted_for: None },
        entries: (1..).zip(entry_terms).map(entry).collect(),
        ..Restored::bootstrap(voters(&[1, 2, 3]))
    }
}

impl Scenario {
    /// All scenarios, the small ones first.
    pub fn all() -> Vec<Scenario> {
        use Input::{Change, Crash, Heartbeat, LoseQuorum, Propose, Read, Timeout};
        let new = |name, last_term, allowances| Scenario {
            name,
            disks: vec![disk(0, &[]); 3],
            slow_disks: &[],
            first_leader: None,
            last_term: Term(last_term),
            allowances,
            cut: &[],
            carries_hints: false,
        };
        let led = |scenario| Scenario { first_leader: Some(1), ..scenario };
        // Figure 8 (b), with three servers: n1 has led term 1 and n3 term 2, and neither has
        // replicated its entry.
        let figure_8 = |scenario| Scenario {
            disks: vec![disk(2, &[1]), disk(2, &[]), disk(2, &[2])],
            ..scenario
        };
        // n4 replaces n2 and n3, so that the old and the new majority can be disjoint.
        let change = || allow(1, Change(voters(&[1, 4])), &[1]);
        let joint = |scenario| Scenario {
            disks: [vec![disk(0, &[]); 3], vec![Restored::default()]].concat(),
            ..led(scenario)
        };
        let rivals = || vec![allow(1, Timeout, &[1]), allow(1, Timeout, &[3])];
        let with = |mut allowances: Vec<Allowance>, more| {
            allowances.push(more);
            allowances
        };
        let apart: &[(u64, u64)] = &[(1, 3)];
        let reads = |times, servers| vec![allow(1, Timeout, &[3]), allow(times, Read, servers)];
        let crash = |servers| allow(1, Crash, servers);
        let writes = vec![
            allow(1, Propose, &[1]),
            allow(1, Heartbeat, &[1]),
            allow(1, Timeout, &[3]),
            crash(&[1, 2]),
        ];
        let replacement = |servers| vec![change(), allow(1, Timeout, servers)];
        vec![
            Scenario {
                slow_disks: &[2],
                cut: apart,
                ..new("election-small", 1, with(rivals(), crash(&[2])))
            },
            Scenario { cut: apart, ..figure_8(new("figure-8-small", 4, rivals())) },
            Scenario { cut: apart, ..led(new("read-index-small", 2, reads(2, &[1]))) },
            Scenario { cut: apart, ..joint(new("joint-change-small", 2, replacement(&[3]))) },
            Scenario { carries_hints: true, ..new("election", 1, rivals()) },
            Scenario {
                slow_disks: &[1, 2, 3],
                cut: apart,
                ..new(
                    "election-with-crashes",
                    2,
                    with(with(rivals(), crash(&[1, 2, 3])), crash(&[2])),
                )
            },
            Scenario {
                cut: apart,
                ..figure_8(new(
                    "figure-8",
                    5,
                    vec![
                        allow(2, Timeout, &[1]),
                        allow(1, Timeout, &[3]),
                        allow(1, Heartbeat, &[1, 3]),
                        allow(1, LoseQuorum, &[1]),
                        allow(1, Propose, &[1, 3]),
                    ],
                ))
            },
            Scenario {
                slow_disks: &[1, 2],
                cut: apart,
                carries_hints: true,
                ..led(new("replication-with-crash", 2, with(writes, allow(1, Propose, &[1, 3]))))
            },
            Scenario {
                cut: apart,
                ..led(new(
                    "read-index",
                    2,
                    with(
                        with(reads(2, &[1, 2, 3]), allow(1, Propose, &[1])),
                        allow(1, LoseQuorum, &[1]),
                    ),
                ))
            },
            Scenario {
                cut: &[(2, 4)],
                ..joint(new(
                    "joint-change",
                    2,
                    with(replacement(&[2, 3, 4]), allow(1, Propose, &[1])),
                ))
            },
        ]
    }

    /// Returns the scenario named `name`, if there is one.
    pub fn named(name: &str) -> Option<Scenario> {
        Scenario::all().into_iter().find(|scenario| scenario.name == name)
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = Server> {
        (1..).zip(&self.disks).map(|(number, disk)| {
            let id = NodeId::new(number as u64).expect("it is not 0");
            Server::new(id, disk.clone(), self.slow_disks.contains(&number))
        })
    }

    /// Whether the step that led to `server` and `output` is within the scenario's bounds. Without
    /// the bounds, duplicated messages could start heartbeat rounds and queue replies without end.
    pub(super) fn is_within_bounds(&self, server: &Server, output: &Output) -> bool {
        let is_late = |sent: &Envelope| match sent.message {
            Message::Heartbeat { round, .. } => round.0 > LAST_ROUND,
            _ => false,
        };
        server.node.current_term() <= self.last_term
            && server.arrivals_during_write <= MAX_ARRIVALS_DURING_WRITE
            && !output.sent.iter().any(is_late)
    }

    /// Whether the scenario's network delivers this message.
    pub(super) fn carries(&self, envelope: &Envelope) -> bool {
        let from = envelope.from.as_u64();
        let to = envelope.to.as_u64();
        let is_hint = matches!(
            envelope.message,
            Message::PreVoteReply { granted: false, .. }
                | Message::RequestVoteReply { granted: false }
                | Message::CommitNotice { .. }
                | Message::NewerTerm
        );
        !self.cut.contains(&(from.min(to), from.max(to))) && (self.carries_hints || !is_hint)
    }
}
