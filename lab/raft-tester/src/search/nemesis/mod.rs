//! The generator of faults and requests.
//!
//! Faults at random times mostly hit an idle cluster. So an attack watches the nodes' states, and
//! strikes when they change: at a new leader, or at an entry that is half replicated. Each case has
//! its own mix of attacks (A. Groce et al., *Swarm testing*, ISSTA 2012).

mod clients;
mod divergence;
mod membership;
mod timers;

use crate::cluster::Cluster;
use crate::protocol::{NodeId, Role};
use crate::random::Random;
use crate::rule::Violation;
use crate::script::{Action, Link, LinkFault, Links, Operation};
use crate::stage::Stage;
use crate::trace::Health;

/// The minimum number of attacks in a case. The maximum is four times as large.
const MIN_ATTACKS: u64 = 12;

/// A few related steps. An attack has a seed of its own, so that it behaves alike when the shrinker
/// has removed others.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attack {
    kind: Kind,
    seed: u64,
}

type Kind = fn(&mut Nemesis<'_, '_>) -> Result<(), Violation>;

const REPAIR: Kind = |it| it.repair();
const CUT_AROUND_MAJORITY: Kind = |it| it.cut_around_majority();
const REQUESTS: Kind = |it| it.await_leader().and_then(|()| it.send_requests());

/// The kinds of attack, each with its first stage and its maximum weight.
const KINDS: &[(Kind, Stage, u64)] = &[
    (REPAIR, Stage::Election, 3),
    (|it| it.fail_over(), Stage::Election, 12),
    (|it| it.partition(), Stage::Election, 3),
    (|it| it.disturb(), Stage::Election, 3),
    (|it| it.hold_message(), Stage::Election, 6),
    (|it| it.pause(), Stage::Election, 1),
    (|it| it.contest_election(), Stage::Election, 5),
    (|it| it.attack_timers(), Stage::Election, 1),
    (REQUESTS, Stage::Replication, 8),
    (|it| it.come_back(), Stage::Replication, 3),
    (|it| it.nominate_lagging_node(), Stage::Replication, 2),
    (|it| it.crash(), Stage::Persistence, 5),
    (|it| it.interrupt(), Stage::Persistence, 4),
    (|it| it.overtake_forwarded_write(), Stage::KeyValue, 2),
    (|it| it.read_after_restart(), Stage::KeyValue, 6),
    (|it| it.read_at_deposed_leader(), Stage::KeyValue, 3),
    (|it| it.read_during_failover(), Stage::KeyValue, 3),
    (|it| it.read_after_power_failure(), Stage::KeyValue, 2),
    (|it| it.retry(), Stage::Sessions, 10),
    (|it| it.retry_after_failover(), Stage::Sessions, 10),
    (|it| it.request_change(), Stage::Membership, 24),
    (|it| it.interrupt_change(), Stage::Membership, 8),
    (|it| it.request_rival_changes(), Stage::Membership, 8),
    (|it| it.replace_leader(), Stage::Membership, 6),
    (|it| it.restart_small_group(), Stage::Membership, 3),
];

/// The attacks that begin with a healthy cluster and take many steps, each with its first stage.
/// A case ends with one of them.
const FINAL_KINDS: &[(Kind, Stage)] = &[
    (|it| it.send_stale_heartbeats(), Stage::Election),
    (|it| it.strand_longer_log(), Stage::Persistence),
    (|it| it.strand_newer_term(), Stage::Persistence),
    (|it| it.lead_after_snapshot(), Stage::Snapshots),
    (|it| it.resurrect_entry(), Stage::KeyValue),
    (|it| it.repeat_read(), Stage::KeyValue),
];

/// The final attacks of the stage `membership`.
const FINAL_CHANGES: &[Kind] =
    &[|it| it.shrink_behind_successor(), |it| it.split_by_configuration()];

/// Draws the attacks of a case.
pub(super) fn draw(stage: Stage, random: &mut Random) -> Vec<Attack> {
    let mut mix = vec![REPAIR, REQUESTS];
    for &(kind, first_stage, weight) in KINDS {
        if stage.includes(first_stage) && !random.one_in(3) {
            mix.extend((0..=random.below(weight)).map(|_| kind));
        }
    }
    let count = MIN_ATTACKS + random.below(3 * MIN_ATTACKS);
    let mut kinds: Vec<Kind> = (0..count).filter_map(|_| random.pick(&mix)).collect();
    if stage == Stage::Availability {
        kinds.push(CUT_AROUND_MAJORITY);
    }
    let mut attacks: Vec<Attack> =
        kinds.into_iter().map(|kind| Attack { kind, seed: random.below(u64::MAX) }).collect();
    if let Some(kind) = random.pick(&final_kinds(stage)) {
        attacks.push(Attack { kind, seed: random.below(u64::MAX) });
    }
    attacks
}

