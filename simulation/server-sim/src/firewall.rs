//! One-way links: between some servers, only one of the two can open connections.
//!
//! Unlike a partition, this is never healed, so the cluster must also be live under it. Only the
//! operator of a declared cluster suspends the rules, while the membership has to change.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use tenure_random::Random;
use tenure_runtime::simulation::{Filter, Machine, SimulatedWorld};

use crate::plan::{Feature, Plan};
use crate::server::Server;

/// The blocked directions between the servers of a run.
pub(crate) struct Firewall {
    simulation: SimulatedWorld,
    machines: Vec<Machine>,
    /// The filter for connections from one server to another, by their indexes.
    rules: RefCell<BTreeMap<(usize, usize), Filter>>,
    is_suspended: Cell<bool>,
}

impl Firewall {
    /// Draws and installs the rules, if the plan has one-way links.
    pub(crate) fn new(
        simulation: &SimulatedWorld,
        servers: &[Rc<Server>],
        plan: &Plan,
    ) -> Firewall {
        let firewall = Firewall {
            simulation: simulation.clone(),
            machines: servers.iter().map(|server| server.machine.clone()).collect(),
            rules: RefCell::default(),
            is_suspended: false.into(),
        };
        let mut random = Random::stream(plan.seed, "firewall");
        let percent = if plan.has(Feature::OneWayLinks) { random.pick(&[60, 100]) } else { 0 };
        for first in 0..servers.len() {
            for second in 0..first {
                if random.percent(percent) {
                    let direction = random.pick(&[(first, second), (second, first)]);
                    firewall.block(direction, random.pick(&[Filter::Drop, Filter::Reject]));
                }
            }
        }
        firewall
    }

    /// Reverses the rules that keep `server` from dialing. As in etcd, a joining server must be
    /// able to request the member list.
    pub(crate) fn let_dial(&self, server: &Server) {
        self.reverse(|from| from == server.index);
    }

    /// Whether each of two servers can dial the other.
    pub(crate) fn is_open(&self, first: &Server, second: &Server) -> bool {
        let directions = [(first.index, second.index), (second.index, first.index)];
        !directions.iter().any(|direction| self.rules.borrow().contains_key(direction))
    }

    /// Lets each of two servers dial the other.
    pub(crate) fn open_link(&self, first: &Server, second: &Server) {
        for (from, to) in [(first, second), (second, first)] {
            self.rules.borrow_mut().remove(&(from.index, to.index));
            self.simulation.set_firewall(&from.machine, &to.machine, None);
        }
    }

    /// Suspends all rules, or puts them into effect again.
    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.set(is_suspended);
        for (&direction, &filter) in &*self.rules.borrow() {
            self.install(direction, filter);
        }
    }

    /// Reverses all rules.
    pub(crate) fn reverse_all(&self) {
        self.reverse(|_| true);
    }

    fn reverse(&self, is_freed: impl Fn(usize) -> bool) {
        let freed: Vec<_> =
            self.rules.borrow_mut().extract_if(.., |&(from, _), _| is_freed(from)).collect();
        for ((from, to), filter) in freed {
            self.simulation.set_firewall(&self.machines[from], &self.machines[to], None);
            self.block((to, from), filter);
        }
    }

    fn block(&self, (from, to): (usize, usize), filter: Filter) {
        tracing::info!("fault: n{} cannot dial n{}: {filter:?}", from + 1, to + 1);
        self.rules.borrow_mut().insert((from, to), filter);
        self.install((from, to), filter);
    }

    fn install(&self, (from, to): (usize, usize), filter: Filter) {
        let filter = (!self.is_suspended.get()).then_some(filter);
        self.simulation.set_firewall(&self.machines[from], &self.machines[to], filter);
    }
}
