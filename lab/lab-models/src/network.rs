//! The simulated network on which all models run, with its machines, disks and clients.
//!
//! A run is a pure function of its [`Plan`]: there are no real clocks or threads, and the event
//! queue alone orders the events. Messages are delayed and may be lost. A crash loses a server's
//! memory, and a power failure also loses its unsynced writes.

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft_tester::Random;

use crate::checker::Checker;
use crate::server::{ClientResponse, Effects, Id, Io, Mistake, Request, Server, Times};
use crate::trace::{Flight, Health, Moment, RequestRecord, Seen, Trace};
use crate::view::{Part, View};

/// The one-way delay between a client and a server, in microseconds.
const CLIENT_US: u64 = 1_000;
/// The maximum number of events in a run. A run that reaches it ends early.
const MAX_EVENTS: usize = 200_000;

/// The parameters of a run, which determine it completely.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of servers.
    pub servers: usize,
    /// The length of the run, in simulated microseconds.
    pub length_us: u64,
    /// The seed of all random numbers.
    pub seed: u64,
    /// The delays and timeouts.
    pub times: Times,
    /// The percentage of messages that are lost.
    pub loss: u64,
    /// The deliberate protocol bugs that are enabled in this run.
    pub mistakes: Vec<Mistake>,
    /// The faults and client requests, each with its time in microseconds.
    pub acts: Vec<(u64, Act)>,
}

impl Plan {
    /// Returns a plan without faults, client requests or protocol mistakes, and with the default
    /// delays and timeouts.
    pub fn usual(servers: usize, length_ms: u64) -> Plan {
        let times = Times {
            delay_us: 10_000,
            sync_us: 2_000,
            timeout_us: 150_000,
            spread_us: 150_000,
            heartbeat_us: 50_000,
        };
        let mistakes = Vec::new();
        let acts = Vec::new();
        Plan { servers, length_us: length_ms * 1_000, seed: 1, times, loss: 0, mistakes, acts }
    }
}

/// An intervention in a run, such as a fault, a repair or a client request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Act {
    /// Crashes a server's process. Its writes still reach the disk.
    Crash(Id),
    /// Cuts the power of a server's machine, which also loses its unsynced writes.
    Power(Id),
    /// Restarts a crashed server.
    Start(Id),
    /// Pauses a server's process until it is resumed.
    Pause(Id),
    /// Resumes a paused server.
    Resume(Id),
    /// Makes a server's timer expire now. Has no effect on a leader.
    EndTimer(Id),
    /// Cuts these directed links, each given as sender and receiver.
    Cut(Vec<(Id, Id)>),
    /// Restores these directed links, each given as sender and receiver.
    Heal(Vec<(Id, Id)>),
    /// Delays a message in flight on a link by some microseconds, or drops it if they are `None`.
    /// The number is its position on that link, from 0 for the oldest. The trace keeps the time at
    /// which the message was first due.
    Intercept((Id, Id), usize, Option<u64>),
    /// Sends a client's write of this key to a server.
    Put(Id, char),
    /// Sends a client's read of this key to a server.
    Get(Id, char),
    /// Draws all further random numbers from this seed, so that the run continues differently.
    Reseed(u64),
}

/// An event in the simulation's queue.
enum Event<S: Server> {
    Act(Act),
    Arrives {
        from: Id,
        to: Id,
        message: S::Message,
    },
    Asks {
        to: Id,
        request: Request,
    },
    /// A server's timer expires. The event is ignored if the server has since crashed (`life`) or
    /// set its timer again (`count`).
    TimerEnds {
        of: Id,
        life: u32,
        count: u32,
    },
    /// A server's disk has synced its earlier writes, so the messages and responses that were
    /// waiting for that sync are sent.
    Written {
        of: Id,
        life: u32,
        disk: Option<Kept<S::Disk>>,
        done: Effects<S>,
    },
    Responded {
        by: Id,
        request: Request,
        response: ClientResponse,
    },
}

/// The content of a disk, and the length of the server's log when that content was written.
#[derive(Clone, Default)]
struct Kept<D> {
    content: D,
    entries: usize,
}

/// A simulated machine: its disk, and the server process if that is running.
struct Machine<S: Server> {
    server: Option<S>,
    io: Io<S>,
    /// The synced content of the disk, which survives a power failure.
    disk: Kept<S::Disk>,
    /// The content that the process wrote last, which may not be synced yet.
    written: Kept<S::Disk>,
    /// The time at which all writes so far will be synced.
    disk_ready_us: u64,
    /// The incarnation number, incremented at each start and crash. Timers and disk completions of
    /// earlier incarnations are dropped.
    life: u32,
    timers: u32,
    /// The events that have arrived since the process was paused; `None` if it is not paused.
    held: Option<Vec<Event<S>>>,
    seen: Seen,
    /// Whether the machine may have changed since its state was last recorded.
    is_touched: bool,
}

