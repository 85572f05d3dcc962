//! Builds a recording from the simulator's observations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_disk::Crash;
use tenure_kv::zookeeper::Output;
use tenure_raft::{Entry, EntryId, NodeId, Payload, Time};
use tenure_replica::{CheckpointDone, LogJob, PeerMessage, RequestId};
use tenure_sim::{
    Action, Activity, ClientResponse, Fault, LeaseAction, MemberView, Observation, OperationId,
    Plan, Response, Traffic, machine_of,
};

use crate::labels::Names;
use crate::recording::{Details, Flight, Moment, Recording, Request};
use crate::script::Step;
use crate::state::{Health, Role, Seen, State};
use crate::{labels, messages, story, znodes};

/// The maximum total number of messages and states in a recording: about 15 MB.
const MAX_ITEMS: usize = 200_000;

/// Builds a `Recording` from the observations of a Raft run.
#[derive(Default)]
pub(crate) struct Recorder {
    recording: Recording,
    length_us: u64,
    latest: Vec<Latest>,
    entries: BTreeSet<EntryId>,
    requests: BTreeMap<OperationId, usize>,
    /// The lease requests in flight, by member and request id: each one's index in
    /// `recording.requests`, and its action.
    lease_requests: BTreeMap<(NodeId, RequestId), (usize, LeaseAction)>,
    /// The requests in flight on each ZooKeeper connection, oldest first, as indexes into
    /// `recording.requests`. `None` stands for a request that is not shown, such as a ping.
    znode_requests: BTreeMap<u64, VecDeque<Option<usize>>>,
    /// For each directed network link, the number of active faults that cut it.
    cuts: BTreeMap<(usize, usize), u32>,
    /// The descriptions of the vote and membership events that are already in the recording, to
    /// suppress repetitions.
    told: BTreeSet<String>,
    /// The script's upcoming writes that give their value a display name: the time of the write,
    /// the machine that receives it, and the name.
    coming: Vec<(u64, usize, String)>,
    names: Names,
    /// Whether every request and commit is added to the recording's list of notable events. This is
    /// only done in runs without background clients, because those runs have few requests.
    tells_all: bool,
}

/// The most recently recorded state of a machine.
#[derive(Clone, Default)]
struct Latest {
    state: State,
    /// The deadline of the member's election timer, on the member's own clock.
    deadline: Option<Time>,
}

impl Recorder {
    pub(crate) fn new(plan: &Plan, length_us: u64) -> Recorder {
        let machines = plan.cluster.machines();
        Recorder {
            recording: Recording { machines, ..Recording::default() },
            length_us,
            latest: vec![Latest::default(); machines],
            tells_all: plan.clients.count == 0,
            ..Recorder::default()
        }
    }