fn final_kinds(stage: Stage) -> Vec<Kind> {
    match stage {
        // Its last cuts must stay.
        Stage::Availability => Vec::new(),
        Stage::Membership => FINAL_CHANGES.to_vec(),
        _ => FINAL_KINDS.iter().filter(|it| stage.includes(it.1)).map(|it| it.0).collect(),
    }
}

impl Attack {
    pub(super) fn run(self, cluster: &mut Cluster<'_>, stage: Stage) -> Result<(), Violation> {
        let timeout_ms = cluster.capabilities.timeout_ms();
        let mut nemesis = Nemesis { cluster, stage, timeout_ms, random: Random::new(self.seed) };
        (self.kind)(&mut nemesis)?;
        nemesis.wait()
    }
}

/// An attack in progress.
struct Nemesis<'a, 'b> {
    cluster: &'a mut Cluster<'b>,
    stage: Stage,
    timeout_ms: u64,
    random: Random,
}

impl Nemesis<'_, '_> {
    // ---- Attacks --------------------------------------------------------------------------------

    fn repair(&mut self) -> Result<(), Violation> {
        self.cluster.apply(Action::Heal(Links::All))?;
        self.revive()
    }

    fn revive(&mut self) -> Result<(), Violation> {
        for node in self.cluster.nodes() {
            match self.cluster.health(node) {
                Health::Down => self.cluster.apply(Action::Start(node))?,
                Health::Paused => self.cluster.apply(Action::Resume(node))?,
                Health::Up => {}
            }
        }
        Ok(())
    }

    /// Leaves the leader in a minority, with uncommitted entries, and waits for its successor.
    /// Repeated, this gives the diverging logs of the paper's figures 7 and 8.
    fn fail_over(&mut self) -> Result<(), Violation> {
        let leader = self.isolate_leader()?;
        if !self.random.one_in(3) {
            self.send_requests()?;
        }
        let is_hurried = self.random.one_in(2);
        self.await_successor(leader, is_hurried)
    }

    /// Lets a leader lose entries to its successor and then lead again, while a message from its
    /// first term is still on the way.
    fn come_back(&mut self) -> Result<(), Violation> {
        let leader = self.isolate_leader()?;
        for key in ['a', 'b'] {
            self.cluster.apply(Action::Request(leader, Operation::Write, key))?;
        }
        // The entries have arrived by then, and the replies have not.
        self.sleep(self.timeout_ms / 16)?;
        let links = self.cluster.network.busy_links();
        if let Some(&link) = links.iter().rfind(|link| link.1 == leader) {
            self.hold_newest(link, self.timeout_ms)?;
        }
        self.await_successor(leader, true)?;
        self.cluster.apply(Action::Heal(Links::All))?;
        let successor = self.leader();
        self.cluster.apply(Action::Request(successor, Operation::Write, 'a'))?;
        self.sleep(self.timeout_ms / 4)?;
        self.time_out(leader)
    }

    /// Leaves the leader in a minority, and returns it.
    fn isolate_leader(&mut self) -> Result<NodeId, Violation> {
        self.await_leader()?;
        let leader = self.leader();
        self.revive()?;
        // Lasting disturbances stay, unless there are cuts to heal.
        if self.cluster.trace.links.last().is_some_and(|(_, _, is_cut)| *is_cut) {
            self.cluster.apply(Action::Heal(Links::All))?;
        }
        let mut side = vec![leader];
        if self.cluster.states.len() >= 5 && !self.random.one_in(3) {
            side.push(self.other_than(leader));
        }
        self.cut(Links::Around(side))?;
        Ok(leader)
    }

    fn await_successor(&mut self, leader: NodeId, is_hurried: bool) -> Result<(), Violation> {
        let term = self.cluster.states[leader.0].term;
        if is_hurried {
            let successor = self.other_than(leader);
            self.time_out(successor)?;
        }
        self.wait_for(3, |it| it.leader().is_some_and(|node| it.states[node.0].term > term))
    }

    fn partition(&mut self) -> Result<(), Violation> {
        let node = self.target();
        let other = self.other_than(node);
        let links = match self.random.below(7) {
            0 => Links::From(node),
            1 => Links::To(node),
            2 => Links::One((node, other)),
            3 => Links::Between(node, other),
            4 => Links::Around(vec![node, other]),
            _ => Links::Around(vec![other]),
        };
        if self.random.one_in(2) {
            self.cluster.apply(Action::Heal(Links::All))?;
        }
        self.cut(links)
    }

