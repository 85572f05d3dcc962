//! The FIFO queue of outgoing messages for one lane to one peer, bounded in bytes and in age.
//!
//! A limit on the number of messages would bound neither memory nor delay: four thousand appends
//! can be four gigabytes, and take minutes on a slow link. A message that does not fit is returned
//! immediately, so the caller knows that it was not sent. An append or snapshot chunk that a later
//! term has made obsolete is dropped when it reaches the front.
//!
//! The server's senders and the simulator's network both use this queue.

use std::collections::VecDeque;

use tenure_raft::{Message, Term, Time};

use crate::message::PeerMessage;

/// The limits on the size and the age of a [`LaneQueue`], a queue of outgoing messages to one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LaneBounds {
    /// The number of queued bytes at which further messages are rejected. The last accepted message
    /// may exceed the limit.
    pub max_bytes: usize,
    /// The maximum age of the oldest queued message, in microseconds. While it is exceeded, further
    /// messages are rejected.
    pub max_age_us: u64,
}

impl LaneBounds {
    /// The limits of a peer's queue for urgent messages: heartbeats, votes and replies, which are
    /// small, and useless once they are old.
    pub const URGENT: LaneBounds = LaneBounds { max_bytes: 4 << 20, max_age_us: 2_000_000 };
    /// The limits of a peer's queue for bulk messages: entries, snapshot chunks and forwarded
    /// writes, which can take half a minute on a slow link.
    pub const BULK: LaneBounds = LaneBounds { max_bytes: 64 << 20, max_age_us: 30_000_000 };
}

/// A bounded FIFO queue of outgoing messages to one peer.
#[derive(Clone, Debug)]
pub struct LaneQueue {
    bounds: LaneBounds,
    messages: VecDeque<(Time, PeerMessage)>,
    bytes: usize,
    /// The highest term of any Raft message that has been enqueued.
    term: Term,
}

impl LaneQueue {
    /// Creates an empty queue.
    pub fn new(bounds: LaneBounds) -> LaneQueue {
        LaneQueue { bounds, messages: VecDeque::new(), bytes: 0, term: Term(0) }
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// The size of the queued messages, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Enqueues a message, or returns it if the queue is full or stalled.
    #[must_use]
    pub fn push(&mut self, now: Time, message: PeerMessage) -> Option<PeerMessage> {
        let LaneBounds { max_bytes, max_age_us } = self.bounds;
        let is_old =
            self.messages.front().is_some_and(|(since, _)| now.since_us(*since) > max_age_us);
        if self.bytes >= max_bytes || is_old {
            return Some(message);
        }
        if let PeerMessage::Raft(envelope) = &message {
            self.term = self.term.max(envelope.term);
        }
        self.bytes += message.size_bytes();
        self.messages.push_back((now, message));
        None
    }

    /// Removes and returns the next message. Obsolete appends and snapshot chunks are dropped.
    pub fn pop(&mut self) -> Option<PeerMessage> {
        while let Some((_, message)) = self.messages.pop_front() {
            self.bytes -= message.size_bytes();
            if !self.is_over(&message) {
                return Some(message);
            }
        }
        None
    }

    /// Whether the message is an append or a snapshot chunk of an earlier term than another
    /// enqueued message. Its sender no longer leads that term, so it is not worth sending.
    fn is_over(&self, message: &PeerMessage) -> bool {
        let PeerMessage::Raft(envelope) = message else { return false };
        let is_large = matches!(
            envelope.message,
            Message::AppendEntries { .. } | Message::InstallSnapshot { .. }
        );
        is_large && envelope.term < self.term
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tenure_raft::{
        ClusterTime, Entry, EntryId, Envelope, Index, LogSlice, NodeId, Payload, Round,
    };

    use super::*;

    const BOUNDS: LaneBounds = LaneBounds { max_bytes: 1_000, max_age_us: 100 };

    fn raft(term: u64, message: Message) -> PeerMessage {
        let [from, to] = [1, 2].map(|number| NodeId::new(number).expect("ids count from one"));
        PeerMessage::Raft(Envelope { from, to, term: Term(term), message })
    }

    fn append(term: u64, bytes: usize) -> PeerMessage {
        let prev = EntryId { term: Term(1), index: Index(0) };
        let id = EntryId { term: Term(1), index: Index(1) };
        let entry = Entry {
            id,
            time: ClusterTime(0),
            payload: Payload::Command(Bytes::from(vec![0; bytes])),
        };
        let slice = LogSlice::parse(prev, vec![entry]).expect("the entry follows the previous one");
        raft(term, Message::AppendEntries { slice, leader_commit: Index(0) })
    }

    fn heartbeat(term: u64) -> PeerMessage {
        raft(
            term,
            Message::Heartbeat { commit_index: Index(0), round: Round(0), time: ClusterTime(0) },
        )
    }

    #[test]
    fn full_lane_returns_the_message() {
        let mut lane = LaneQueue::new(BOUNDS);
        assert_eq!(lane.push(Time(0), append(1, 900)), None);
        assert_eq!(lane.push(Time(0), append(1, 900)), None, "one more than there is space for");
        assert_eq!(lane.push(Time(0), append(1, 1)), Some(append(1, 1)));
        assert_eq!(lane.pop(), Some(append(1, 900)));
        assert_eq!(lane.push(Time(0), append(1, 1)), None);
        assert_eq!(
            [lane.pop(), lane.pop(), lane.pop()],
            [Some(append(1, 900)), Some(append(1, 1)), None]
        );
        assert_eq!(lane.bytes(), 0);
    }

    #[test]
    fn lane_rejects_messages_while_its_oldest_is_overdue() {
        let mut lane = LaneQueue::new(BOUNDS);
        assert_eq!(lane.push(Time(0), heartbeat(1)), None);
        assert_eq!(lane.push(Time(100), heartbeat(1)), None);
        assert_eq!(lane.push(Time(101), heartbeat(1)), Some(heartbeat(1)));
        lane.pop();
        assert_eq!(lane.push(Time(101), heartbeat(1)), None, "the next is younger");
    }

    #[test]
    fn queued_appends_of_an_earlier_term_are_dropped() {
        let mut lane = LaneQueue::new(BOUNDS);
        assert_eq!(lane.push(Time(0), append(1, 10)), None);
        assert_eq!(lane.push(Time(0), append(2, 10)), None);
        assert_eq!(lane.push(Time(0), heartbeat(2)), None);
        assert_eq!(
            [lane.pop(), lane.pop(), lane.pop()],
            [Some(append(2, 10)), Some(heartbeat(2)), None]
        );
    }
}
