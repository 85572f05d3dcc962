//! Tests that a server never panics, violates its invariants or reverts committed entries, whatever
//! messages it receives and in whatever order. The messages come from members and non-members, are
//! valid or invalid, and have any term and any index. They are interleaved with events of the
//! server's disk, state machine and clock.

use bytes::Bytes;
use proptest::prelude::*;
use tenure_raft::{Configuration, Envelope, Event, Message, Node, NodeId, Options, Term, Time};
use tenure_raft_driver::{Driver, Image, Job, NodeIo, Scheduler};

use crate::arbitrary::{message, term};
use crate::cluster::n;

/// A step of a random test: a message, a client request, or an event of the disk, state machine or
/// clock.
#[derive(Clone, Debug)]
enum Action {
    Receive { from: u64, term: Term, message: Box<Message> },
    Wait { us: u64 },
    WaitToDeadline,
    DiskDone,
    DiskDoneUnnoticed,
    Applied,
    ChunkStored,
    ChunkDamaged,
    Propose { bytes: usize },
    Read,
    Unreachable { peer: u64 },
    Transfer { target: u64 },
    EarlyCommit(bool),
    Compact,
    Restart { survivors: usize },
}

fn action() -> impl Strategy<Value = Action> {
    let receive = (1_u64..7, term(), message());
    prop_oneof![
        24 => receive.prop_map(|(from, term, message)| {
            Action::Receive { from, term, message: Box::new(message) }
        }),
        2 => (0_u64..400_000).prop_map(|us| Action::Wait { us }),
        4 => Just(Action::WaitToDeadline),
        8 => Just(Action::DiskDone),
        1 => Just(Action::DiskDoneUnnoticed),
        6 => Just(Action::Applied),
        2 => Just(Action::ChunkStored),
        1 => Just(Action::ChunkDamaged),
        4 => (0_usize..60).prop_map(|bytes| Action::Propose { bytes }),
        2 => Just(Action::Read),
        1 => (1_u64..6).prop_map(|peer| Action::Unreachable { peer }),
        1 => (1_u64..6).prop_map(|target| Action::Transfer { target }),
        2 => any::<bool>().prop_map(Action::EarlyCommit),
        2 => Just(Action::Compact),
        1 => (0_usize..3).prop_map(|survivors| Action::Restart { survivors }),
    ]
}

/// Returns the actions that let the server win the election for the term after `term`, with the
/// votes of the two other members, so that leaders receive arbitrary messages too.
fn election(term: Term) -> [Action; 6] {
    let receive = |from, term, message| Action::Receive { from, term, message: Box::new(message) };
    let pre_vote = |from| {
        receive(
            from,
            term,
            Message::PreVoteReply { proposed_term: Term(term.0.saturating_add(1)), granted: true },
        )
    };
    let next = Term(term.0.saturating_add(1));
    let vote = |from| receive(from, next, Message::RequestVoteReply { granted: true });
    [Action::WaitToDeadline, pre_vote(2), pre_vote(3), Action::DiskDone, vote(2), vote(3)]
}

/// The node under test, with its simulated disk and clock.
struct Rig {
    node: Node,
    options: Options,
    now: Time,
    io: NodeIo,
    led: bool,
}

impl Scheduler for Rig {
    fn now(&self) -> Time {
        self.now
    }

    fn node_and_io(&mut self, _: NodeId) -> (&mut Node, &mut NodeIo) {
        (&mut self.node, &mut self.io)
    }

    fn send(&mut self, envelope: Envelope) {
        assert_eq!(envelope.from, n(1));
        assert!(self.io.disk.hard_state.current_term >= envelope.term, "{envelope}");
    }

    fn schedule(&mut self, id: NodeId, job: Job) {
        let waits_for_action =
            matches!(job, Job::Write | Job::Apply | Job::StoreChunk | Job::Install);
        if !waits_for_action {
            self.complete(id, job);
        }
    }

    fn on_event(&mut self, _: NodeId, event: Event) {
        self.led |= matches!(event, Event::BecameLeader { .. });
    }
}

