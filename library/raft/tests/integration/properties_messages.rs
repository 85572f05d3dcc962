//! Tests that a server never panics, violates its invariants or reverts committed entries, whatever
//! messages it receives and in whatever order. The messages come from members and non-members, are
//! valid or invalid, and have any term and any index. They are interleaved with events of the
//! server's disk, state machine and clock.

use std::collections::VecDeque;

use bytes::Bytes;
use proptest::prelude::*;
use tenure_raft::{
    Configuration, Effect, Entry, EntryId, Envelope, Index, Message, Node, Options, SnapshotChunk,
    Term, Time, invariants,
};

use crate::arbitrary::{message, term};
use crate::cluster::{Disk, Image, Write, n};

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
    disk: Disk,
    applying: Option<Index>,
    storing: VecDeque<EntryId>,
    led: bool,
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
        let durable = Image::new(Configuration::from_voters((1..=3).map(n)));
        let node = Node::new(n(1), options.clone(), 7, durable.restored(), Time(0));
        let disk = Disk { durable, ..Disk::default() };
        Rig {
            node,
            options,
            now: Time(0),
            disk,
            applying: None,
            storing: VecDeque::new(),
            led: false,
        }
    }

    fn input(&mut self, input: impl FnOnce(&mut Node, Time)) {
        let before = invariants::summary(&self.node);
        input(&mut self.node, self.now);
        invariants::check(&self.node);
        invariants::check_step(&before, &self.node);
        while let Some(effect) = self.node.poll_effect() {
            invariants::check(&self.node);
            self.carry_out(effect);
        }
        invariants::check_drained(&self.node);
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Persist(write) => self.disk.in_flight.push_back(Write::Log(write)),
            Effect::InstallSnapshot(snapshot) => {
                self.disk
                    .in_flight
                    .push_back(Write::Install { snapshot: *snapshot, data: Bytes::new() });
            }
            Effect::Apply(entries) => self.applying = entries.last().map(|entry| entry.id.index),
            Effect::LoadEntries { to, first, last, .. } => {
                let wanted =
                    (first.0..=last.0).map_while(|index| self.disk.durable.entry(Index(index)));
                let entries: Vec<Entry> = wanted.take(2).cloned().collect();
                self.node.on_entries_loaded(self.now, to, entries);
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, .. } => {
                let snapshot = self.node.log().snapshot().clone();
                if snapshot.last_included == last_included {
                    let data = Bytes::from_static(b"ab");
                    let done = offset > 4;
                    let chunk = SnapshotChunk { above, offset, data, done };
                    self.node.on_snapshot_chunk_loaded(self.now, to, snapshot, chunk);
                } else {
                    self.node.on_snapshot_unavailable(self.now, to, last_included);
                }
            }
            Effect::StoreSnapshotChunk { snapshot, .. } => {
                self.storing.push_back(snapshot.last_included);
            }
            Effect::Send(envelope) => {
                assert_eq!(envelope.from, n(1));
                assert!(self.disk.durable.hard_state.current_term >= envelope.term, "{envelope}");
            }
            Effect::Event(tenure_raft::Event::BecameLeader { .. }) => self.led = true,
            Effect::ReadReady { .. } | Effect::ReadFailed { .. } | Effect::Event(_) => {}
        }
    }

    fn disk_done(&mut self, notice: bool) {
        match self.disk.complete_one() {
            Some(Write::Log(write)) if notice => {
                self.input(|node, now| node.on_persisted(now, write.token));
            }
            Some(Write::Install { snapshot, .. }) => {
                assert_eq!(
                    self.applying, None,
                    "nothing is applied while a snapshot is put in place"
                );
                self.input(|node, now| node.on_snapshot_installed(now, snapshot.last_included));
            }
            Some(Write::Log(_)) | None => {}
        }
    }

    fn applied(&mut self) {
        if let Some(index) = self.applying.take() {
            self.input(|node, now| node.on_applied(now, index));
        }
    }

    fn compact(&mut self) {
        let applied = self.node.log().last_applied();
        if applied > self.disk.durable.snapshot.last_included.index {
            self.input(|node, now| node.on_snapshot_taken(now, node.log().applied_snapshot()));
            let snapshot = self.node.log().snapshot().clone();
            self.disk.durable.take_snapshot(snapshot, Bytes::new());
            self.input(|node, _| node.compact_log(applied));
        }
    }

    fn restart(&mut self, survivors: usize) {
        self.disk.crash(survivors);
        self.applying = None;
        self.storing.clear();
        let restored = self.disk.durable.restored();
        self.node = Node::new(n(1), self.options.clone(), self.now.0, restored, self.now);
        self.input(|_, _| {});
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
            Action::DiskDone => self.disk_done(true),
            Action::DiskDoneUnnoticed => self.disk_done(false),
            Action::Applied => self.applied(),
            Action::ChunkStored => {
                if let Some(last_included) = self.storing.pop_front() {
                    self.input(|node, now| node.on_snapshot_chunk_stored(now, last_included));
                }
            }
            Action::ChunkDamaged => {
                let is_install = |write: &mut Write| matches!(write, Write::Install { .. });
                let installing = self.disk.in_flight.pop_back_if(is_install);
                if let Some(last_included) = self.storing.pop_front() {
                    self.input(|node, now| node.on_snapshot_damaged(now, last_included));
                } else if let Some(Write::Install { snapshot, .. }) = installing {
                    self.input(|node, now| node.on_snapshot_damaged(now, snapshot.last_included));
                }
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
