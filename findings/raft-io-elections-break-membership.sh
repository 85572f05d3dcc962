#!/usr/bin/env bash
# The Raft library raft-io 1.0.0.
#
# A new leader with uncommitted entries appends a configuration that lacks the learners. A new
# leader without any appends nothing, and accepts a membership change at once. Its change and an
# uncommitted one of its predecessor can then both commit, at the same index.
#
# Seen: "learners: [4], then []", and "committed at index 1: Some([1, 2, 3]) and Some([2, 3, 4])".
#
# Needs cargo. Everything is built in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --vcs none --name members
cargo add --quiet raft-io@=1.0.0
cat >src/main.rs <<'RUST'
use raft_io::{Action, Event, RaftConfig, RaftLog, RaftNode};

/// Gives an event to the first of `side`, and delivers the messages within `side`.
fn step(nodes: &mut [RaftNode], side: &[u64], event: Event) {
    let mut queue = std::collections::VecDeque::from([(side[0], event)]);
    while let Some((id, event)) = queue.pop_front() {
        for action in nodes[id as usize].step(event).unwrap() {
            if let Action::Send { to, message } = action && side.contains(&to) {
                queue.push_back((to, Event::Message(message)));
            }
        }
    }
}

fn tick(nodes: &mut [RaftNode], side: &[u64]) {
    (0..60).for_each(|_| step(nodes, side, Event::Tick));
}

fn elect(nodes: &mut [RaftNode], side: &[u64]) {
    side[1..].iter().for_each(|id| tick(nodes, &[*id]));
    tick(nodes, side);
    assert!(nodes[side[0] as usize].is_leader());
}

fn main() {
    let cluster = |voters| [0, 1, 2, 3, 4].map(|id| RaftNode::new(RaftConfig::new(id, 1..=voters)));
    let nodes = &mut cluster(3);
    elect(nodes, &[1, 2, 3]);
    step(nodes, &[1, 2, 3, 4], Event::AddLearner(4));
    step(nodes, &[1, 2, 3, 4], Event::Propose(vec![1]));
    let before = nodes[3].learners().to_vec();
    elect(nodes, &[2, 3]);
    println!("learners: {before:?}, then {:?}", nodes[3].learners());
    assert_ne!(before, nodes[3].learners());

    let nodes = &mut cluster(4);
    elect(nodes, &[1, 2, 3, 4]);
    step(nodes, &[1], Event::RemoveServer(4));
    elect(nodes, &[2, 3, 4]);
    step(nodes, &[2, 4], Event::RemoveServer(1));
    elect(nodes, &[1, 3]);
    assert!(nodes[1].commit_index() >= 1 && nodes[2].commit_index() >= 1);
    let [one, other] = [1, 2].map(|id| nodes[id].log().entry(1).unwrap().members());
    println!("committed at index 1: {one:?} and {other:?}");
    assert_ne!(one, other);
}
RUST
cargo run --quiet