impl Rig {
    fn new() -> Rig {
        let options = Options {
            max_append_bytes: 100,
            max_inflight_messages: 2,
            max_inflight_bytes: 200,
            max_uncommitted_bytes: 300,
            max_command_bytes: 50,
            max_apply_bytes: 80,
            max_recent_bytes: 100,
            max_out_of_order_bytes: 200,
            snapshot_chunk_bytes: 2,
            max_waiting_reads: 3,
            ..Options::default()
        };
        let disk = Image::new(Configuration::from_voters((1..=3).map(n)));
        let node = Node::new(n(1), options.clone(), 7, disk.restored(), Time(0));
        Rig { node, options, now: Time(0), io: NodeIo::new(disk), led: false }
    }

    fn input(&mut self, input: impl FnOnce(&mut Node, Time)) {
        Driver::input(self, n(1), input);
    }

    /// Completes the oldest job that is of one of the `kinds`, if there is one.
    fn finish(&mut self, kinds: &[Job]) {
        if let Some(job) = self.io.oldest(kinds) {
            self.complete(n(1), job);
            self.drain(n(1));
        }
    }

    fn compact(&mut self) {
        let applied = self.node.log().last_applied();
        if applied > self.io.disk.snapshot.last_included.index {
            self.take_snapshot(n(1), Bytes::from_static(b"4 chunks").into());
            self.drain(n(1));
            self.compact_log(n(1), applied);
            self.drain(n(1));
        }
    }

    fn restart(&mut self, survivors: usize) {
        self.io.crash(survivors);
        let restored = self.io.disk.restored();
        self.node = Node::new(n(1), self.options.clone(), self.now.0, restored, self.now);
        self.drain(n(1));
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Receive { from, term, message } => {
                let envelope = Envelope { from: n(from), to: n(1), term, message: *message };
                self.input(|node, now| node.step(now, envelope));
            }
            Action::Wait { us } => {
                self.now = self.now.after(us);
                self.input(Node::on_time);
            }
            Action::WaitToDeadline => {
                if self.node.next_deadline() != Time::NEVER {
                    self.now = self.now.max(self.node.next_deadline());
                }
                self.input(Node::on_time);
            }
            Action::DiskDoneUnnoticed if self.io.oldest(Job::DURABLE) == Some(Job::Write) => {
                self.flush_write(n(1));
            }
            Action::DiskDone | Action::DiskDoneUnnoticed => self.finish(Job::DURABLE),
            Action::Applied => self.finish(&[Job::Apply]),
            Action::ChunkStored => self.finish(&[Job::StoreChunk]),
            Action::ChunkDamaged => {
                self.damage_snapshot(n(1));
                self.drain(n(1));
            }
            Action::Propose { bytes } => {
                self.input(|node, now| {
                    let _ = node.propose(now, Bytes::from(vec![b'x'; bytes]));
                });
            }
            Action::Read => self.input(|node, now| {
                let _ = node.read_index(now);
            }),
            Action::Unreachable { peer } => {
                self.input(|node, now| node.on_unreachable(now, n(peer)));
            }
            Action::EarlyCommit(is_enabled) => {
                self.input(|node, now| node.set_early_commit(now, is_enabled));
            }
            Action::Transfer { target } => {
                self.input(|node, now| {
                    let _ = node.transfer_leadership(now, n(target));
                });
            }
            Action::Compact => self.compact(),
            Action::Restart { survivors } => self.restart(survivors),
        }
    }
}

fn run(actions: Vec<Action>, elections: &[usize]) -> bool {
    let mut rig = Rig::new();
    for (position, action) in actions.into_iter().enumerate() {
        if elections.contains(&position) && rig.node.current_term() < Term::LIMIT {
            for step in election(rig.node.current_term()) {
                rig.act(step);
            }
        }
        rig.act(action);
    }
    rig.led
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// No message makes a server panic or violate its invariants.
    #[test]
    fn no_message_in_any_order_breaks_a_server(
        actions in proptest::collection::vec(action(), 1..80),
        elections in proptest::collection::vec(0_usize..80, 0..4),
    ) {
        run(actions, &elections);
    }
}

/// The scripted election in the random-message test really makes the node the leader, so that test
/// exercises leaders too.
#[test]
fn arbitrary_messages_also_reach_leaders() {
    assert!(run(vec![Action::DiskDone; 3], &[0]));
}
