//! Viewstamped Replication (Oki and Liskov, 1988; Liskov and Cowling, “Viewstamped Replication
//! Revisited”, 2012).
//!
//! The protocol predates Paxos, and resembles Raft. Views are numbered, and the servers take turns
//! as their primary, so there is no election. The primary orders the requests, and a request is
//! committed when a majority has it. When the backups time out, they change to the next view. Its
//! primary collects the logs of a majority, and adopts the log from the latest view in which a
//! server operated normally, or the longest such log.
//!
//! Unlike in Raft, requests do not wait for a disk: they are kept in the memory of a majority. A
//! restarted server does not take part until it has recovered the state from the others. If a
//! majority loses its memory at the same time, the group stops rather than continue without the
//! lost requests. (As in the paper of 1988, this model persists only the view number. Without it, a
//! server could forget that it has left a view.) For brevity, messages carry the whole log.

use std::collections::{BTreeMap, BTreeSet};

use crate::log::{Logged, entries, respond_after};
use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Part, View};

/// Mistake: a restarted server takes part with an empty log, without recovering first.
pub const NO_RECOVERY: Mistake =
    Mistake { name: "no-recovery", about: "come back without a memory" };
/// Mistake: the new primary adopts the longest log, regardless of the view that it is from.
pub const LONGEST: Mistake =
    Mistake { name: "longest", about: "take the longest log, not the latest" };
/// Mistake: the primary responds before a majority has the request.
pub const HASTY: Mistake = Mistake { name: "hasty", about: "answer before a majority knows" };

/// A server's log, with the latest view in which the server operated normally and the number of
/// committed entries.
#[derive(Clone, Debug)]
pub struct State {
    latest: u64,
    log: Vec<Logged>,
    settled: usize,
}

/// A message of Viewstamped Replication. Unless stated otherwise, its first number is the view.
#[derive(Clone, Debug)]
pub enum Message {
    /// The primary's whole log, for the backups. Repeated as a heartbeat.
    Prepare(u64, State),
    /// A backup's response to `Prepare`, with the length of its log.
    PrepareOk(u64, usize),
    /// A proposal to change to this view, because the primary has timed out.
    StartViewChange(u64),
    /// The sender's log, for the primary of the new view. Sent once a majority agrees to the view
    /// change.
    DoViewChange(u64, State),
    /// A restarted server's request for the current state. The number is its restart time, which
    /// serves as a nonce.
    Recovery(u64),
    /// The response to `Recovery`: the nonce, the sender's view and, if the sender is the primary,
    /// its log.
    Recall(u64, u64, Option<State>),
    /// A client request, forwarded to the primary.
    Forward(Request),
}

/// A server's status: normal operation, view change or recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Status {
    Works,
    ChangesView,
    /// The server is recovering after a restart. The field is the time of that restart.
    Recovers(u64),
}

/// A server of Viewstamped Replication.
pub struct Replica {
    me: Id,
    status: Status,
    view: u64,
    state: State,
    /// On the primary, the log length of each server, including its own. Empty on a backup.
    have: BTreeMap<Id, usize>,
    /// The other servers that have sent `StartViewChange` for the current view.
    agree: BTreeSet<Id>,
    /// The view and the log that each server has sent in `DoViewChange` or, during recovery, in
    /// `Recall`.
    told: BTreeMap<Id, (u64, Option<State>)>,
}

impl Server for Replica {
    type Message = Message;
    /// The persistent state: the highest view that the server has entered.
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
            // A recovering server ignores all other messages: it does not know what it acknowledged
            // before its crash.
            (Status::Recovers(_), _) => {}
            (_, Message::Prepare(view, state)) if view >= self.view => {
                self.follow(from, view, state, io);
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

    /// Appends a request to the log on the primary, or forwards it there. Reads are logged like
    /// writes.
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
            // Only the primary has itself in `have`. `leads` cannot be used here, because it needs
            // `Io`.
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

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Prepare(view, state) => {
                let text =
                    format!("{} requests, {} of them settled", state.log.len(), state.settled);
                MessageLabel::new("Prepare", *view, text)
            }
            Message::PrepareOk(view, length) => {
                MessageLabel::new("Prepare yes", *view, format!("I have {length}"))
            }
            Message::StartViewChange(view) => {
                MessageLabel::new("StartViewChange", *view, format!("let us begin view {view}"))
            }
            Message::DoViewChange(view, state) => {
                let text = format!(
                    "lead it; I have {} requests, from view {}",
                    state.log.len(),
                    state.latest
                );
                MessageLabel::new("DoViewChange", *view, text)
            }
            Message::Recovery(_) => {
                MessageLabel::new("Recovery", 0, "I have lost my memory: what do you know?")
            }
            Message::Recall(_, view, None) => {
                MessageLabel::new("Recovery yes", *view, "ask the primary")
            }
            Message::Recall(_, view, Some(state)) => MessageLabel::new(
                "Recovery yes",
                *view,
                format!("all {} requests", state.log.len()),
            ),
            Message::Forward(request) => MessageLabel::new("Forward", 0, request.to_string()),
        }
    }
}

/// Returns the primary of `view`. The servers take turns, starting with n1 in view 1.
fn primary_of(view: u64, io: &Io<Replica>) -> Id {
    Id((view as usize - 1) % io.servers())
}

impl Replica {
    fn leads(&self, io: &Io<Replica>) -> bool {
        self.status == Status::Works && primary_of(self.view, io) == self.me
    }

    /// Prepares for normal operation: forgets the other servers' log lengths, and sets the timer
    /// for a heartbeat on the primary, or for a view change on a backup.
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

    /// Commits the entries that a majority has, and responds to their clients.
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
        // Messages may be reordered. Within a view the log only grows, so a shorter log is stale.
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

    /// Hands this server's log to the primary of the new view, once a majority agrees to the view
    /// change.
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

    /// Completes a view change on the new primary, once the primary has the logs of a majority,
    /// including its own.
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

    /// Completes the recovery once a majority has responded, including the primary of the latest
    /// view.
    fn recover(&mut self, io: &mut Io<Replica>) {
        let latest = self.told.values().map(|(view, _)| *view).max().unwrap_or(0);
        let state = self
            .told
            .values()
            .filter(|(view, _)| *view == latest)
            .find_map(|(_, state)| state.clone());
        if let Some(state) = state
            && self.told.len() > io.servers() / 2
            && latest >= self.view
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