    /// Cuts links of a minority, which usually includes the leader, in one or both directions.
    fn cut_around_majority(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let mut node = if self.random.one_in(4) { self.other_than(leader) } else { leader };
        for _ in 0..(self.cluster.states.len() - 1) / 2 {
            if self.random.one_in(3) {
                self.cut(Links::To(node))?;
            } else {
                for other in self.cluster.nodes().filter(|other| *other != node) {
                    for link in [(node, other), (other, node)] {
                        if self.random.one_in(2) {
                            self.cut(Links::One(link))?;
                        }
                    }
                }
            }
            node = self.other_than(node);
        }
        self.sleep(2 * self.timeout_ms)
    }

    fn disturb(&mut self) -> Result<(), Violation> {
        let fault = match self.random.below(6) {
            0 => LinkFault::Lose,
            1 => LinkFault::Delay,
            2 | 3 if !self.cluster.capabilities.ordered_links => LinkFault::Double,
            _ => LinkFault::Reorder,
        };
        let node = self.target();
        let links = match self.random.below(3) {
            0 => Links::All,
            1 => Links::Around(vec![node]),
            _ => Links::Between(node, self.other_than(node)),
        };
        self.cluster.apply(Action::Break(fault, links))
    }

    /// Drops a message, or delays it so that it is stale when it arrives.
    fn hold_message(&mut self) -> Result<(), Violation> {
        if self.random.one_in(2) {
            self.send_requests()?;
            self.wait()?;
        }
        self.wait_for(1, |it| !it.network.busy_links().is_empty())?;
        let links = self.cluster.network.busy_links();
        let Some(link) = self.random.pick(&links) else { return Ok(()) };
        let count = self.cluster.network.in_flight_on(link);
        let nth = 1 + self.random.below(count as u64) as usize;
        if self.cluster.capabilities.ordered_links || self.random.one_in(5) {
            return self.cluster.apply(Action::Drop(link, nth));
        }
        let limit_ms = (self.timeout_ms / 2) << self.random.below(5);
        self.cluster.apply(Action::Hold(link, nth, 1 + self.random.below(limit_ms)))
    }

    fn pause(&mut self) -> Result<(), Violation> {
        let node = self.target();
        self.cluster.apply(Action::Pause(node))
    }

    /// Lets two nodes time out together. One candidate's request to a voter may be late, and the
    /// voter may restart in the meantime.
    fn contest_election(&mut self) -> Result<(), Violation> {
        let voter = self.leader();
        let first = self.other_than(voter);
        let second = self.other_than(voter);
        self.time_out(first)?;
        if second == first {
            return Ok(());
        }
        if self.random.one_in(2) {
            self.cluster.apply(Action::Break(LinkFault::Delay, Links::Around(vec![second])))?;
        }
        self.time_out(second)?;
        if self.stage >= Stage::Persistence && self.random.one_in(2) {
            let term = self.cluster.states[voter.0].term;
            self.wait_for(1, |it| it.states[voter.0].term > term)?;
            self.restart(voter)?;
        }
        Ok(())
    }

    fn send_requests(&mut self) -> Result<(), Violation> {
        if self.stage < Stage::Replication {
            return Ok(());
        }
        let limit = if self.random.one_in(4) { 6 } else { 2 };
        for _ in 0..=self.random.below(limit) {
            let is_leader = |node: &NodeId| self.cluster.states[node.0].role == Role::Leader;
            let leaders: Vec<NodeId> = self.cluster.nodes().filter(is_leader).collect();
            let node = match self.random.pick(&leaders) {
                // This may be a deposed leader.
                Some(node) if self.random.one_in(2) => node,
                Some(_) if !self.random.one_in(4) => self.leader(),
                _ => self.target(),
            };
            let operation = match self.random.below(5) {
                0 | 1 if self.stage >= Stage::KeyValue => Operation::Read,
                2 if self.stage >= Stage::KeyValue => Operation::Cas,
                _ if self.random.one_in(10) => Operation::WriteZero,
                _ => Operation::Write,
            };
            // Concurrent reads need few keys to conflict. Final reads need many to see a loss.
            let keys = if self.stage >= Stage::KeyValue { 2 } else { 6 };
            let key = char::from(b'a' + self.random.below(keys) as u8);
            self.cluster.apply(Action::Request(node, operation, key))?;
            if operation == Operation::Cas {
                self.cluster.apply(Action::Request(node, operation, key))?;
            }
        }
        Ok(())
    }

    /// Lets a node campaign that lacks an entry, before the other followers know it is committed.
    fn nominate_lagging_node(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let node = self.other_than(leader);
        self.cut(Links::Between(leader, node))?;
        self.complete(leader, Operation::Write, 'a')?;
        self.cut(Links::Around(vec![leader]))?;
        self.time_out(node)?;
        self.await_successor(leader, false)
    }

