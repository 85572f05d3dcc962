//! What a run was like: enough to draw any moment of it.

use crate::checker::Verdict;
use crate::server::{Id, Request, Words};
use crate::view::View;

/// Whether a server runs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Health {
    /// Its process does not run.
    #[default]
    Down,
    /// It runs.
    Up,
    /// It is paused.
    Paused,
}

/// A server from some moment on.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Seen {
    /// The moment.
    pub at_us: u64,
    /// The server.
    pub machine: usize,
    /// Whether it runs.
    pub health: Health,
    /// When its timer was set, and when it runs out.
    pub timer: (u64, u64),
    /// How many entries of its log are on its disk.
    pub durable: usize,
    /// The rest.
    pub view: View,
}

/// A message.
pub struct Flight {
    /// When it left.
    pub left_us: u64,
    /// When it arrived; 0 if it was lost.
    pub arrives_us: u64,
    /// The sender.
    pub from: Id,
    /// The receiver.
    pub to: Id,
    /// What it says.
    pub words: Words,
}

/// A request of a client. Times are 0 for what did not happen.
pub struct Asked {
    /// The request.
    pub request: Request,
    /// The server that was asked.
    pub to: Id,
    /// When the client asked.
    pub asked_us: u64,
    /// When the server received it.
    pub received_us: u64,
    /// When it was answered.
    pub answered_us: u64,
    /// When the client knew.
    pub known_us: u64,
    /// What the client was told.
    pub response: String,
}

impl Asked {
    pub(crate) fn new(request: Request, to: Id, asked_us: u64) -> Asked {
        let response = String::new();
        Asked { request, to, asked_us, received_us: 0, answered_us: 0, known_us: 0, response }
    }
}

/// Something worth telling.
pub struct Moment {
    /// When.
    pub at_us: u64,
    /// The server that it is about, if it is about one.
    pub machine: Option<Id>,
    /// `leader`, `vote`, `log`, `members`, `client`, `fault` or `healed`.
    pub kind: &'static str,
    /// What happened.
    pub text: String,
}

/// A run.
#[derive(Default)]
pub struct Trace {
    /// Whether the run was ended by the bound on events.
    pub is_cut_short: bool,
    /// The servers over time: an entry for each change.
    pub seen: Vec<Seen>,
    /// The messages, in the order in which they left.
    pub flights: Vec<Flight>,
    /// What clients asked, by number.
    pub asked: Vec<Asked>,
    /// What is worth telling.
    pub moments: Vec<Moment>,
    /// The first rule that was broken, if one was.
    pub verdict: Option<Verdict>,
}
