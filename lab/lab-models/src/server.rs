//! The interface between a protocol's model and the simulator: the state machine of a server, and
//! the I/O that is available to it.

use std::fmt;

use tenure_raft_tester::Random;

use crate::view::View;

/// The id of a server, counted from 0. It is displayed counted from 1: `Id(0)` is `n1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Id(pub usize);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

/// The state machine of one server in a protocol's model. It handles messages, its timer and client
/// requests, and acts through [`Io`].
pub trait Server: Sized {
    /// The type of the messages between servers.
    type Message: Clone;
    /// The server's persistent state, which is all that survives a crash.
    type Disk: Clone + Default;

    /// Creates the server from its persistent state, at the first start or after a crash.
    fn start(disk: Self::Disk, io: &mut Io<Self>) -> Self;

    /// Handles a message from another server.
    fn on_message(&mut self, from: Id, message: Self::Message, io: &mut Io<Self>);

    /// Handles the expiry of the server's timer.
    fn on_timer(&mut self, io: &mut Io<Self>);

    /// Handles a client request.
    fn on_request(&mut self, request: Request, io: &mut Io<Self>);

    /// Returns the server's observable state, which is displayed and checked against the safety
    /// rules.
    fn view(&self) -> View;

    /// Describes a message for display.
    fn describe(message: &Self::Message) -> MessageLabel;
}

/// The description of a message, for display.
pub struct MessageLabel {
    /// The kind of the message. A response is named after its request, as in `Prepare yes`.
    pub kind: &'static str,
    /// The term, view or leader to which the message belongs, which selects its colour; 0 for none.
    pub term: u64,
    /// A description of the message's content.
    pub text: String,
}

impl MessageLabel {
    /// Creates the description of a message.
    pub fn new(kind: &'static str, term: u64, text: impl Into<String>) -> MessageLabel {
        MessageLabel { kind, term, text: text.into() }
    }
}

/// A client's read or write of one key. Clients never retry a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Request {
    /// The sequence number of the request, counted from 0 over all clients.
    pub number: u32,
    /// The key to read or write.
    pub key: char,
    /// The value to write, or `None` for a read. Every write has a unique value.
    pub value: Option<u32>,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value {
            Some(value) => write!(f, "put {}={value}", self.key),
            None => write!(f, "get {}", self.key),
        }
    }
}

/// The response to a client request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientResponse {
    /// The write was executed.
    Done,
    /// The result of a read: the key's value, or `None` if it has none.
    Value(Option<u32>),
    /// The request was not executed, and never will be.
    Refused,
}

/// A well-known mistake in implementing a protocol, which a run can enable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mistake {
    /// The mistake's name in URLs and on the command line.
    pub name: &'static str,
    /// A short description, which labels the switch for this mistake on the lab's web page.
    pub about: &'static str,
}

/// The delays and timeouts of a run, in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Times {
    /// The minimum delay of a message. A random delay of up to a quarter of this is added.
    pub delay_us: u64,
    /// The duration of a disk write, including the sync.
    pub sync_us: u64,
    /// The time without a message after which a server is assumed to have failed. Also the duration
    /// of leases.
    pub timeout_us: u64,
    /// The maximum random addition to a timeout, which keeps servers from timing out together.
    pub spread_us: u64,
    /// The heartbeat interval.
    pub heartbeat_us: u64,
}

/// A server's access to its environment: the clock, the network, its disk and its timer.
///
/// If a handler both writes to disk and sends, the write completes first, and only then are the
/// messages and responses sent.
pub struct Io<S: Server> {
    pub(crate) me: Id,
    pub(crate) servers: usize,
    pub(crate) now_us: u64,
    pub(crate) times: Times,
    pub(crate) mistakes: Vec<Mistake>,
    pub(crate) random: Random,
    pub(crate) done: Effects<S>,
}

/// The effects of a server's handling of one event, such as a disk write and messages to send. The
/// simulator carries them out afterwards.
pub(crate) struct Effects<S: Server> {
    pub(crate) disk: Option<S::Disk>,
    pub(crate) sent: Vec<(Id, S::Message)>,
    pub(crate) responses: Vec<(Request, ClientResponse)>,
    pub(crate) timer_us: Option<u64>,
    pub(crate) told: Vec<(&'static str, String)>,
}

impl<S: Server> Default for Effects<S> {
    fn default() -> Effects<S> {
        Effects {
            disk: None,
            sent: Vec::new(),
            responses: Vec::new(),
            timer_us: None,
            told: Vec::new(),
        }
    }
}

impl<S: Server> Io<S> {
    /// Returns the id of this server.
    pub fn me(&self) -> Id {
        self.me
    }

    /// Returns the ids of all other servers.
    pub fn others(&self) -> impl Iterator<Item = Id> + use<S> {
        let me = self.me;
        (0..self.servers).map(Id).filter(move |&id| id != me)
    }

    /// Returns the number of servers.
    pub fn servers(&self) -> usize {
        self.servers
    }

    /// Returns the simulated time in microseconds, which is the same on all servers.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// Returns the delays and timeouts of the run.
    pub fn times(&self) -> Times {
        self.times
    }

    /// Whether `mistake` is enabled in this run.
    pub fn makes(&self, mistake: Mistake) -> bool {
        self.mistakes.contains(&mistake)
    }

    /// Sends a message to the server `to`.
    pub fn send(&mut self, to: Id, message: S::Message) {
        self.done.sent.push((to, message));
    }

    /// Sends a message to all other servers.
    pub fn send_all(&mut self, message: &S::Message) {
        for other in self.others() {
            self.send(other, message.clone());
        }
    }

    /// Sets the server's timer to expire in `time_us` microseconds, replacing any earlier deadline.
    pub fn wait_us(&mut self, time_us: u64) {
        self.done.timer_us = Some(time_us);
    }

    /// Sets the timer to [`Times::timeout_us`] plus a random time of up to [`Times::spread_us`].
    pub fn set_election_timer(&mut self) {
        let random_us = self.random.below(self.times.spread_us + 1);
        self.wait_us(self.times.timeout_us + random_us);
    }

    /// Sets the timer to a random time of up to [`Times::spread_us`].
    pub fn wait_randomly(&mut self) {
        let random_us = self.random.below(self.times.spread_us + 1);
        self.wait_us(random_us);
    }

    /// Replaces the server's persistent state with `disk`.
    pub fn write(&mut self, disk: S::Disk) {
        self.done.disk = Some(disk);
    }

    /// Sends `response` to the client of `request`.
    pub fn respond(&mut self, request: Request, response: ClientResponse) {
        self.done.responses.push((request, response));
    }

    /// Adds a notable event to the trace, for display to the user. `kind` is `leader`, `vote`,
    /// `log` or `members`.
    pub fn tell(&mut self, kind: &'static str, text: impl Into<String>) {
        self.done.told.push((kind, text.into()));
    }
}
