//! Primary-backup replication with an output rule and a shared test-and-set flag, as in VMware FT
//! (Scales, Nelson and Venkitachalam, 2010).
//!
//! n2 is the primary and n3 the backup. The backup executes the same inputs in the same order, so
//! it reaches the same state. It always lags a little, hence the output rule: the primary responds
//! only when the backup has the input that caused the response. Otherwise a client may observe a
//! write that the backup never received: [`NO_OUTPUT_RULE`].
//!
//! A replica that loses contact with the other tries to continue alone. A flag on the shared disk,
//! here n1, decides: the first replica to set it continues, and the other halts. Without the flag
//! both continue: [`NO_FLAG`]. If the shared disk is unavailable, neither may continue.

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: the primary responds without waiting for the backup.
pub const NO_OUTPUT_RULE: Mistake =
    Mistake { name: "no-output-rule", about: "answer before the backup knows" };
/// Mistake: a replica that loses contact with its peer continues alone, without first winning the
/// test-and-set on the shared disk.
pub const NO_FLAG: Mistake = Mistake { name: "no-flag", about: "go on alone without asking" };

const DISK: Id = Id(0);
const PRIMARY: Id = Id(1);

/// The role of a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    /// The shared disk. It holds a test-and-set flag, which decides which replica may continue
    /// alone.
    Disk,
    /// The primary, which responds to a request once the backup has acknowledged it.
    Primary,
    /// The backup, which executes the primary's inputs and produces no output.
    Backup,
    /// A replica that has lost contact with its peer, and is trying to win the test-and-set on the
    /// shared disk so that it may continue alone.
    Asks,
    /// A replica that continues without a backup, and so responds immediately.
    Alone,
    /// A replica that has stopped permanently, because it has crashed or because its peer has won
    /// the right to continue alone.
    Halted,
}

/// A message between the replicas, or between a replica and the shared disk.
#[derive(Clone, Debug)]
pub enum Message {
    /// All inputs so far, in order, from the primary to the backup. Repeated as a heartbeat.
    Inputs(Vec<Logged>),
    /// The backup's response to `Inputs`: the number of inputs that it has executed.
    Executed(usize),
    /// A replica's request to set the flag on the shared disk, so that it may continue alone.
    TestAndSet,
    /// The response to `TestAndSet`: whether the requesting replica has won, and may continue
    /// alone.
    Flag(bool),
}

/// A server of this protocol: the shared disk (n1) or one of the two replicas.
pub struct Machine {
    me: Id,
    role: Role,
    inputs: Vec<Logged>,
    acknowledged: usize,
    /// The time of the last message from the other replica.
    heard_us: u64,
    /// The replica that has won the test-and-set, and may continue alone. Only used on the server
    /// that models the shared disk.
    flag: Option<Id>,
}

impl Server for Machine {
    type Message = Message;
    /// The persistent state: whether the server has run before and, on the shared disk, which
    /// replica has won the test-and-set. A replica keeps all other state only in memory, so it
    /// halts if it is restarted.
    type Disk = (bool, Option<Id>);

    fn start((has_run, flag): Self::Disk, io: &mut Io<Machine>) -> Machine {
        let role = match io.me() {
            DISK => Role::Disk,
            _ if has_run => Role::Halted,
            PRIMARY => Role::Primary,
            _ => Role::Backup,
        };
        io.write((true, flag));
        io.wait_us(io.times().heartbeat_us);
        Machine {
            me: io.me(),
            role,
            inputs: Vec::new(),
            acknowledged: 0,
            heard_us: io.now_us(),
            flag,
        }
    }

