//! The scenarios of the model checker: the initial state and the bounds of each search. Servers are
//! numbered from 1.

use tenure_raft::{
    AppendReply, ClusterTime, Configuration, Entry, EntryId, Envelope, HardState, Index, Learner,
    Message, NodeId, Payload, Term, Voters,
};
use tenure_raft_driver::Image;

use super::server::{Input, Output, Server};

pub(super) const MAX_SERVERS: usize = 5;
const LAST_ROUND: u64 = 2;
const MAX_ARRIVALS_DURING_WRITE: u8 = 1;

/// The initial state and the bounds of an exhaustive search.
pub struct Scenario {
    /// The scenario's name. A scenario whose name ends in `-small` takes a second at most.
    pub name: &'static str,
    pub(super) disks: Vec<Image>,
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
    /// A filter for further messages that are lost, which keeps a search over many terms small.
    loses: fn(&Envelope) -> bool,
    /// Whether the network delivers the messages that only speed Raft up: refused votes and
    /// pre-votes, commit notices, and notices of a newer term.
    carries_hints: bool,
    /// Whether the network delivers heartbeats. Without them, only a follower can confirm a read.
    carries_heartbeats: bool,
    /// Whether leaders allow early commits (docs/internals/design/consensus.md).
    pub(super) has_early_commit: bool,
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

fn weighted(weights: &[u32]) -> Configuration {
    let ids = (1..).filter_map(NodeId::new);
    let voters =
        ids.zip(weights).fold(Voters::default(), |all, (id, &votes)| all.with_voter(id, votes));
    Configuration { voters, ..Configuration::default() }
}

/// Creates the durable state of a server in a cluster of three, with the current term `term` and
/// one entry for each of `entry_terms`.
fn disk(term: u64, entry_terms: &[u64]) -> Image {
    let entry = |(index, &term)| Entry {
        id: EntryId::new(Index(index), Term(term)),
        time: ClusterTime(0),
        payload: Payload::Empty,
    };
    Image {
        hard_state: HardState { current_term: Term(term), voted_for: None },
        entries: (1..).zip(entry_terms).map(entry).collect(),
        ..Image::new(voters(&[1, 2, 3]))
    }
}

impl Scenario {
    /// Creates a scenario with three empty servers, fast disks and a fully connected network.
    fn new(name: &'static str, last_term: u64, allowances: Vec<Allowance>) -> Scenario {
        Scenario {
            name,
            disks: vec![disk(0, &[]); 3],
            slow_disks: &[],
            first_leader: None,
            last_term: Term(last_term),
            allowances,
            cut: &[],
            loses: |_| false,
            carries_hints: false,
            carries_heartbeats: true,
            has_early_commit: false,
        }
    }

    /// All scenarios, the small ones first.
    pub fn all() -> Vec<Scenario> {
        let mut all = Scenario::of_plain_raft();
        all.extend(Scenario::of_early_commit());
        all.extend(Scenario::of_extensions());
        all.push(Scenario::of_stale_notice());
        all.sort_by_key(|scenario| !scenario.name.ends_with("-small"));
        all
    }

