//! The trace of a run, from which any moment of it can be drawn.

use crate::checker::Verdict;
use crate::server::{Id, MessageLabel, Request};
use crate::view::View;

/// The status of a server's process.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Health {
    /// The process is not running.
    #[default]
    Down,
    /// The process is running.
    Up,
    /// The process is paused.
    Paused,
}

/// The recorded state of a server, which is valid from `at_us` until the server's next record.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Seen {
    /// The time at which the server entered this state, in microseconds.
    pub at_us: u64,
    /// The server's id, counted from 0.
    pub machine: usize,
    /// The status of the server's process.
    pub health: Health,
    /// The start and the deadline of the server's timer, in microseconds; `(0, 0)` if no timer is
    /// shown.
    pub timer: (u64, u64),
    /// The number of the server's log entries that are on disk.
    pub durable: usize,
    /// The protocol state that the server exposes, such as its role and its log.
    pub view: View,
}

/// A message between two servers, with its send and arrival times.
pub struct Flight {
    /// The time at which the message was sent, in microseconds.
    pub left_us: u64,
    /// The time at which the message arrived, in microseconds; 0 if it was lost.
    pub arrives_us: u64,
    /// The sender.
    pub from: Id,
    /// The receiver.
    pub to: Id,
    /// The description of the message.
    pub words: MessageLabel,
}

/// A client request and its response. Times are in microseconds, and are 0 for stages that the
/// request did not reach.
pub struct RequestRecord {
    /// The request.
    pub request: Request,
    /// The server to which the request was sent.
    pub to: Id,
    /// The time at which the client sent the request.
    pub asked_us: u64,
    /// The time at which the server received the request.
    pub received_us: u64,
    /// The time at which a server last sent a response.
    pub responded_us: u64,
    /// The time at which the client received the first response.
    pub known_us: u64,
    /// The first response as text, such as `done` or `a=1`; empty if none arrived.
    pub response: String,
}

impl RequestRecord {
    pub(crate) fn new(request: Request, to: Id, asked_us: u64) -> RequestRecord {
        let response = String::new();
        RequestRecord {
            request,
            to,
            asked_us,
            received_us: 0,
            responded_us: 0,
            known_us: 0,
            response,
        }
    }
}

/// A notable event of a run, described in words for the user.
pub struct Moment {
    /// The time of the event, in microseconds.
    pub at_us: u64,
    /// The server that the event concerns, if it concerns a single one.
    pub machine: Option<Id>,
    /// The category of the event: `leader`, `vote`, `log`, `members`, `client`, `fault` or
    /// `healed`.
    pub kind: &'static str,
    /// The description of the event.
    pub text: String,
}

/// The record of a run: the servers' states, the messages, the requests and the checker's result.
#[derive(Default)]
pub struct Trace {
    /// Whether the run ended early because it reached the limit on events.
    pub is_cut_short: bool,
    /// The states of the servers over time, with one element for each change.
    pub seen: Vec<Seen>,
    /// The messages, in the order in which they were sent.
    pub flights: Vec<Flight>,
    /// The client requests, indexed by [`Request::number`].
    pub asked: Vec<RequestRecord>,
    /// The notable events, in chronological order.
    pub moments: Vec<Moment>,
    /// The first violation of a rule, if any.
    pub verdict: Option<Verdict>,
}