    fn on_timer(&mut self, io: &mut Io<Machine>) {
        io.wait_us(io.times().heartbeat_us);
        let is_silent = io.now_us() > self.heard_us + io.times().timeout_us;
        match self.role {
            Role::Primary | Role::Backup if is_silent => {
                io.tell("vote", format!("{} no longer hears the other one", self.me));
                self.role = Role::Asks;
                self.ask(io);
            }
            Role::Asks => self.ask(io),
            Role::Primary => io.send(self.other(), Message::Inputs(self.inputs.clone())),
            Role::Disk | Role::Backup | Role::Alone | Role::Halted => {}
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Machine>) {
        match message {
            Message::Inputs(inputs) if self.role == Role::Backup => {
                self.heard_us = io.now_us();
                if inputs.len() > self.inputs.len() {
                    self.inputs = inputs;
                }
                io.send(from, Message::Executed(self.inputs.len()));
            }
            Message::Executed(count) if self.role == Role::Primary => {
                self.heard_us = io.now_us();
                self.respond(count, io);
            }
            Message::TestAndSet if self.role == Role::Disk => {
                let holder = *self.flag.get_or_insert(from);
                io.write((true, self.flag));
                io.send(from, Message::Flag(holder == from));
            }
            Message::Flag(true) if self.role == Role::Asks => self.go_on(io),
            Message::Flag(false) if self.role == Role::Asks => {
                io.tell("leader", format!("{} halts: the other one goes on", self.me));
                self.role = Role::Halted;
            }
            _ => {}
        }
    }

    /// Appends a request to the inputs that the backup replays. Reads are appended too, because
    /// their responses must also wait until the backup has them (VMware FT's output rule).
    fn on_request(&mut self, request: Request, io: &mut Io<Machine>) {
        match self.role {
            Role::Primary | Role::Alone | Role::Asks => {
                self.inputs.push(Logged { term: 1, request });
                if self.role == Role::Alone || io.makes(NO_OUTPUT_RULE) {
                    self.respond(self.inputs.len(), io);
                }
                if self.role == Role::Primary {
                    io.send(self.other(), Message::Inputs(self.inputs.clone()));
                }
            }
            Role::Disk | Role::Backup | Role::Halted => {
                io.respond(request, ClientResponse::Refused);
            }
        }
    }

    fn view(&self) -> View {
        let (part, does) = match self.role {
            Role::Disk => (Part::Follows, "shared disk"),
            Role::Primary => (Part::Leads, "primary"),
            Role::Backup => (Part::Follows, "backup"),
            Role::Asks => (Part::Tries, "asks"),
            Role::Alone => (Part::Leads, "alone"),
            Role::Halted => (Part::Follows, "halted"),
        };
        // The replica with the flag is in a later epoch. The old primary may still consider itself
        // the leader, but can no longer respond.
        let epoch = u64::from(self.role == Role::Alone);
        View {
            part,
            does,
            term: epoch + 1,
            epoch,
            log: entries(&self.inputs),
            settled: self.acknowledged,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Inputs(inputs) => {
                MessageLabel::new("Inputs", 1, format!("{} inputs", inputs.len()))
            }
            Message::Executed(count) => {
                MessageLabel::new("Inputs yes", 1, format!("I have {count}"))
            }
            Message::TestAndSet => MessageLabel::new("TestAndSet", 2, "may I go on alone?"),
            Message::Flag(true) => MessageLabel::new("TestAndSet yes", 2, "yes, the flag is yours"),
            Message::Flag(false) => {
                MessageLabel::new("TestAndSet no", 2, "no, the other one has it")
            }
        }
    }
}

impl Machine {
    fn other(&self) -> Id {
        if self.me == PRIMARY { Id(2) } else { PRIMARY }
    }

    fn ask(&mut self, io: &mut Io<Machine>) {
        if io.makes(NO_FLAG) { self.go_on(io) } else { io.send(DISK, Message::TestAndSet) }
    }

    fn go_on(&mut self, io: &mut Io<Machine>) {
        io.tell("leader", format!("{} goes on alone", self.me));
        self.role = Role::Alone;
        self.respond(self.inputs.len(), io);
    }

    /// Sends the outstanding responses to the first `count` inputs.
    ///
    /// A backup that takes over cannot know which responses the primary has sent, so it sends all
    /// of them; clients discard duplicates.
    fn respond(&mut self, count: usize, io: &mut Io<Machine>) {
        for at in self.acknowledged..count {
            let request = self.inputs[at].request;
            io.respond(request, respond_after(&self.inputs[..at], request));
        }
        self.acknowledged = self.acknowledged.max(count);
    }
}