    fn of_plain_raft() -> Vec<Scenario> {
        use Input::{Change, Crash, Heartbeat, LoseQuorum, Propose, Read, Timeout};
        let new = Scenario::new;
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
            disks: [vec![disk(0, &[]); 3], vec![Image::default()]].concat(),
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

    fn of_early_commit() -> Vec<Scenario> {
        use Input::{Change, Crash, DisableEarlyCommit, Heartbeat, Propose, Read, Timeout};
        let new = |name, last_term, allowances| Scenario {
            first_leader: Some(1),
            has_early_commit: true,
            carries_heartbeats: false,
            ..Scenario::new(name, last_term, allowances)
        };
        let write = || allow(1, Propose, &[1]);
        let read = |servers| allow(1, Read, servers);
        let timeout = |servers| allow(1, Timeout, servers);
        // n4 stands for two voters of five, which keeps the search small.
        let of_five =
            |disk| Image { snapshot: Image::new(weighted(&[1, 1, 1, 2])).snapshot, ..disk };
        let with_learner = || {
            let mut configuration = voters(&[1, 2, 3]);
            configuration.learners.extend(NodeId::new(4).map(|id| (id, Learner::Waits)));
            vec![Image::new(configuration); 4]
        };
        let crash = || vec![write(), allow(1, Crash, &[1, 2]), timeout(&[3])];
        vec![
            // An entry that n2 has committed must survive n1's crash, and its own.
            Scenario {
                slow_disks: &[1, 2],
                cut: &[(2, 3)],
                ..new("early-commit-small", 2, crash())
            },
            Scenario { slow_disks: &[1, 2], cut: &[(1, 3)], ..new("early-commit", 2, crash()) },
            // n1's reads must see what n2 has committed, even after it has disabled early commit.
            Scenario {
                carries_heartbeats: true,
                cut: &[(1, 3)],
                ..new(
                    "early-read-small",
                    1,
                    vec![write(), allow(1, DisableEarlyCommit, &[1]), read(&[1, 2])],
                )
            },
            // The deposed n1 and the learner are no quorum.
            Scenario {
                disks: with_learner(),
                cut: &[(1, 3), (3, 4)],
                ..new("early-learner", 2, vec![write(), timeout(&[3])])
            },
            // With five voters, n2 needs a third voter to tell whether n1 is deposed.
            Scenario {
                disks: vec![Image::new(voters(&[1, 2, 3, 4, 5])); 5],
                cut: &[(1, 3), (1, 4), (1, 5), (2, 4), (2, 5), (3, 4)],
                ..new("early-read-of-five", 2, vec![timeout(&[5]), allow(2, Read, &[2])])
            },
            // n2 misses a change, after which n3 is a quorum by itself.
            Scenario {
                cut: &[(2, 3)],
                ..new(
                    "early-old-configuration",
                    2,
                    vec![allow(1, Change(weighted(&[1, 1, 3])), &[1]), timeout(&[3]), read(&[2])],
                )
            },
            // Two followers are a quorum while the leader is still writing.
            Scenario {
                disks: with_learner(),
                slow_disks: &[1],
                ..new("early-slow-leader", 1, vec![write(), read(&[2])])
            },
            Scenario {
                disks: vec![disk(2, &[1]), disk(2, &[]), disk(3, &[2])],
                first_leader: None,
                cut: &[(1, 3)],
                ..new(
                    "early-figure-8",
                    4,
                    vec![timeout(&[1]), timeout(&[3]), allow(1, Propose, &[1, 3])],
                )
            },
            // n3 has a deposed leader's entries, which must count for nothing.
            Scenario {
                disks: [disk(2, &[2]), disk(2, &[2]), disk(2, &[1, 1]), disk(3, &[2])]
                    .map(of_five)
                    .to_vec(),
                first_leader: None,
                cut: &[(1, 4), (2, 4)],
                ..new(
                    "early-divergent-log",
                    4,
                    vec![timeout(&[1]), allow(1, Heartbeat, &[1]), timeout(&[4])],
                )
            },
            Scenario {
                carries_heartbeats: true,
                cut: &[(1, 3)],
                ..new("early-read", 2, vec![write(), timeout(&[3]), read(&[1, 2]), read(&[2])])
            },
        ]
    }

    /// Creates the scenarios in which the voters respond to a request to extend timers.
    fn of_extensions() -> Vec<Scenario> {
        use Input::{Change, Crash, Extend, LoseQuorum, Timeout};
        let new = |name, last_term, allowances| Scenario {
            first_leader: Some(1),
            cut: &[(1, 3)],
            carries_heartbeats: false,
            ..Scenario::new(name, last_term, allowances)
        };
        let extend = |servers| allow(2, Extend, servers);
        let timeout = |servers| allow(1, Timeout, servers);
        let faults = [allow(1, Crash, &[1, 2]), allow(1, LoseQuorum, &[1])];
        vec![
            new("extension-small", 2, vec![timeout(&[3]), extend(&[1, 2, 3])]),
            Scenario {
                slow_disks: &[2],
                ..new(
                    "extension-with-crash",
                    2,
                    [timeout(&[3]), extend(&[1, 2, 3])].into_iter().chain(faults).collect(),
                )
            },
            // n3 may commit an entry that n1 has never seen, unless n1 has committed one.
            Scenario {
                disks: vec![disk(2, &[1]), disk(2, &[]), disk(3, &[2])],
                first_leader: None,
                ..new("extension-figure-8", 4, vec![timeout(&[1]), timeout(&[3]), extend(&[1, 2])])
            },
            // n2 misses a change, after which n3 is a quorum by itself.
            Scenario {
                cut: &[(2, 3)],
                loses: |it| it.to.as_u64() == 2,
                ..new(
                    "extension-old-configuration",
                    2,
                    vec![
                        allow(1, Change(weighted(&[1, 1, 3])), &[1]),
                        timeout(&[3]),
                        extend(&[1, 2]),
                    ],
                )
            },
        ]
    }

    /// Creates the scenario in which a notice of an earlier term must not count:
    ///
    /// 1. n1 leads, brings n3 up to date, and announces its own entry 2 to the learner n4.
    /// 2. n3 leads without that entry, and does the same with n2 and another entry 2. With n1's
    ///    notice, n4 would see a quorum for it.
    /// 3. n2 elects n1 again. Neither has n3's entry.
    fn of_stale_notice() -> Scenario {
        let mut configuration = voters(&[1, 2, 3]);
        configuration.learners.extend(NodeId::new(4).map(|id| (id, Learner::Waits)));
        let snapshot = Image::new(configuration).snapshot;
        let disks = [disk(1, &[1]), disk(1, &[]), disk(1, &[]), disk(1, &[1])];
        let allowances = vec![allow(2, Input::Timeout, &[1]), allow(1, Input::Timeout, &[3])];
        Scenario {
            disks: disks.map(|disk| Image { snapshot: snapshot.clone(), ..disk }).to_vec(),
            loses: |Envelope { from, to, term, message }| {
                let route = (term.0, from.as_u64(), to.as_u64());
                match message {
                    // A pre-vote has the term before that of its election.
                    Message::PreVote { .. } => !matches!(route, (1, 1, 3) | (2, 3, 2) | (3, 1, 2)),
                    Message::RequestVote { .. } => {
                        !matches!(route, (2, 1, 3) | (3, 3, 2) | (4, 1, 2))
                    }
                    Message::AppendEntries { .. } => {
                        !matches!(route, (2, 1, 3 | 4) | (3, 3, 2 | 4))
                    }
                    // n3's notice also deposes n1.
                    Message::DurableNotice { .. } => !matches!(route, (2, 1, 4) | (3, 3, 1 | 4)),
                    // Only the learner could commit entry 2.
                    Message::AppendEntriesReply(AppendReply::Accepted { match_index, .. }) => {
                        match_index.0 > 1
                    }
                    _ => false,
                }
            },
            has_early_commit: true,
            carries_heartbeats: false,
            ..Scenario::new("early-stale-notice", 4, allowances)
        }
    }

    /// Returns the scenario named `name`, if there is one.
    pub fn named(name: &str) -> Option<Scenario> {
        Scenario::all().into_iter().find(|scenario| scenario.name == name)
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = Server> {
        (1..).zip(&self.disks).map(|(number, disk)| {
            let id = NodeId::new(number as u64).expect("it is not 0");
            let has_slow_disk = self.slow_disks.contains(&number);
            let mut server = Server::new(id, disk.clone(), has_slow_disk, self.has_early_commit);
            if self.allowances.iter().any(|it| it.input == Input::Extend) {
                server.record_votes();
            }
            server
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
        let is_heartbeat = matches!(envelope.message, Message::Heartbeat { .. });
        !self.cut.contains(&(from.min(to), from.max(to)))
            && !(self.loses)(envelope)
            && (self.carries_heartbeats || !is_heartbeat)
            && (self.carries_hints || !is_hint)
    }
}
