//! A test case: the cluster and the attacks that a stage and a seed determine.

use super::nemesis::{self, Attack};
use crate::cluster::{Cluster, follow_script};
use crate::plan::{Ending, Plan};
use crate::program::Program;
use crate::random::Random;
use crate::rule::{Rule, Violation};
use crate::stage::Stage;
use crate::trace::Trace;

/// The interval between the seeds that have no faults, and test the steady state instead.
const STEADY_INTERVAL: u64 = 20;
/// The first of those seeds.
const FIRST_STEADY_SEED: u64 = 4;

/// A cluster, and a list of attacks that choose their times and targets during the run.
#[derive(Clone, Debug)]
pub struct Case {
    /// The parameters of the run, without steps.
    pub(super) plan: Plan,
    pub(super) attacks: Vec<Attack>,
}

/// A trace, and the plan that reproduces it.
pub struct Run {
    /// The plan.
    pub plan: Plan,
    /// The trace.
    pub trace: Trace,
}

impl Run {
    /// Plays a script. The run's plan has the steps as they were executed, at their actual times.
    pub fn of_script(program: &mut dyn Program, plan: &Plan) -> Run {
        Run::record(program, plan, follow_script)
    }

    fn record(
        program: &mut dyn Program,
        plan: &Plan,
        script: impl FnOnce(&mut Cluster<'_>) -> Result<(), Violation>,
    ) -> Run {
        let mut executed = Plan { election_timeout_ms: None, ..plan.clone() };
        let trace = Cluster::run(program, plan, |cluster| {
            let result = script(cluster);
            executed.steps.clone_from(&cluster.trace.steps);
            // A violation happens within a millisecond, which the script must include.
            executed.length_ms = cluster.now_ms + u64::from(result.is_err());
            result
        });
        Run { plan: executed, trace }
    }

    /// Returns the rule that the run violates, if any.
    pub fn violated(&self) -> Option<Rule> {
        self.trace.violation.as_ref().map(|violation| violation.rule)
    }
}

impl Case {
    /// Returns the case of a seed, which does not check the `ignored` rules.
    pub fn new(stage: Stage, seed: u64, ignored: &[Rule]) -> Case {
        let mut random = Random::keyed(&[stage as u64, seed]);
        let has_changes = stage == Stage::Membership;
        // An even number of nodes shows whether half of them count as a majority.
        let sizes = if has_changes { [2, 3, 3, 4, 4, 5, 5, 5] } else { [3, 3, 3, 3, 3, 4, 5, 5] };
        let nodes = sizes[random.below(8) as usize];
        let has_snapshots =
            stage == Stage::Snapshots || (stage >= Stage::KeyValue && random.one_in(2));
        let plan = Plan {
            snapshot_entries: has_snapshots.then(|| 2 + random.below(4)),
            stage,
            voters: has_changes.then(|| 1 + random.below(nodes as u64) as usize),
            ending: Ending::Recover,
            ignored: ignored.to_vec(),
            ..Plan::new(nodes, seed, 0)
        };
        if seed % STEADY_INTERVAL == FIRST_STEADY_SEED {
            let plan = Plan { ending: Ending::Steady, snapshot_entries: None, ..plan };
            return Case { plan, attacks: Vec::new() };
        }
        Case { plan, attacks: nemesis::draw(stage, &mut random) }
    }

    /// Returns the same case with this number of nodes, which must be at least 1.
    #[must_use]
    pub fn with_nodes(mut self, nodes: usize) -> Case {
        assert!(nodes > 0, "a cluster has a node");
        self.plan.nodes = nodes;
        self.plan.voters = self.plan.voters.map(|voters| voters.min(nodes));
        self
    }

    /// Runs the case. The returned plan has the steps that the attacks took.
    pub fn run(&self, program: &mut dyn Program) -> Run {
        self.clone().run_and_trim(program)
    }

    /// Runs the case, and removes the attacks that come after a violation.
    pub(super) fn run_and_trim(&mut self, program: &mut dyn Program) -> Run {
        let mut attacks = self.attacks.iter();
        let run = Run::record(program, &self.plan, |cluster| {
            attacks.try_for_each(|attack| attack.run(cluster, self.plan.stage))
        });
        self.attacks.truncate(self.attacks.len() - attacks.len());
        run
    }
}
