//! Tests that a merged write is equivalent to the writes that it replaces.

use proptest::prelude::*;

use super::*;
use crate::{AppendReply, ClusterTime, Index, Message, NodeId, Payload, Term};

/// A model of a disk: the hard state and a list of entries.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Disk {
    hard_state: HardState,
    entries: Vec<Entry>,
}

impl Disk {
    fn write(&mut self, write: &Write) {
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
        for entry in &write.entries {
            self.entries.retain(|kept| kept.id.index < entry.id.index);
            self.entries.push(entry.clone());
        }
    }

    fn holds(&self, envelope: &Envelope) -> bool {
        let Message::AppendEntriesReply(AppendReply::Accepted { match_index }) = envelope.message
        else {
            panic!("only acknowledgements are sent here")
        };
        self.entries.iter().any(|entry| entry.id == EntryId::new(match_index, envelope.term))
    }
}

/// Returns a follower's write of `count` entries of `term` from index `first` on, with the reply
/// that acknowledges them.
fn write(attempt: u64, raises_term: bool, term: u64, first: u64, count: u64) -> Write {
    let ids = (first..first + count).map(|index| EntryId::new(Index(index), Term(term)));
    let entries: Vec<Entry> =
        ids.map(|id| Entry { id, time: ClusterTime(0), payload: Payload::Empty }).collect();
    let hard_state = raises_term.then_some(HardState { current_term: Term(term), voted_for: None });
    let last = entries.last().map_or(EntryId::ZERO, |entry| entry.id);
    let message = Message::AppendEntriesReply(AppendReply::Accepted { match_index: last.index });
    let from = NodeId::new(1).unwrap();
    let to = NodeId::new(2).unwrap();
    let reply = Envelope { from, to, term: Term(term), message };
    let then_send = if count > 0 { vec![reply] } else { Vec::new() };
    Write { hard_state, entries, token: WriteToken { attempt, last }, then_send }
}

/// Generates a sequence of writes as a follower requests them: a write in a new term may replace
/// earlier entries, a write in the same term only appends.
fn writes() -> impl Strategy<Value = Vec<Write>> {
    let step = (any::<bool>(), 0..4_u64, 0..4_u64);
    prop::collection::vec(step, 1..12).prop_map(|steps| {
        let mut term = 1;
        let mut next = 1;
        let mut writes = Vec::new();
        for (position, (raises_term, back, count)) in steps.into_iter().enumerate() {
            if raises_term {
                term += 1;
                next = (next - 1_u64).saturating_sub(back) + 1;
            }
            writes.push(write(position as u64 + 1, raises_term, term, next, count));
            next += count;
        }
        writes
    })
}

proptest! {
    #[test]
    fn merged_writes_store_the_same_and_acknowledge_only_what_is_stored(writes in writes()) {
        let mut expected = Disk::default();
        for write in &writes {
            expected.write(write);
        }
        let last = writes.last().unwrap().clone();
        let merged = writes.into_iter().reduce(Write::merge).unwrap();
        let mut disk = Disk::default();
        disk.write(&merged);
        prop_assert_eq!(&disk, &expected);
        prop_assert_eq!(merged.token, last.token);
        prop_assert!(merged.then_send.iter().all(|reply| disk.holds(reply)), "{}", merged);
        prop_assert!(
            merged.then_send.ends_with(&last.then_send),
            "the last write's own messages are never lost"
        );
    }
}

#[test]
#[should_panic(expected = "in the order they were asked for")]
fn writes_are_not_merged_backwards() {
    let _ = write(2, false, 1, 2, 1).merge(write(1, false, 1, 1, 1));
}