    fn crash(&mut self) -> Result<(), Violation> {
        let victims =
            if self.random.one_in(8) { self.cluster.running() } else { vec![self.target()] };
        for node in victims {
            self.cluster.apply(Action::Crash(node))?;
            if !self.random.one_in(4) {
                self.cluster.apply(Action::Start(node))?;
            }
        }
        Ok(())
    }

    fn interrupt(&mut self) -> Result<(), Violation> {
        let node = self.any_node();
        let lines = self.random.one_in(3).then(|| 1 + self.random.below(4) as usize);
        self.cluster.apply(Action::Interrupt(node, lines))
    }

    // ---- Parts of attacks -----------------------------------------------------------------------

    /// Repairs all faults, lets the leader commit an entry of its term, and returns it.
    fn settle(&mut self) -> Result<NodeId, Violation> {
        self.repair()?;
        self.await_leader()?;
        self.sleep(self.timeout_ms / 3)?;
        Ok(self.leader())
    }

    fn cut(&mut self, links: Links) -> Result<(), Violation> {
        self.cluster.apply(Action::Break(LinkFault::Cut, links))
    }

    fn restart(&mut self, node: NodeId) -> Result<(), Violation> {
        self.cluster.apply(Action::Crash(node))?;
        self.cluster.apply(Action::Start(node))
    }

    /// Sends a request, and returns as soon as it has been served, or after an election timeout.
    fn complete(&mut self, node: NodeId, operation: Operation, key: char) -> Result<(), Violation> {
        let count = self.cluster.clients.count();
        self.cluster.apply(Action::Request(node, operation, key))?;
        self.wait_for(1, |it| it.clients.is_served_after(count))
    }

    // ---- Faults that a program can opt out of ---------------------------------------------------

    fn duplicate(&mut self, link: Link) -> Result<(), Violation> {
        if self.cluster.capabilities.ordered_links {
            return Ok(());
        }
        self.cluster.apply(Action::Break(LinkFault::Double, Links::One(link)))
    }

    fn hold_newest(&mut self, link: Link, duration_ms: u64) -> Result<(), Violation> {
        let count = self.cluster.network.in_flight_on(link);
        if count == 0 || self.cluster.capabilities.ordered_links {
            return Ok(());
        }
        self.cluster.apply(Action::Hold(link, count, duration_ms))
    }

    fn time_out(&mut self, node: NodeId) -> Result<(), Violation> {
        if self.cluster.capabilities.steady_clock {
            return Ok(());
        }
        self.cluster.apply(Action::Timeout(node))
    }

    // ---- Times and targets ----------------------------------------------------------------------

    /// Waits not at all, for the next few events, or for a random time.
    fn wait(&mut self) -> Result<(), Violation> {
        let limit_ms = match self.random.below(8) {
            0 | 1 => return Ok(()),
            2..=4 => {
                let count = self.cluster.trace.events.len() + self.random.below(3) as usize;
                return self.wait_for(1, |it| it.trace.events.len() > count);
            }
            5 | 6 => self.timeout_ms / 3,
            _ => 2 * self.timeout_ms,
        };
        let duration_ms = self.random.below(limit_ms);
        self.sleep(duration_ms)
    }

    fn sleep(&mut self, duration_ms: u64) -> Result<(), Violation> {
        self.cluster.run_until(self.cluster.now_ms + duration_ms, |_| false).map(drop)
    }

    fn await_leader(&mut self) -> Result<(), Violation> {
        self.wait_for(2, |it| it.leader().is_some())
    }

    /// Waits until `is_done` holds, for at most this many election timeouts.
    fn wait_for(
        &mut self,
        timeouts: u64,
        is_done: impl Fn(&Cluster<'_>) -> bool,
    ) -> Result<(), Violation> {
        self.cluster.run_until(self.cluster.now_ms + timeouts * self.timeout_ms, is_done).map(drop)
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(self.random.below(self.cluster.states.len() as u64) as usize)
    }

    /// Returns another member, or `node` if there is none.
    fn other_than(&mut self, node: NodeId) -> NodeId {
        let others: Vec<NodeId> = self.cluster.members().filter(|other| *other != node).collect();
        self.random.pick(&others).unwrap_or(node)
    }

    /// Returns the leader, or any node if there is none.
    fn leader(&mut self) -> NodeId {
        let any = self.any_node();
        self.cluster.leader().unwrap_or(any)
    }

    /// Returns the leader, the node of the latest event, or any node.
    fn target(&mut self) -> NodeId {
        let any = self.any_node();
        let node = match self.random.below(3) {
            0 => self.cluster.leader(),
            1 => self.cluster.trace.events.last().and_then(|event| event.node),
            _ => None,
        };
        node.unwrap_or(any)
    }
}
