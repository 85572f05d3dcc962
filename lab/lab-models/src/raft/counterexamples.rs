//! The shortest known run in which each switch violates a guarantee of Raft.
//!
//! `counterexamples.txt` has the runs. The program `tools/counterexamples` searches for shorter
//! ones, and replaces those that a change of the model or the tester has invalidated.

use tenure_raft_tester::{Plan, Rule, parse_script};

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
    /// Returns the shortest known counterexample of `switch`. A test checks that each has one.
    pub fn of(switch: Switch) -> Option<Counterexample> {
        let text =
            RUNS.split("\n\n").find_map(|it| it.strip_prefix(switch.name())?.strip_prefix(": "));
        let (rule, text) = text?.split_once('\n')?;
        let (settings, script) = text.split_once('\n').unwrap_or((text, ""));
        let setting = |name: &str| {
            settings.split(", ").find_map(|it| it.strip_prefix(name)?.trim().parse::<u64>().ok())
        };
        let nodes = setting("nodes")? as usize;
        let plan = Plan {
            snapshot_entries: setting("snapshot_entries"),
            steps: parse_script(script, nodes).ok()?,
            ignored: Rule::INVARIANTS.to_vec(),
            ..Plan::new(nodes, setting("seed")?, setting("length_ms")?)
        };
        let rule = Rule::GUARANTEES.into_iter().find(|it| it.name() == rule)?;
        Some(Counterexample { rule, plan })
    }

    /// Returns the paragraph of `counterexamples.txt` that makes this the run of `switch`.
    pub fn to_text(&self, switch: Switch) -> String {
        let Plan { nodes, seed, length_ms, snapshot_entries, steps, .. } = &self.plan;
        let snapshots = snapshot_entries.map(|count| format!(", snapshot_entries {count}"));
        let header = format!(
            "{}: {}\nnodes {nodes}, seed {seed}, length_ms {length_ms}{}\n",
            switch.name(),
            self.rule.name(),
            snapshots.unwrap_or_default()
        );
        steps.iter().fold(header, |text, step| text + &step.to_string() + "\n")
    }
}
