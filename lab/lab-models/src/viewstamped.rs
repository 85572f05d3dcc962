//! Viewstamped Replication (Oki and Liskov, 1988; Liskov and Cowling, “Viewstamped Replication
//! Revisited”, 2012).
//!
//! It is older than Paxos, and close to Raft. The views are numbered, and each server leads every
//! n-th of them: nobody has to be elected. The primary of a view orders the requests, and what a
//! majority has is settled. When the others miss it, they change to the next view: its primary
//! waits for the logs of a majority, and takes the one of the latest view in which a server has
//! worked, or the longest of those.
//!
//! What makes it special is that requests wait for no disk. A majority's memory keeps them: a
//! server that comes back takes no part until it has recovered everything from the others. If a
//! majority loses its memory at the same time, the group stops, rather than going on without what
//! it has forgotten. (Only the view's number is on disk here, as in
//! 1988. Without it, a server can forget that it has left a view.) Messages carry the whole log,
//!       for brevity.

use std::collections::{BTreeMap, BTreeSet};

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::view::{Part, View};

/// A server that comes back goes on with an empty memory.
pub const NO_RECOVERY: Mistake =
    Mistake { name: "no-recovery", about: "come back without a memory" };
/// The new primary takes the longest log, whichever view it is from.
pub const LONGEST: Mistake =
    Mistake { name: "longest", about: "take the longest log, not the latest" };
/// The primary answers before the others know.
pub const HASTY: Mistake = Mistake { name: "hasty", about: "answer before a majority knows" };

/// A log, the latest view in which its server has worked, and how much of it is settled.
#[derive(Clone, Debug)]
pub struct State {
    latest: u64,
    log: Vec<Logged>,
    settled: usize,
}

/// What servers say to each other. The number is that of the view.
#[derive(Clone, Debug)]
pub enum Message {
    /// The primary: “this is the log”. Repeated as a heartbeat.
    Prepare(u64, State),
    /// “I have so much of it.”
    PrepareOk(u64, usize),
    /// “The primary is gone. Let us begin this view.”
    StartViewChange(u64),
    /// To the primary of the new view: “we are enough, and this is what I have”.
    DoViewChange(u64, State),
    /// “I have lost my memory”, at that time.
    Recovery(u64),
    /// “We are in this view”, and if the sender leads it, all that it has. In response to a
    /// question of that time.
    Recall(u64, u64, Option<State>),
    /// A client's request, for the primary.
    Forward(Request),
}

/// Whether a server takes part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Status {
    Works,
    ChangesView,
    /// Since that time.
    Recovers(u64),
}

/// A server.
pub struct Replica {
    me: Id,
    status: Status,
    view: u64,
    state: State,
    /// The primary: how much each other server has.
    have: BTreeMap<Id, usize>,
    /// Those that want this view.
    agree: BTreeSet<Id>,
    /// What each of them has, or what each has told a server that recovers, and in which view.
    told: BTreeMap<Id, (u64, Option<State>)>,
}

impl Server for Replica {
    type Message = Message;
    /// The latest view that it has heard of.
    type Disk = u64;

    fn start(view: u64, io: &mut Io<Replica>) -> Replica {
        let state = State { latest: 1, log: Vec::new(), settled: 0 };
        let is_first = io.now_us() == 0 || io.makes(NO_RECOVERY);
        let status = if is_first { Status::Works } else { Status::Recovers(io.now_us()) };
        let have = BTreeMap::new();
        let agree = BTreeSet::new();
        let told = BTreeMap::new();
        let mut replica =
            Replica { me: io.me(), status, view: view.max(1), state, have, agree, told };
        if is_first {
            replica.wait(io);
        } else {
            replica.on_timer(io);
        }
        replica
    }

