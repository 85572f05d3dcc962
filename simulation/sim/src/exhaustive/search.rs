//! The breadth-first search of the model checker. Servers, inputs, histories and sets of messages
//! are interned, and each step of a server is computed once, so a state is a few numbers and most
//! transitions are lookups.

#![expect(clippy::disallowed_types, reason = "the tables are only looked up, never iterated")]

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::{BuildHasherDefault, Hash};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use tenure_sim_cluster::TraceHash;

use super::history::History;
use super::scenarios::{MAX_SERVERS, Scenario};
use super::server::{Input, Output, Server};
use crate::checkers::{CheckResult, Violation};
use crate::machine_of;

type Table<K, V> = HashMap<K, V, BuildHasherDefault<TraceHash>>;
type Id = u32;

/// The statistics of a search that has found no violation.
#[derive(Clone, Copy, Debug)]
pub struct Explored {
    /// The number of distinct states.
    pub states: usize,
    /// The number of transitions that were checked.
    pub transitions: u64,
    /// The highest commit index in any state, which shows that the bounds allow progress.
    pub max_commit_index: u64,
}

/// A shortest sequence of steps that violates a property.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The violated property, and a description of the violation.
    pub violation: Violation,
    /// A description of each step, in order.
    pub steps: Vec<String>,
    /// The number of states that were found before the violation.
    pub states: usize,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, after {} states:", self.violation, self.states)?;
        self.steps.iter().try_for_each(|step| write!(f, "\n  {step}"))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    servers: [Id; MAX_SERVERS],
    network: Id,
    history: Id,
    /// The number of times that each of the scenario's limited inputs (`allowances`) has happened,
    /// packed in four bits each.
    used: u32,
}

/// An interning table, which gives equal values the same id.
struct Interned<T> {
    values: Vec<Rc<T>>,
    ids: Table<Rc<T>, Id>,
}

impl<T: Hash + Eq> Interned<T> {
    fn new() -> Self {
        Interned { values: Vec::new(), ids: Table::default() }
    }

    fn id(&mut self, value: T) -> Id {
        *self.ids.entry(Rc::new(value)).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() as Id - 1
        })
    }

    fn get(&self, id: Id) -> Rc<T> {
        self.values[id as usize].clone()
    }
}

/// The result of one input at one server: the server's new state, the sent messages and the other
/// output.
struct Step {
    after: Id,
    sent: Vec<Id>,
    output: Output,
}

struct Model<'a> {
    scenario: &'a Scenario,
    /// Whether the setup of the initial state is complete. During the setup all messages are
    /// delivered, even those that the scenario would drop.
    has_begun: bool,
    servers: Interned<Server>,
    inputs: Interned<Input>,
    /// The interned states of the network. Each is the sorted set of the messages that can be
    /// delivered, as interned ids of `Input::Deliver` values.
    networks: Interned<Vec<Id>>,
    histories: Interned<History>,
    /// A cache of the result of each input in each server state, by their interned ids. `None`
    /// means that the input cannot happen, or exceeds the scenario's bounds.
    steps: Table<(Id, Id), Option<Rc<Step>>>,
    /// A cache of `History::record`, which checks the safety of a step. The key is the interned ids
    /// of a `History`, a server state and an input. The value is the id of the resulting `History`.
    records: Table<(Id, Id, Id), Id>,
}

/// Visits every reachable state of a scenario, and checks the safety properties at each step.
///
/// # Errors
/// Returns a shortest counterexample if a property is violated.
pub fn search(scenario: &Scenario) -> Result<Explored, Counterexample> {
    let servers = Interned::new();
    let inputs = Interned::new();
    let networks = Interned::new();
    let histories = Interned::new();
    let mut model = Model {
        scenario,
        has_begun: false,
        servers,
        inputs,
        networks,
        histories,
        steps: Table::default(),
        records: Table::default(),
    };
    let first = model.first_state().map_err(|violation| Counterexample {
        violation,
        steps: Vec::new(),
        states: 0,
    })?;
    model.has_begun = true;
    model.steps.clear();
    let allowed: Vec<Id> =
        scenario.allowances.iter().map(|it| model.inputs.id(it.input.clone())).collect();
    let sync = model.inputs.id(Input::Sync);
    // Each state, with the state, the server and the input that led to it.
    let mut queue = vec![(first, (0, 0, 0))];
    let mut seen: HashSet<State, BuildHasherDefault<TraceHash>> = [first].into_iter().collect();
    let mut at = 0;
    let mut transitions = 0;
    let mut choices = Vec::new();
    while let Some(&(state, _)) = queue.get(at) {
        choices.clear();
        choices.extend(
            model
                .networks
                .get(state.network)
                .iter()
                .map(|&input| (model.receiver(input), input, 0)),
        );
        choices.extend((0..scenario.disks.len()).map(|server| (server, sync, 0)));
        for (shift, (allowance, &input)) in
            (0..).step_by(4).zip(scenario.allowances.iter().zip(&allowed))
        {
            if state.used >> shift & 0xf < allowance.times {
                let servers = allowance.servers.iter();
                choices.extend(servers.map(|&number| (number - 1, input, 1 << shift)));
            }
        }
        for &(server, input, cost) in &choices {
            let origin = (at as u32, server as u8, input);
            match model.next(State { used: state.used + cost, ..state }, server, input) {
                Ok(None) => {}
                Ok(Some(next)) => {
                    transitions += 1;
                    queue.extend(seen.insert(next).then_some((next, origin)));
                }
                Err(violation) => {
                    let earlier =
                        |&(from, ..): &(u32, u8, Id)| (from > 0).then(|| queue[from as usize].1);
                    let words = |(_, server, input): (u32, u8, Id)| {
                        format!("n{} {}", server + 1, model.inputs.get(input))
                    };
                    let mut steps: Vec<String> =
                        std::iter::successors(Some(origin), earlier).map(words).collect();
                    steps.reverse();
                    return Err(Counterexample { violation, steps, states: queue.len() });
                }
            }
        }
        at += 1;
    }
    let commit_indexes =
        model.servers.values.iter().map(|server| server.node.log().commit_index().0);
    Ok(Explored {
        states: queue.len(),
        transitions,
        max_commit_index: commit_indexes.max().unwrap_or(0),
    })
}

