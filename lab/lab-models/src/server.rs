//! What a protocol is made of: a state machine for each server, and the few things that it can do.

use std::fmt;

use crate::random::Random;
use crate::view::View;

/// A server, counted from 0. People count from 1: this is how it is printed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Id(pub usize);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

/// A server of some protocol. It is told of messages, of its timer and of requests, and acts
/// through [`Io`].
pub trait Server: Sized {
    /// What servers say to each other.
    type Message: Clone;
    /// What a server has written to its disk. It is all that is left after a crash.
    type Disk: Clone + Default;

    /// Its process starts, for the first time or after a crash.
    fn start(disk: Self::Disk, io: &mut Io<Self>) -> Self;

    /// A message arrives.
    fn on_message(&mut self, from: Id, message: Self::Message, io: &mut Io<Self>);

    /// The time that it has set is over.
    fn on_timer(&mut self, io: &mut Io<Self>);

    /// A client asks something.
    fn on_request(&mut self, request: Request, io: &mut Io<Self>);

    /// What can be seen of it.
    fn view(&self) -> View;

    /// A message in words.
    fn describe(message: &Self::Message) -> Words;
}

/// A message in words.
pub struct Words {
    /// The name of its kind. A response is named after its question: `Prepare yes`.
    pub kind: &'static str,
    /// The term, view or leader that it belongs to: it colours the message. 0 for none.
    pub term: u64,
    /// What it says.
    pub text: String,
}

impl Words {
    /// A message of this kind.
    pub fn new(kind: &'static str, term: u64, text: impl Into<String>) -> Words {
        Words { kind, term, text: text.into() }
    }
}

/// What a client asks. Each is asked once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Request {
    /// Its number, from 0 in the order in which clients ask.
    pub number: u32,
    /// The key.
    pub key: char,
    /// The value to write; none to read. All values are different.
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

/// What a client is told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientResponse {
    /// It was written.
    Done,
    /// The key has this value, or none.
    Value(Option<u32>),
    /// It was not done, and will not be.
    Refused,
}

/// One of the mistakes that a protocol is known for. Each can be switched on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mistake {
    /// Its name in links.
    pub name: &'static str,
    /// What is wrong, in a few words.
    pub about: &'static str,
}

/// How long things take, in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Times {
    /// A message, at least. It may take a quarter more.
    pub delay_us: u64,
    /// A write to a disk.
    pub sync_us: u64,
    /// The time without a word after which a server gives another one up.
    pub timeout_us: u64,
    /// How much longer some wait than others, so that not all act at once.
    pub spread_us: u64,
    /// The time between heartbeats.
    pub heartbeat_us: u64,
}

/// What a server knows of its surroundings, and what it does to them. All that it does in one step
/// happens in this order: the disk is written first, then messages and answers leave.
pub struct Io<S: Server> {
    pub(crate) me: Id,
    pub(crate) servers: usize,
    pub(crate) now_us: u64,
    pub(crate) times: Times,
    pub(crate) mistakes: Vec<Mistake>,
    pub(crate) random: Random,
    pub(crate) done: Done<S>,
}

/// What a server did in one step.
pub(crate) struct Done<S: Server> {
    pub(crate) disk: Option<S::Disk>,
    pub(crate) sent: Vec<(Id, S::Message)>,
    pub(crate) responses: Vec<(Request, ClientResponse)>,
    pub(crate) timer_us: Option<u64>,
    pub(crate) told: Vec<(&'static str, String)>,
}

impl<S: Server> Default for Done<S> {
    fn default() -> Done<S> {
        Done {
            disk: None,
            sent: Vec::new(),
            responses: Vec::new(),
            timer_us: None,
            told: Vec::new(),
        }
    }
}

impl<S: Server> Io<S> {
    /// The server itself.
    pub fn me(&self) -> Id {
        self.me
    }

    /// All servers but this one.
    pub fn others(&self) -> impl Iterator<Item = Id> + use<S> {
        let me = self.me;
        (0..self.servers).map(Id).filter(move |&id| id != me)
    }

    /// The number of servers.
    pub fn servers(&self) -> usize {
        self.servers
    }

    /// The time. All clocks agree.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// How long things take.
    pub fn times(&self) -> Times {
        self.times
    }

    /// Whether this mistake is switched on.
    pub fn makes(&self, mistake: Mistake) -> bool {
        self.mistakes.contains(&mistake)
    }

    /// Sends a message.
    pub fn send(&mut self, to: Id, message: S::Message) {
        self.done.sent.push((to, message));
    }

    /// Sends a message to all other servers.
    pub fn send_all(&mut self, message: &S::Message) {
        for other in self.others() {
            self.send(other, message.clone());
        }
    }

    /// Sets the timer, which then no longer runs out at the time that was set before.
    pub fn wait_us(&mut self, time_us: u64) {
        self.done.timer_us = Some(time_us);
    }

    /// Sets the timer to the election timeout and some random part of the spread.
    pub fn set_election_timer(&mut self) {
        let random_us = self.random.below(self.times.spread_us + 1);
        self.wait_us(self.times.timeout_us + random_us);
    }

    /// Sets the timer to a random part of the spread.
    pub fn wait_randomly(&mut self) {
        let random_us = self.random.below(self.times.spread_us + 1);
        self.wait_us(random_us);
    }

    /// Replaces what is on the disk.
    pub fn write(&mut self, disk: S::Disk) {
        self.done.disk = Some(disk);
    }

    /// Responds to a client.
    pub fn respond(&mut self, request: Request, response: ClientResponse) {
        self.done.responses.push((request, response));
    }

    /// Tells the reader what happens. The kind is `leader`, `vote`, `log` or `members`.
    pub fn tell(&mut self, kind: &'static str, text: impl Into<String>) {
        self.done.told.push((kind, text.into()));
    }
}