    fn on_timer(&mut self, io: &mut Io<Replica>) {
        match self.status {
            Status::Works if self.leads(io) => self.prepare(io),
            Status::Works | Status::ChangesView => {
                io.tell(
                    "vote",
                    format!("{} misses a primary, and wants view {}", self.me, self.view + 1),
                );
                self.change_view(self.view + 1, io);
            }
            Status::Recovers(since_us) => {
                io.tell("log", format!("{} has lost its memory, and asks the others", self.me));
                io.send_all(&Message::Recovery(since_us));
                io.wait_us(io.times().heartbeat_us);
            }
        }
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Replica>) {
        match (self.status, message) {
            (Status::Recovers(since_us), Message::Recall(to_us, view, state))
                if to_us == since_us =>
            {
                self.told.insert(from, (view, state));
                self.recover(io);
            }
            // It does not know what it may say.
            (Status::Recovers(_), _) => {}
            (_, Message::Prepare(view, state)) if view >= self.view => {
                self.follow(from, view, state, io)
            }
            (Status::Works, Message::PrepareOk(view, length)) if view == self.view => {
                self.have.insert(from, length);
                self.settle(io);
            }
            (_, Message::StartViewChange(view)) if view >= self.view => {
                if view > self.view {
                    self.change_view(view, io);
                }
                self.agree.insert(from);
                self.hand_over(io);
            }
            (_, Message::DoViewChange(view, state)) if view >= self.view => {
                if view > self.view {
                    self.change_view(view, io);
                }
                self.told.insert(from, (view, Some(state)));
                self.begin(io);
            }
            (Status::Works, Message::Recovery(since_us)) => {
                let state = self.leads(io).then(|| self.state.clone());
                io.send(from, Message::Recall(since_us, self.view, state));
            }
            (_, Message::Forward(request)) if self.leads(io) => self.on_request(request, io),
            _ => {}
        }
    }

    /// Reads are put in order like writes.
    fn on_request(&mut self, request: Request, io: &mut Io<Replica>) {
        if self.status != Status::Works {
            io.respond(request, ClientResponse::Refused);
        } else if self.leads(io) {
            if io.makes(HASTY) {
                io.respond(request, respond_after(&self.state.log, request));
            }
            self.state.log.push(Logged { term: self.view, request });
            self.prepare(io);
        } else {
            io.send(primary_of(self.view, io), Message::Forward(request));
        }
    }

    fn view(&self) -> View {
        let (part, does) = match self.status {
            // It works, and was not told to follow: see `leads`.
            Status::Works if self.have.contains_key(&self.me) => (Part::Leads, "primary"),
            Status::Works => (Part::Follows, "backup"),
            Status::ChangesView => (Part::Tries, "changes"),
            Status::Recovers(_) => (Part::Follows, "recovers"),
        };
        View {
            part,
            does,
            term: self.view,
            epoch: self.view,
            log: entries(&self.state.log),
            settled: self.state.settled,
            is_agreed: true,
            ..View::default()
        }
    }

    fn describe(message: &Message) -> Words {
        match message {
            Message::Prepare(view, state) => {
                let text =
                    format!("{} requests, {} of them settled", state.log.len(), state.settled);
                Words::new("Prepare", *view, text)
            }
            Message::PrepareOk(view, length) => {
                Words::new("Prepare yes", *view, format!("I have {length}"))
            }
            Message::StartViewChange(view) => {
                Words::new("StartViewChange", *view, format!("let us begin view {view}"))
            }
            Message::DoViewChange(view, state) => {
                let text = format!(
                    "lead it; I have {} requests, from view {}",
                    state.log.len(),
                    state.latest
                );
                Words::new("DoViewChange", *view, text)
            }
            Message::Recovery(_) => {
                Words::new("Recovery", 0, "I have lost my memory: what do you know?")
            }
            Message::Recall(_, view, None) => Words::new("Recovery yes", *view, "ask the primary"),
            Message::Recall(_, view, Some(state)) => {
                Words::new("Recovery yes", *view, format!("all {} requests", state.log.len()))
            }
            Message::Forward(request) => Words::new("Forward", 0, request.to_string()),
        }
    }
}

/// Views are led in turn.
fn primary_of(view: u64, io: &Io<Replica>) -> Id {
    Id((view as usize - 1) % io.servers())
}

impl Replica {
    fn leads(&self, io: &Io<Replica>) -> bool {
        self.status == Status::Works && primary_of(self.view, io) == self.me
    }