impl Model<'_> {
    /// Builds the initial state of the search, which includes electing the scenario's first leader,
    /// if it has one.
    fn first_state(&mut self) -> CheckResult<State> {
        let network = self.networks.id(Vec::new());
        let history = self.histories.id(History::default());
        let mut state = State { servers: [0; MAX_SERVERS], network, history, used: 0 };
        for (slot, server) in state.servers.iter_mut().zip(self.scenario.servers()) {
            *slot = self.servers.id(server);
        }
        let Some(leader) = self.scenario.first_leader else { return Ok(state) };
        state = self.settle(state, leader - 1, Input::Timeout)?;
        if self.scenario.has_early_commit {
            // The followers learn with the first heartbeat that early commit is enabled.
            state = self.settle(state, leader - 1, Input::Heartbeat)?;
        }
        Ok(state)
    }

    /// Applies `input` at `server`, completes all writes, and delivers each resulting message once.
    /// Those messages are not delivered again later.
    fn settle(&mut self, mut state: State, server: usize, input: Input) -> CheckResult<State> {
        let network = state.network;
        let input = self.inputs.id(input);
        let sync = self.inputs.id(Input::Sync);
        state = self.next(state, server, input)?.unwrap_or(state);
        let mut delivered = Vec::new();
        loop {
            let new = self
                .networks
                .get(state.network)
                .iter()
                .copied()
                .find(|input| !delivered.contains(input));
            let before = state;
            for server in 0..self.scenario.disks.len() {
                state = self.next(state, server, sync)?.unwrap_or(state);
            }
            if let Some(input) = new {
                delivered.push(input);
                state = self.next(state, self.receiver(input), input)?.unwrap_or(state);
            } else if state == before {
                return Ok(State { network, ..state });
            }
        }
    }

    fn receiver(&self, input: Id) -> usize {
        let Input::Deliver(envelope) = &*self.inputs.values[input as usize] else {
            panic!("the network has messages")
        };
        machine_of(envelope.to)
    }

    /// Returns the state after `input` happens at `server`; `None` if the input cannot happen, or
    /// exceeds the scenario's bounds, such as its highest term.
    fn next(&mut self, mut state: State, server: usize, input: Id) -> CheckResult<Option<State>> {
        let before = state.servers[server];
        let Some(step) = self.step(before, input)? else { return Ok(None) };
        state.servers[server] = step.after;
        let key = (state.history, before, input);
        state.history = if let Some(&history) = self.records.get(&key) {
            history
        } else {
            let mut history = History::clone(&self.histories.get(state.history));
            history.record(
                &self.servers.get(before),
                &self.servers.get(step.after),
                &step.output,
            )?;
            let history = self.histories.id(history);
            self.records.insert(key, history);
            history
        };
        let network = self.networks.get(state.network);
        if step.sent.iter().any(|sent| network.binary_search(sent).is_err()) {
            let mut network = [&network[..], &step.sent].concat();
            network.sort_unstable();
            network.dedup();
            state.network = self.networks.id(network);
        }
        Ok(Some(state))
    }

    fn step(&mut self, before: Id, input: Id) -> CheckResult<Option<Rc<Step>>> {
        if let Some(step) = self.steps.get(&(before, input)) {
            return Ok(step.clone());
        }
        let mut server = Server::clone(&self.servers.get(before));
        let what = self.inputs.get(input);
        let output = catch_unwind(AssertUnwindSafe(|| server.step(&what)))
            .map_err(|panic| Violation::from_panic(&*panic))?;
        let step = output.filter(|output| self.scenario.is_within_bounds(&server, output)).map(
            |mut output| {
                let sent = std::mem::take(&mut output.sent)
                    .into_iter()
                    .filter(|sent| !self.has_begun || self.scenario.carries(sent));
                let sent = sent.map(|envelope| self.inputs.id(Input::Deliver(envelope))).collect();
                Rc::new(Step { after: self.servers.id(server), sent, output })
            },
        );
        self.steps.insert((before, input), step.clone());
        Ok(step)
    }
}
