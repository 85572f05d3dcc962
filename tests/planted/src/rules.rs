//! Checks that every rule of a simulator has a planted fault to prove it.

use std::path::Path;
use std::process::Command;

use crate::fault::Fault;
use crate::tree::Simulator;

/// The `rule` of the faults that the members' own assertions find.
const ASSERTION: &str = "assertion";

/// Compares the rules that the simulator in `binary` lists with those that `faults` name. Fails if
/// a rule has no fault, or if a fault names an unknown rule.
pub fn check(binary: &Path, simulator: Simulator, faults: &[Fault]) -> Result<(), String> {
    let mut command = Command::new(binary);
    command.args((simulator == Simulator::Core).then_some("sim")).arg("--rules");
    let output = command.output().map_err(|error| format!("{}: {error}", binary.display()))?;
    let gaps = gaps(&String::from_utf8_lossy(&output.stdout), faults);
    if gaps.is_empty() { Ok(()) } else { Err(gaps.join("\n")) }
}

/// Describes the differences between `faults` and `listing`, which has one rule in each line.
fn gaps(listing: &str, faults: &[Fault]) -> Vec<String> {
    let named: Vec<&str> = faults.iter().filter_map(|fault| fault.rule.as_deref()).collect();
    let unproven = listing.lines().filter(|line| !named.contains(line));
    let mut gaps: Vec<String> =
        unproven.map(|rule| format!("no planted fault names the rule {rule}")).collect();
    let is_listed = |rule| listing.lines().any(|line| line == rule);
    let unknown = named.iter().filter(|&&rule| rule != ASSERTION && !is_listed(rule));
    gaps.extend(unknown.map(|rule| format!("a fault names the unknown rule {rule}")));
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_without_a_fault_and_a_fault_without_a_rule_are_reported() {
        let faults = ["calm", "assertion", "gone"]
            .map(|rule| Fault { rule: Some(rule.to_owned()), ..Fault::default() });
        assert_eq!(
            gaps("calm\nprogress\n", &faults),
            ["no planted fault names the rule progress", "a fault names the unknown rule gone"]
        );
    }
}