/// The simulator for one protocol: the machines, the event queue, the checker and the trace.
pub(crate) struct Network<S: Server> {
    plan: Plan,
    now_us: u64,
    machines: Vec<Machine<S>>,
    /// The pending events, ordered by time and then by the order in which they were scheduled.
    events: BTreeMap<(u64, u64), Event<S>>,
    planned: u64,
    cuts: BTreeSet<(Id, Id)>,
    random: Random,
    checker: Checker,
    told: BTreeSet<String>,
    trace: Trace,
}

impl<S: Server> Network<S> {
    /// Runs `plan` to its end, and returns the trace.
    pub(crate) fn play(plan: &Plan) -> Trace {
        let mut network = Network::<S>::new(plan.clone());
        for machine in 0..plan.servers {
            network.start(Id(machine));
        }
        for (at_us, act) in &plan.acts {
            network.plan(*at_us, Event::Act(act.clone()));
        }
        let mut events = 0;
        while let Some(((at_us, _), event)) = network.events.pop_first() {
            events += 1;
            if at_us > plan.length_us || events > MAX_EVENTS {
                break;
            }
            network.now_us = at_us;
            network.on_event(event);
            network.look();
        }
        network.trace.is_cut_short = events > MAX_EVENTS;
        network.trace.verdict = network.checker.verdict;
        network.trace
    }

    fn new(plan: Plan) -> Network<S> {
        let mut random = Random::new(plan.seed);
        let machine = |me: usize| Machine {
            server: None,
            io: Io {
                me: Id(me),
                servers: plan.servers,
                now_us: 0,
                times: plan.times,
                mistakes: plan.mistakes.clone(),
                random: Random::new(random.below(u64::MAX)),
                done: Effects::default(),
            },
            disk: Kept::default(),
            written: Kept::default(),
            disk_ready_us: 0,
            life: 0,
            timers: 0,
            held: None,
            seen: Seen { machine: me, ..Seen::default() },
            is_touched: true,
        };
        let machines = (0..plan.servers).map(machine).collect();
        Network {
            now_us: 0,
            machines,
            events: BTreeMap::new(),
            planned: 0,
            cuts: BTreeSet::new(),
            random,
            checker: Checker::default(),
            told: BTreeSet::new(),
            trace: Trace::default(),
            plan,
        }
    }

    fn plan(&mut self, at_us: u64, event: Event<S>) {
        self.planned += 1;
        self.events.insert((at_us, self.planned), event);
    }

    // ---- Events ---------------------------------------------------------------------------------

    fn on_event(&mut self, event: Event<S>) {
        match event {
            Event::Act(act) => self.on_act(act),
            Event::Arrives { to, .. } | Event::Asks { to, .. } => self.bring(to, event),
            Event::TimerEnds { of, life, count } => {
                let machine = &self.machines[of.0];
                if (machine.life, machine.timers) == (life, count) {
                    self.bring(of, event);
                }
            }
            Event::Written { of, life, disk, done } if self.machines[of.0].life == life => {
                if let Some(disk) = disk {
                    self.machines[of.0].disk = disk;
                    self.machines[of.0].is_touched = true;
                }
                self.let_out(of, done);
            }
            Event::Written { .. } => {}
            Event::Responded { by, request, response } => self.on_response(by, request, response),
        }
    }

    /// Delivers a message, request or timer event to a server. The event is held if the server is
    /// paused, and dropped if it is down.
    fn bring(&mut self, to: Id, event: Event<S>) {
        if let Some(held) = &mut self.machines[to.0].held {
            held.push(event);
            return;
        }
        let now_us = self.now_us;
        let Machine { server: Some(server), io, .. } = &mut self.machines[to.0] else { return };
        io.now_us = now_us;
        match event {
            Event::Arrives { from, message, .. } => server.on_message(from, message, io),
            Event::Asks { request, .. } => {
                self.trace.asked[request.number as usize].received_us = now_us;
                server.on_request(request, io);
            }
            _ => server.on_timer(io),
        }
        self.after_step(to);
    }