    /// It works in its view.
    fn wait(&mut self, io: &mut Io<Replica>) {
        self.have.clear();
        if self.leads(io) {
            self.have.insert(self.me, 0);
            io.wait_us(io.times().heartbeat_us);
        } else {
            io.set_election_timer();
        }
    }

    // ---- Requests -------------------------------------------------------------------------------

    fn prepare(&mut self, io: &mut Io<Replica>) {
        self.have.insert(self.me, self.state.log.len());
        io.send_all(&Message::Prepare(self.view, self.state.clone()));
        io.wait_us(io.times().heartbeat_us);
    }

    /// What a majority has is settled, and answered.
    fn settle(&mut self, io: &mut Io<Replica>) {
        let mut have: Vec<usize> = self.have.values().copied().collect();
        have.sort_unstable_by(|one, other| other.cmp(one));
        let settled = have.get(io.servers() / 2).copied().unwrap_or(0).min(self.state.log.len());
        for at in self.state.settled..settled {
            let request = self.state.log[at].request;
            io.respond(request, respond_after(&self.state.log[..at], request));
        }
        self.state.settled = self.state.settled.max(settled);
    }

    fn follow(&mut self, from: Id, view: u64, state: State, io: &mut Io<Replica>) {
        let is_new = view > self.view || self.status != Status::Works;
        // Within a view, the log only grows. Messages may overtake each other.
        if is_new || state.log.len() >= self.state.log.len() {
            self.state = state;
        }
        if is_new {
            (self.view, self.status) = (view, Status::Works);
            io.write(view);
        }
        self.wait(io);
        io.send(from, Message::PrepareOk(view, self.state.log.len()));
    }

    // ---- Views ----------------------------------------------------------------------------------

    fn change_view(&mut self, view: u64, io: &mut Io<Replica>) {
        (self.view, self.status) = (view, Status::ChangesView);
        self.agree.clear();
        self.told.clear();
        self.have.clear();
        io.write(view);
        io.send_all(&Message::StartViewChange(view));
        io.set_election_timer();
    }

    /// If a majority wants this view, its primary gets what this server has.
    fn hand_over(&mut self, io: &mut Io<Replica>) {
        if self.status != Status::ChangesView || self.agree.len() < io.servers() / 2 {
            return;
        }
        let primary = primary_of(self.view, io);
        if primary == self.me {
            self.told.insert(self.me, (self.view, Some(self.state.clone())));
            self.begin(io);
        } else {
            io.send(primary, Message::DoViewChange(self.view, self.state.clone()));
        }
    }

    /// The primary of the new view has the logs of a majority, its own among them.
    fn begin(&mut self, io: &mut Io<Replica>) {
        let is_ready = self.told.len() > io.servers() / 2 && self.told.contains_key(&self.me);
        if self.status != Status::ChangesView || !is_ready {
            return;
        }
        let ignores_views = io.makes(LONGEST);
        let rank = |state: &State| (if ignores_views { 0 } else { state.latest }, state.log.len());
        let states = self.told.values().filter_map(|(_, state)| state.as_ref());
        let settled = states.clone().map(|state| state.settled).max().unwrap_or(0);
        if let Some(best) = states.max_by_key(|state| rank(state)) {
            let settled = settled.min(best.log.len());
            self.state = State { latest: self.view, log: best.log.clone(), settled };
        }
        self.status = Status::Works;
        io.tell(
            "leader",
            format!("{} leads view {}, with the latest log of a majority", self.me, self.view),
        );
        self.wait(io);
        self.prepare(io);
    }

    // ---- Recovery -------------------------------------------------------------------------------

    /// A majority has answered, and among them the primary of the latest view.
    fn recover(&mut self, io: &mut Io<Replica>) {
        let latest = self.told.values().map(|(view, _)| *view).max().unwrap_or(0);
        let state =
            self.told.values().find_map(|(view, state)| state.clone().filter(|_| *view == latest));
        if let Some(state) =
            state.filter(|_| self.told.len() > io.servers() / 2 && latest >= self.view)
        {
            io.tell(
                "log",
                format!("{} has recovered {} requests from the others", self.me, state.log.len()),
            );
            (self.view, self.state, self.status) = (latest, state, Status::Works);
            self.told.clear();
            io.write(latest);
            self.wait(io);
        }
    }
}
