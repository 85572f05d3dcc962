//! The shortest known run in which each basic mistake violates a guarantee of Raft.
//!
//! `counterexamples.txt` has the runs. The program `tools/counterexamples` searches for shorter
//! ones, and replaces those that a change of the model or the tester has invalidated.

use tenure_raft_tester::{Plan, Rule};

use super::switch::Switch;

const RUNS: &str = include_str!("counterexamples.txt");

/// A run that passes without a switch, and fails with it.
pub struct Counterexample {
    /// The guarantee that the run violates.
    pub rule: Rule,
    /// The run. The rules of figure 2 are not checked, so that it continues until the harm is done.
    pub plan: Plan,
}

impl Counterexample {
    /// Returns the shortest known counterexample of `switch`. Each of [`Switch::BASIC`] has one.
    pub fn of(switch: Switch) -> Option<Counterexample> {
        let text =
            RUNS.split("\n\n").find_map(|it| it.strip_prefix(switch.name())?.strip_prefix(": "));
        let (rule, text) = text?.split_once('\n')?;
        let plan = Plan { ignored: Rule::INVARIANTS.to_vec(), ..text.parse().ok()? };
        let rule = Rule::GUARANTEES.into_iter().find(|it| it.name() == rule)?;
        Some(Counterexample { rule, plan })
    }

    /// Returns the paragraph of `counterexamples.txt` that makes this the run of `switch`.
    pub fn to_text(&self, switch: Switch) -> String {
        format!("{}: {}\n{}", switch.name(), self.rule.name(), self.plan)
    }
}