    fn on_act(&mut self, act: Act) {
        match act {
            Act::Crash(id) => self.crash(id, false),
            Act::Power(id) => self.crash(id, true),
            Act::Start(id) if self.machines[id.0].server.is_none() => {
                self.tell(Some(id), "healed", format!("{id} starts"));
                self.start(id);
            }
            Act::Pause(id) if self.machines[id.0].server.is_some() => {
                self.machines[id.0].held.get_or_insert_default();
                self.machines[id.0].is_touched = true;
                self.tell(Some(id), "fault", format!("{id} is paused"));
            }
            Act::Resume(id) => {
                let held = self.machines[id.0].held.take();
                self.machines[id.0].is_touched = true;
                if held.is_some() {
                    self.tell(
                        Some(id),
                        "healed",
                        format!("{id} goes on as if nothing had happened"),
                    );
                }
                // The held events, including an expired timer, are handled before the checker sees
                // the server again.
                held.into_iter().flatten().for_each(|event| self.on_event(event));
            }
            // A leader has no election timer.
            Act::EndTimer(id) if self.machines[id.0].seen.view.part != Part::Leads => {
                let Machine { life, timers: count, .. } = self.machines[id.0];
                self.tell(Some(id), "vote", format!("{id} has waited long enough"));
                self.bring(id, Event::TimerEnds { of: id, life, count });
            }
            Act::Cut(links) => self.cuts.extend(links),
            Act::Heal(links) => links.iter().for_each(|link| {
                self.cuts.remove(link);
            }),
            Act::Intercept(link, position, delay_us) => self.intercept(link, position, delay_us),
            Act::Put(to, key) => self.ask(to, key, true),
            Act::Get(to, key) => self.ask(to, key, false),
            Act::Reseed(seed) => {
                self.random = Random::new(seed);
                for machine in &mut self.machines {
                    machine.io.random = Random::new(self.random.below(u64::MAX));
                }
            }
            Act::Start(_) | Act::Pause(_) | Act::EndTimer(_) => {}
        }
    }

    fn intercept(&mut self, link: (Id, Id), position: usize, delay_us: Option<u64>) {
        let on_link = self.events.iter().filter(
            |(_, event)| matches!(event, Event::Arrives { from, to, .. } if (*from, *to) == link),
        );
        let mut keys: Vec<(u64, u64)> = on_link.map(|(key, _)| *key).collect();
        keys.sort_unstable_by_key(|&(_, planned)| planned);
        if let Some(&(at_us, planned)) = keys.get(position)
            && let Some(event) = self.events.remove(&(at_us, planned))
            && let Some(delay_us) = delay_us
        {
            self.events.insert((at_us + delay_us, planned), event);
        }
    }

    fn start(&mut self, id: Id) {
        let machine = &mut self.machines[id.0];
        machine.life += 1;
        machine.io.now_us = self.now_us;
        machine.io.done = Effects::default();
        machine.server = Some(S::start(machine.disk.content.clone(), &mut machine.io));
        self.after_step(id);
    }

    fn crash(&mut self, id: Id, power: bool) {
        let machine = &mut self.machines[id.0];
        if machine.server.take().is_none() {
            return;
        }
        machine.is_touched = true;
        machine.held = None;
        machine.disk_ready_us = 0;
        if power {
            machine.written = machine.disk.clone();
        } else {
            // The operating system still completes the writes of a crashed process.
            machine.disk = machine.written.clone();
        }
        machine.life += 1;
        self.tell(
            Some(id),
            "fault",
            format!("{id} {}", if power { "loses power" } else { "crashes" }),
        );
    }

    // ---- A server's effects ---------------------------------------------------------------------

    fn after_step(&mut self, id: Id) {
        let now_us = self.now_us;
        let machine = &mut self.machines[id.0];
        machine.is_touched = true;
        let mut done = std::mem::take(&mut machine.io.done);
        let life = machine.life;
        if let Some(time_us) = done.timer_us {
            machine.timers += 1;
            // The page shows timeouts, but not routine heartbeat timers.
            let is_routine = time_us == self.plan.times.heartbeat_us;
            machine.seen.timer = if is_routine { (0, 0) } else { (now_us, now_us + time_us) };
            let count = machine.timers;
            self.plan(now_us + time_us, Event::TimerEnds { of: id, life, count });
        }
        for (kind, text) in std::mem::take(&mut done.told) {
            self.tell(Some(id), kind, text);
        }
        let machine = &mut self.machines[id.0];
        let is_written = done.disk.is_some();
        if let Some(content) = done.disk.take() {
            let entries = machine.server.as_ref().map_or(0, |server| server.view().log.len());
            machine.written = Kept { content, entries };
            machine.disk_ready_us = machine.disk_ready_us.max(now_us) + self.plan.times.sync_us;
        }
        if machine.disk_ready_us > now_us {
            let at_us = machine.disk_ready_us;
            let written = machine.written.clone();
            self.plan(
                at_us,
                Event::Written { of: id, life, disk: is_written.then_some(written), done },
            );
        } else {
            self.let_out(id, done);
        }
    }

