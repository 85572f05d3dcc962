//! Primary and backup with an output rule and a shared test-and-set, as VMware FT has them (Scales,
//! Nelson and Venkitachalam, 2010).
//!
//! n2 is the primary and n3 the backup. The backup executes the same inputs in the same order, so
//! it is in the same state. It is always a little behind, hence the output rule: the primary
//! answers only when the backup has the input that led to the response. If not, a client may know
//! of something that the backup never heard of: [`NO_OUTPUT_RULE`].
//!
//! Each of the two that no longer hears the other one wants to go on alone. A flag on the shared
//! disk, here n1, decides: the first to set it goes on, and the other one halts. Without it both go
//! on: [`NO_FLAG`]. And if the disk is gone, neither may.

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::view::{Part, View};

/// The primary answers at once.
pub const NO_OUTPUT_RULE: Mistake =
    Mistake { name: "no-output-rule", about: "answer before the backup knows" };
/// Those that hear nobody go on without asking.
pub const NO_FLAG: Mistake = Mistake { name: "no-flag", about: "go on alone without asking" };

const DISK: Id = Id(0);
const PRIMARY: Id = Id(1);

/// What a server does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    /// It is the shared disk.
    Disk,
    /// It answers when the backup knows.
    Primary,
    /// It executes what the primary does, and is silent.
    Backup,
    /// It hears nobody, and wants the flag.
    Asks,
    /// It answers at once: there is no other one.
    Alone,
    /// The other one goes on.
    Halted,
}

/// What servers say to each other.
#[derive(Clone, Debug)]
pub enum Message {
    /// All inputs, in their order. Repeated as a heartbeat.
    Inputs(Vec<Logged>),
    /// “I have executed so many.”
    Executed(usize),
    /// “I hear nobody. May I go on alone?”
    TestAndSet,
    /// The flag was free, or it was not.
    Flag(bool),
}

/// A server.
pub struct Machine {
    me: Id,
    role: Role,
    inputs: Vec<Logged>,
    answered: usize,
    /// When it last heard the other one.
    heard_us: u64,
    /// On the shared disk: the server that has set the flag.
    flag: Option<Id>,
}

impl Server for Machine {
    type Message = Message;
    /// The flag. What a machine knows is in its memory; it does not come back after a crash.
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
        Machine { me: io.me(), role, inputs: Vec::new(), answered: 0, heard_us: io.now_us(), flag }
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

    /// Reads are inputs, too: their responses are outputs.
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
                io.respond(request, ClientResponse::Refused)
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
        // The one that goes on alone has the flag. The old primary may not know yet, but can no
        // longer respond.
        let epoch = u64::from(self.role == Role::Alone);
        View {
            part,
            does,
            term: epoch + 1,
            epoch,
            log: entries(&self.inputs),
            settled: self.answered,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> Words {
        match message {
            Message::Inputs(inputs) => Words::new("Inputs", 1, format!("{} inputs", inputs.len())),
            Message::Executed(count) => Words::new("Inputs yes", 1, format!("I have {count}")),
            Message::TestAndSet => Words::new("TestAndSet", 2, "may I go on alone?"),
            Message::Flag(true) => Words::new("TestAndSet yes", 2, "yes, the flag is yours"),
            Message::Flag(false) => Words::new("TestAndSet no", 2, "no, the other one has it"),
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

    /// Responds to what came in up to there. A backup that takes over cannot know which responses
    /// were given, and gives them again; clients drop what they have got already.
    fn respond(&mut self, count: usize, io: &mut Io<Machine>) {
        for at in self.answered..count {
            let request = self.inputs[at].request;
            io.respond(request, respond_after(&self.inputs[..at], request));
        }
        self.answered = self.answered.max(count);
    }
}
