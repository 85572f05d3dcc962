//! The recovery phase, which ends a run: repairs the faults, and checks that the cluster makes
//! progress, first with only a majority of its nodes and then with all of them.

use super::Cluster;
use crate::plan::Ending;
use crate::protocol::{NodeId, Quorum, Role};
use crate::rule::{Rule, Violation};
use crate::script::{Action, Links, Operation};
use crate::stage::Stage;
use crate::trace::Health;

/// The time for each kind of progress, in election timeouts. A leader that decrements nextIndex
/// only once for each heartbeat must pass.
pub(super) const DEADLINE_TIMEOUTS: u64 = 40;
/// The time for which a leader must stay, in election timeouts.
const STABLE_TIMEOUTS: u64 = 2;
/// The key of this phase's writes. Scripts do not use it, so no write here hides a lost write.
pub(super) const PROBE_KEY: char = 'z';

impl Cluster<'_> {
    pub(super) fn recover(&mut self) -> Result<(), Violation> {
        if self.plan.ending == Ending::Stop {
            return Ok(());
        }
        if (self.plan.stage == Stage::Election || self.plan.stage.is_optional())
            && !self.has_states()
        {
            let cause = "n1 has sent no idle with a state, without which no leader can be seen";
            return Err(self.violation(Rule::Protocol, cause.to_owned()));
        }
        if self.plan.stage == Stage::Availability {
            self.await_connected_majority()?;
        }
        if !self.network.faults.is_empty() {
            self.apply(Action::Heal(Links::All))?;
        }
        // After an interrupted membership change, it is not known which nodes are a quorum.
        let needs_all = self.plan.stage == Stage::Membership;
        self.revive(if needs_all { self.plan.nodes } else { self.quorum_size() })?;
        if self.running().len() < self.plan.nodes {
            self.await_progress()?;
            self.revive(self.plan.nodes)?;
        }
        self.await_progress()?;
        match self.plan.stage {
            Stage::Snapshots => self.await_compaction()?,
            Stage::Sessions => self.await_retries()?,
            Stage::Membership => self.await_changes()?,
            _ => {}
        }
        if self.plan.stage >= Stage::KeyValue {
            self.await_response(Operation::WriteZero, PROBE_KEY)?;
            self.await_response(Operation::Read, PROBE_KEY)?;
            // Of three in a row, two match and one does not.
            (0..3).try_for_each(|_| self.await_response(Operation::Cas, PROBE_KEY))?;
        }
        for key in self.clients.keys() {
            self.await_response(Operation::Read, key)?;
        }
        if self.has_states() {
            self.await_catch_up()?;
            self.await_application()?;
            self.await_stable_leader()?;
        }
        if self.plan.ending == Ending::Steady {
            self.check_steady_state()?;
        }
        Ok(())
    }

    /// Returns the number of nodes that can both elect and commit.
    pub(crate) fn quorum_size(&self) -> usize {
        let size = |quorum| self.capabilities.quorum_size(quorum, self.plan.nodes);
        size(Quorum::Election).max(size(Quorum::Commit))
    }

    /// Starts and resumes nodes until `count` are running.
    fn revive(&mut self, count: usize) -> Result<(), Violation> {
        for node in self.nodes() {
            match self.health(node) {
                _ if self.running().len() >= count => break,
                Health::Down => self.apply(Action::Start(node))?,
                Health::Paused => self.apply(Action::Resume(node))?,
                Health::Up => {}
            }
        }
        Ok(())
    }

    fn await_progress(&mut self) -> Result<(), Violation> {
        let is_elected = |it: &Self| !it.has_states() || it.accepted_term().is_some();
        if !self.run_until(self.deadline_ms(), is_elected)? {
            return Err(
                self.stalled(&format!("there is no leader whom all follow: {}", self.roles()))
            );
        }
        if self.plan.stage >= Stage::Replication {
            self.await_response(Operation::Write, PROBE_KEY)?;
        }
        Ok(())
    }

    pub(super) fn roles(&self) -> String {
        let describe = |node: NodeId| {
            let state = &self.states[node.0];
            let role = format!("{:?}", state.role).to_lowercase();
            let timer = if self.next_tick_ms(node).is_some() { "" } else { " without a timer" };
            format!("{node} is a {role} in term {}{timer}", state.term)
        };
        self.running().into_iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    /// Describes how far `node` is, and how far the leader takes it to be.
    fn progress_of(&self, node: NodeId) -> String {
        let state = &self.states[node.0];
        let leaders_view = self.leader().and_then(|leader| {
            let next = self.states[leader.0].next_index.get(&node)?;
            let matched = self.states[leader.0].match_index.get(&node)?;
            Some(format!(", and {leader} has nextIndex {next} and matchIndex {matched} for it"))
        });
        format!(
            "it has commitIndex {} and last index {}{}",
            state.commit_index,
            state.last_index(),
            leaders_view.unwrap_or_default()
        )
    }

    /// Returns the leader's term, if all other running members are followers in that term.
    pub(super) fn accepted_term(&self) -> Option<u64> {
        let leader = self.leader()?;
        let term = self.states[leader.0].term;
        let follows = |node: NodeId| {
            let state = &self.states[node.0];
            node == leader || (state.role == Role::Follower && state.term == term)
        };
        self.members().filter(|node| self.health(*node) == Health::Up).all(follows).then_some(term)
    }

    /// Sends new requests until one succeeds.
    pub(super) fn await_response(
        &mut self,
        operation: Operation,
        key: char,
    ) -> Result<(), Violation> {
        let deadline_ms = self.deadline_ms();
        let count = self.clients.count();
        let guesses = self.leader().into_iter().chain(self.running().into_iter().cycle());
        for guess in guesses {
            let node = self.leader().filter(|_| self.has_states()).unwrap_or(guess);
            self.apply(Action::Request(node, operation, key))?;
            let retry_ms = self.now_ms + 2 * self.capabilities.timeout_ms();
            if self.run_until(retry_ms, |it| it.clients.is_served_after(count))? {
                break;
            }
            if self.now_ms >= deadline_ms {
                let last = self.clients.describe_last();
                return Err(self.stalled(&format!("no request succeeds: {last}")));
            }
        }
        Ok(())
    }

    fn await_catch_up(&mut self) -> Result<(), Violation> {
        let target = self.states.iter().map(|state| state.commit_index).max().unwrap_or(0);
        if target == 0 && self.plan.stage >= Stage::Replication {
            let cause = "a write has succeeded, but no node's state has a commit_index above 0";
            return Err(self.violation(Rule::Protocol, cause.to_owned()));
        }
        let behind = |it: &Self| it.members().find(|node| it.states[node.0].commit_index < target);
        let deadline_ms = self.deadline_ms();
        let mut term = None;
        while let Some(node) = behind(self) {
            if self.now_ms >= deadline_ms {
                let progress = self.progress_of(node);
                let symptom = format!("{node} has not committed entry {target}: {progress}");
                return Err(self.stalled(&symptom));
            }
            self.run_until(self.now_ms + self.capabilities.timeout_ms(), |it| {
                behind(it).is_none()
            })?;
            // A new leader learns the commit index only by committing an entry (paper §5.4.2).
            let is_new_term = std::mem::replace(&mut term, self.accepted_term()) != term;
            if is_new_term && behind(self).is_some() && self.plan.stage >= Stage::Replication {
                self.await_response(Operation::Write, PROBE_KEY)?;
            }
        }
        Ok(())
    }

    fn await_application(&mut self) -> Result<(), Violation> {
        let target = self.members().map(|node| self.states[node.0].commit_index).min().unwrap_or(0);
        let behind = |it: &Self| it.members().find(|node| it.states[node.0].last_applied < target);
        self.run_until(self.deadline_ms(), |it| behind(it).is_none())?;
        let Some(node) = behind(self) else { return Ok(()) };
        let applied = self.states[node.0].last_applied;
        let symptom =
            format!("{node} has committed entry {target}, but its lastApplied is {applied}");
        Err(self.stalled(&symptom))
    }

    fn await_stable_leader(&mut self) -> Result<(), Violation> {
        let deadline_ms = self.deadline_ms();
        let stable_ms = STABLE_TIMEOUTS * self.capabilities.timeout_ms();
        while self.now_ms < deadline_ms {
            let term = self.accepted_term();
            let changes =
                self.run_until(self.now_ms + stable_ms, |it| it.accepted_term() != term)?;
            if term.is_some() && !changes {
                return Ok(());
            }
        }
        Err(self.stalled(&format!("no leader keeps all its followers for {stable_ms} ms")))
    }

    fn await_compaction(&mut self) -> Result<(), Violation> {
        let Some(threshold) = self.plan.snapshot_entries else { return Ok(()) };
        // A node may keep some entries for slow followers, and may compact a little later.
        let limit = 3 * threshold;
        let kept = |it: &Self, node: NodeId| {
            it.states[node.0].commit_index.saturating_sub(it.states[node.0].snapshot_index)
        };
        let too_long = |it: &Self| it.members().find(|node| kept(it, *node) > limit);
        self.run_until(self.deadline_ms(), |it| too_long(it).is_none())?;
        let Some(node) = too_long(self) else { return Ok(()) };
        let cause = format!(
            "{node} keeps {} committed entries in its log, although snapshot_entries is {threshold}",
            kept(self, node)
        );
        self.report(vec![(Rule::LogCompaction, cause)])
    }

    pub(super) fn deadline_ms(&self) -> u64 {
        self.now_ms + DEADLINE_TIMEOUTS * self.capabilities.timeout_ms()
    }

    pub(super) fn stalled(&self, symptom: &str) -> Violation {
        let cause = format!(
            "after {DEADLINE_TIMEOUTS} election timeouts with a healthy network and {} of {} nodes \
             running, {symptom}",
            self.running().len(),
            self.plan.nodes
        );
        self.violation(Rule::Liveness, cause)
    }
}