    fn let_out(&mut self, id: Id, done: Effects<S>) {
        for (to, message) in done.sent {
            self.send(id, to, message);
        }
        for (request, response) in done.responses {
            self.trace.asked[request.number as usize].responded_us = self.now_us;
            self.plan(self.now_us + CLIENT_US, Event::Responded { by: id, request, response });
        }
    }

    fn send(&mut self, from: Id, to: Id, message: S::Message) {
        let delay_us = self.plan.times.delay_us;
        let takes_us = delay_us + self.random.below(delay_us / 4 + 1);
        let is_lost = self.cuts.contains(&(from, to)) || self.random.below(100) < self.plan.loss;
        let words = S::describe(&message);
        let arrives_us = if is_lost { 0 } else { self.now_us + takes_us };
        self.trace.flights.push(Flight { left_us: self.now_us, arrives_us, from, to, words });
        if !is_lost {
            self.plan(arrives_us, Event::Arrives { from, to, message });
        }
    }

    // ---- Clients --------------------------------------------------------------------------------

    fn ask(&mut self, to: Id, key: char, writes: bool) {
        let number = self.trace.asked.len() as u32;
        let request = Request { number, key, value: writes.then_some(number + 1) };
        self.checker.on_asked(self.now_us, request);
        self.trace.asked.push(RequestRecord::new(request, to, self.now_us));
        self.tell(Some(to), "client", format!("a client asks {to}: {request}"));
        self.plan(self.now_us + CLIENT_US, Event::Asks { to, request });
    }

    fn on_response(&mut self, by: Id, request: Request, response: ClientResponse) {
        let asked = &mut self.trace.asked[request.number as usize];
        if asked.known_us > 0 {
            return;
        }
        asked.known_us = self.now_us;
        asked.response = match response {
            ClientResponse::Done => "done".to_owned(),
            ClientResponse::Value(Some(value)) => format!("{}={value}", request.key),
            ClientResponse::Value(None) => format!("there is no {}", request.key),
            ClientResponse::Refused => "refused".to_owned(),
        };
        let text = format!("the client of “{request}” is told by {by}: {}", asked.response);
        let asked_us = asked.asked_us;
        self.checker.on_response(self.now_us, asked_us, request, response);
        self.tell(None, "client", text);
    }

    // ---- The trace ------------------------------------------------------------------------------

    /// Records the state of each server that has changed, and checks the rules on all running
    /// servers.
    fn look(&mut self) {
        let now_us = self.now_us;
        let is_first = self.trace.seen.len() < self.plan.servers;
        for machine in self.machines.iter_mut().filter(|machine| machine.is_touched || is_first) {
            machine.is_touched = false;
            let mut seen = machine.seen.clone();
            seen.health = match (&machine.server, &machine.held) {
                (None, _) => Health::Down,
                (_, Some(_)) => Health::Paused,
                _ => Health::Up,
            };
            seen.view = machine.server.as_ref().map_or_else(
                // For a crashed server, only the durable part of its log is shown.
                || View {
                    does: "down",
                    log: std::mem::take(&mut seen.view.log),
                    ..View::default()
                },
                Server::view,
            );
            seen.durable = machine.disk.entries.min(seen.view.log.len());
            if seen.health == Health::Down {
                seen.timer = (0, 0);
                seen.view.log.truncate(seen.durable);
            }
            if seen != machine.seen || is_first {
                machine.seen = seen.clone();
                self.trace.seen.push(Seen { at_us: now_us, ..seen });
            }
        }
        let running = self
            .machines
            .iter()
            .map(|machine| &machine.seen)
            .filter(|seen| seen.health == Health::Up);
        let running: Vec<(Id, &View)> =
            running.map(|seen| (Id(seen.machine), &seen.view)).collect();
        self.checker.look(now_us, &running);
    }

    fn tell(&mut self, machine: Option<Id>, kind: &'static str, text: String) {
        // Retries repeat the same texts, so only the first occurrence is recorded.
        let is_news = !matches!(kind, "vote" | "log") || self.told.insert(text.clone());
        if is_news {
            self.trace.moments.push(Moment { at_us: self.now_us, machine, kind, text });
        }
    }
}