    /// Remembers the display names that `steps` give to written values, so that each name can be
    /// attached to its write when the write is sent.
    pub(crate) fn expect<'a>(&mut self, steps: impl Iterator<Item = &'a Step>) {
        self.coming = steps
            .filter_map(|step| Some((step.at_us, step.named.as_ref()?)))
            .map(|(at_us, (machine, name))| (at_us, *machine, name.clone()))
            .collect();
    }

    /// Whether the recording has reached its limit of `MAX_ITEMS` messages and states.
    pub(crate) fn is_full(&self) -> bool {
        self.recording.states.len() + self.recording.flights.len() >= MAX_ITEMS
    }

    pub(crate) fn finish(self, end_us: u64) -> Recording {
        let is_cut_short = self.is_full();
        Recording { length_us: end_us, is_cut_short, ..self.recording }
    }

    /// Records one observation of the simulator, unless the recording has ended or is full.
    pub(crate) fn take(&mut self, at_us: u64, observation: &Observation<'_>) {
        // The simulator stops only at the first event after the end.
        if at_us > self.length_us || self.is_full() {
            return;
        }
        match *observation {
            Observation::Departed { from, to, relay, message, at_us: first_us, again_at_us } => {
                // The order is that in which `Intervention::Intercept` counts.
                for arrives_us in again_at_us.into_iter().chain([first_us]) {
                    self.fly(at_us, arrives_us, (from, to), relay, message);
                }
            }
            Observation::Lost { from, to, message } => {
                self.fly(at_us, 0, (from, to), None, message);
            }
            Observation::Started { member, recovered, .. } => {
                self.note_entries(&recovered.entries);
                self.set_health(at_us, member.id(), Health::Up);
                self.see(at_us, &member);
                if at_us > 0 {
                    self.tell(
                        at_us,
                        Some(member.id()),
                        "healed",
                        format!("{} starts", member.id()),
                    );
                }
            }
            Observation::Settled { member, .. } => self.see(at_us, &member),
            Observation::Crashed { member, crash, .. } => {
                self.set_health(at_us, member, Health::Down);
                let what = if crash == Crash::Power { "loses power" } else { "crashes" };
                self.tell(at_us, Some(member), "fault", format!("{member} {what}"));
            }
            Observation::AutomaticTransfer { member, transfer } => {
                let text = story::describe_transfer(member.id(), transfer);
                self.tell(at_us, Some(member.id()), "vote", text);
            }
            Observation::Fault { member, fault } => self.on_fault(at_us, member, fault),
            Observation::LogJobBegun { job: LogJob::Write { entries, .. }, .. } => {
                self.note_entries(entries);
            }
            Observation::Raft { member, event } => {
                if let Some((kind, text)) = story::describe_event(member.id(), event)
                    && self.is_news(kind, &text)
                {
                    self.tell(at_us, Some(member.id()), kind, text);
                }
            }
            Observation::Workload(Activity::Committed { entry, .. }) if self.tells_all => {
                let EntryId { index, term } = entry;
                let content = self.recording.entry(index.0, term.0).to_owned();
                self.tell(at_us, None, "log", format!("entry {index} ({content}) is committed"));
            }
            Observation::Cut { links, .. } => {
                self.cut(at_us, links);
                let is_cut = |link| self.cuts.get(&link).is_some_and(|cuts| *cuts > 0);
                let text = story::describe_cut(links, is_cut, self.latest.len());
                self.tell(at_us, None, "fault", text);
            }
            Observation::Healed { links, .. } => {
                self.heal(at_us, links, false);
                self.tell(at_us, None, "healed", story::describe_heal(links, self.latest.len()));
            }
            Observation::MachinesHealed { machines, .. } => {
                let pairs =
                    machines.iter().flat_map(|&from| machines.iter().map(move |&to| (from, to)));
                self.heal(at_us, &pairs.collect::<Vec<_>>(), true);
                self.tell(at_us, None, "healed", observation.to_string());
            }
            Observation::Stopped { member, .. }
            | Observation::RecoveryInterrupted { member }
            | Observation::DamageFound { member, .. } => {
                self.tell(
                    at_us,
                    Some(member),
                    "fault",
                    story::normalize_disk_errors(&observation.to_string()),
                );
            }
            Observation::CheckpointJobDone {
                member,
                done: CheckpointDone::Taken { snapshot, .. },
                ..
            } if self.tells_all => {
                let text = format!(
                    "{member} takes a snapshot of the entries up to {}",
                    snapshot.last_included.index
                );
                self.tell(at_us, Some(member), "log", text);
            }
            _ => self.on_request(at_us, observation),
        }
    }

    // ---- Members --------------------------------------------------------------------------------

    fn see(&mut self, at_us: u64, member: &MemberView<'_>) {
        let machine = machine_of(member.id());
        let latest = &mut self.latest[machine];
        let mut state = State::from_member(member, &latest.state);
        let deadline = Some(member.node().next_deadline())
            .filter(|&deadline| state.role != Role::Leader && deadline != Time::NEVER);
        if deadline != latest.deadline {
            latest.deadline = deadline;
            let ends_us = |deadline: Time| at_us + deadline.since_us(member.clock);
            state.timer = deadline.map_or((0, 0), |deadline| (at_us, ends_us(deadline)));
        }
        self.set(at_us, machine, state);
    }

    fn set(&mut self, at_us: u64, machine: usize, state: State) {
        if self.latest[machine].state != state {
            self.latest[machine].state = state.clone();
            self.recording.states.push(Seen { at_us, machine, state });
        }
    }

    fn set_health(&mut self, at_us: u64, member: NodeId, health: Health) {
        let machine = machine_of(member);
        let mut state = State { id: member.as_u64(), health, ..self.latest[machine].state.clone() };
        if health == Health::Down {
            // A crash loses the volatile state.
            (state.role, state.leader, state.timer) = (Role::Follower, 0, (0, 0));
            state.progress.clear();
            self.latest[machine].deadline = None;
        }
        self.set(at_us, machine, state);
    }

    fn on_fault(&mut self, at_us: u64, member: NodeId, fault: Fault<'_>) {
        let (kind, what) = match fault {
            Fault::Paused { .. } => {
                self.set_health(at_us, member, Health::Paused);
                ("fault", "is paused".to_owned())
            }
            Fault::Resumed => {
                self.set_health(at_us, member, Health::Up);
                ("healed", "goes on as if nothing had happened".to_owned())
            }
            Fault::DiskStalled { lasts_us, .. } => {
                ("fault", format!("has a disk that stalls for {} ms", lasts_us / 1_000))
            }
            Fault::DiskHasSpace | Fault::Slowed(None) | Fault::Link { how: None, .. } => {
                ("healed", fault.to_string())
            }
            // The intervention `timeout` makes the clock jump to the election deadline.
            Fault::ClockChanged { jump_us, .. } if self.tells_all && jump_us > 0 => {
                ("vote", "has waited long enough for a leader".to_owned())
            }
            Fault::ClockChanged { rate_ppm, .. } if self.tells_all => {
                ("fault", format!("has a clock that runs at {} %", rate_ppm / 10_000))
            }
            Fault::ClockChanged { .. }
            | Fault::DiskFails { .. }
            | Fault::DiskFilled { .. }
            | Fault::DiskRotted { .. }
            | Fault::Link { .. }
            | Fault::Slowed(_)
            | Fault::Gone => ("fault", fault.to_string()),
        };
        self.tell(at_us, Some(member), kind, format!("{member} {what}"));
    }

    fn note_entries(&mut self, entries: &[Entry]) {
        for entry in entries {
            if self.entries.insert(entry.id) {
                // While leases exist, a leader also appends empty entries that only carry the
                // cluster time. Unlike its no-op, they are not the first entry of the term.
                let before = EntryId { index: entry.id.index.previous(), ..entry.id };
                let is_time = entry.payload == Payload::Empty && self.entries.contains(&before);
                let content =
                    if is_time { "time".to_owned() } else { self.names.entry(&entry.payload) };
                self.recording.entries.push((entry.id.index.0, entry.id.term.0, content));
            }
        }
    }

    // ---- The network ----------------------------------------------------------------------------

    fn fly(
        &mut self,
        left_us: u64,
        arrives_us: u64,
        (from, to): (NodeId, NodeId),
        relay: Option<NodeId>,
        message: &PeerMessage,
    ) {
        let Some((kind, term, text)) = messages::describe(message, &self.names) else { return };
        let from = machine_of(from);
        let to = machine_of(to);
        let details = Details { relay: relay.map(machine_of), ..Details::default() };
        self.recording.flights.push(Flight {
            left_us,
            arrives_us,
            from,
            to,
            kind,
            term,
            text,
            details,
        });
    }

    fn cut(&mut self, at_us: u64, links: &[(usize, usize)]) {
        for &(from, to) in links {
            let cuts = self.cuts.entry((from, to)).or_default();
            *cuts += 1;
            if *cuts == 1 {
                self.recording.links.push((at_us, from, to, true));
            }
        }
    }

    fn heal(&mut self, at_us: u64, links: &[(usize, usize)], wholly: bool) {
        for &(from, to) in links {
            let cuts = self.cuts.entry((from, to)).or_default();
            let was_cut = *cuts > 0;
            *cuts = if wholly { 0 } else { cuts.saturating_sub(1) };
            if was_cut && *cuts == 0 {
                self.recording.links.push((at_us, from, to, false));
            }
        }
    }

    // ---- Clients --------------------------------------------------------------------------------

    fn on_request(&mut self, at_us: u64, observation: &Observation<'_>) {
        match *observation {
            Observation::Workload(Activity::Invoked { operation, action, member, .. }) => {
                self.on_invoked(at_us, operation, action, member);
            }
            Observation::Workload(Activity::Accepted { operation, .. }) => {
                self.change_request(operation, |request| request.received_us = at_us);
            }
            Observation::Workload(Activity::Responded { operation, action, response, .. }) => {
                let seen = match (action, response) {
                    (Action::GetAll, Response::Read { result: Ok(range), .. }) => {
                        self.names.pairs(range)
                    }
                    _ => String::new(),
                };
                self.change_request(operation, |request| {
                    (request.responded_us, request.response) = (at_us, seen);
                    // A read of the member's local state is served as soon as it is received.
                    if request.received_us == 0 {
                        request.received_us = at_us;
                    }
                });
            }
            Observation::Workload(Activity::Completed { operation, action, response, .. }) => {
                self.on_completed(at_us, operation, action, response);
            }
            Observation::Workload(Activity::ZooKeeper { client, connection, member, traffic }) => {
                self.on_traffic(at_us, (client, connection), member, traffic);
            }
            Observation::Workload(Activity::LeaseAsked { member, request, action })
                if !is_of_session(action) =>
            {
                let text = labels::lease_request(action);
                if self.tells_all {
                    self.tell(at_us, Some(member), "client", format!("{text} (at {member})"));
                }
                let id = self.recording.requests.len() as u32;
                let times = Request { asked_us: at_us, received_us: at_us, ..Request::default() };
                self.lease_requests
                    .insert((member, request), (self.recording.requests.len(), action));
                self.recording.requests.push(Request {
                    id,
                    text,
                    machine: machine_of(member),
                    ..times
                });
            }
            Observation::Workload(Activity::LeaseCompleted { member, request, reply }) => {
                let Some((at, action)) = self.lease_requests.remove(&(member, request)) else {
                    return;
                };
                let text = labels::lease_response(action, reply);
                let request = &mut self.recording.requests[at];
                (request.responded_us, request.known_us) = (at_us, at_us);
                request.response.clone_from(&text);
                if self.tells_all {
                    self.tell(
                        at_us,
                        None,
                        "client",
                        format!("{} → {text}", labels::lease_request(action)),
                    );
                }
            }
            _ => {}
        }
    }

    fn on_traffic(
        &mut self,
        at_us: u64,
        (client, connection): (usize, u64),
        member: NodeId,
        traffic: Traffic<'_>,
    ) {
        let waiting = self.znode_requests.entry(connection).or_default();
        let requests = &mut self.recording.requests;
        let text = match traffic {
            Traffic::Sent(frame) => {
                let text = znodes::request(frame).map(|text| format!("client {client}: {text}"));
                waiting.push_back(text.as_ref().map(|_| requests.len()));
                let Some(text) = text else { return };
                let times = Request { asked_us: at_us, received_us: at_us, ..Request::default() };
                requests.push(Request {
                    id: requests.len() as u32,
                    text: text.clone(),
                    machine: machine_of(member),
                    ..times
                });
                format!("{text} (at {member})")
            }
            Traffic::Output(_) => return,
            Traffic::Received(output @ Output::Event { .. }) => {
                format!("client {client}: {}", znodes::response(output))
            }
            Traffic::Received(output) => {
                let Some(request) = waiting.pop_front().flatten().map(|at| &mut requests[at])
                else {
                    return;
                };
                (request.responded_us, request.known_us, request.response) =
                    (at_us, at_us, znodes::response(output));
                format!("{} → {}", request.text, request.response)
            }
        };
        self.tell(at_us, Some(member), "client", text);
    }

    /// Records that a client sends a request. If this is a retry, the outcome of an earlier attempt
    /// that is still pending becomes “unknown”.
    fn on_invoked(&mut self, at_us: u64, operation: OperationId, action: Action, member: NodeId) {
        let its = |(time_us, machine, _): &(u64, usize, String)| {
            (*time_us, *machine) == (at_us, machine_of(member))
        };
        if let Some(at) = self.coming.iter().position(its) {
            self.names.add(operation, self.coming.remove(at).2);
        }
        let text = self.names.request(operation, action);
        let is_repeated = self.requests.contains_key(&operation);
        self.change_request(operation, |request| {
            if request.known_us == 0 {
                (request.known_us, request.response) = (at_us, "unknown".to_owned());
            }
        });
        if self.tells_all {
            let again = if is_repeated { " again" } else { "" };
            let text = format!("a client asks {member}{again}: {text}");
            self.tell(at_us, Some(member), "client", text);
        }
        let machine = machine_of(member);
        let request =
            Request { id: operation.0, text, machine, asked_us: at_us, ..Request::default() };
        self.requests.insert(operation, self.recording.requests.len());
        self.recording.requests.push(request);
    }

    /// Records that a client has received the response to its request, or has given up waiting.
    fn on_completed(
        &mut self,
        at_us: u64,
        operation: OperationId,
        action: Action,
        response: ClientResponse,
    ) {
        let mut text = self.names.respond(operation, action, response);
        self.change_request(operation, |request| {
            request.known_us = at_us;
            // The result of a read of all keys was already recorded when the member responded.
            if action == Action::GetAll && matches!(response, ClientResponse::Done { .. }) {
                text.clone_from(&request.response);
            }
            request.response.clone_from(&text);
        });
        if self.tells_all {
            let asked = self.names.request(operation, action);
            let text = if response == ClientResponse::Unknown {
                format!("the client of “{asked}” gives up, and does not know whether it was done")
            } else {
                format!("the client of “{asked}” is told: {text}")
            };
            self.tell(at_us, None, "client", text);
        }
    }

    fn change_request(&mut self, operation: OperationId, change: impl FnOnce(&mut Request)) {
        if let Some(&at) = self.requests.get(&operation) {
            change(&mut self.recording.requests[at]);
        }
    }

    /// Whether a Raft event should be recorded: false for a vote or membership event whose text has
    /// been seen before. Remembers the text.
    ///
    /// Repetitions are dropped because members without a leader repeat the same pre-votes, and
    /// because every member reports each configuration change.
    fn is_news(&mut self, kind: &str, text: &str) -> bool {
        match kind {
            "vote" => self.told.insert(text.to_owned()),
            "members" => {
                self.told.insert(text.split_once(' ').map_or(text, |(_, rest)| rest).to_owned())
            }
            _ => true,
        }
    }

    fn tell(&mut self, at_us: u64, member: Option<NodeId>, kind: &'static str, text: String) {
        self.recording.moments.push(Moment { at_us, machine: member.map(machine_of), kind, text });
    }
}

fn is_of_session(action: LeaseAction) -> bool {
    matches!(action, LeaseAction::Grant { ttl_s, .. } if ttl_s > labels::SESSION_S)
}
