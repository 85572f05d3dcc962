//! Compares two runs of the same plan.

use serde_json::Value;

use crate::protocol::quote_difference;
use crate::rule::{Rule, Violation};
use crate::trace::Trace;

/// Returns the first line of output in which two runs of the same plan differ, as a violation of
/// [`Rule::Determinism`]. The order of the keys in a JSON object, and stderr, may differ.
pub fn compare_runs(first: &Trace, second: &Trace) -> Option<Violation> {
    first.exchanges.iter().zip(&second.exchanges).find_map(|(one, other)| {
        (0..one.output.len().max(other.output.len())).find_map(|position| {
            let [ours, theirs] = [one, other]
                .map(|exchange| exchange.output.get(position).map_or("nothing", String::as_str));
            if ours == theirs || parse(ours) == parse(theirs) {
                return None;
            }
            let [ours, theirs] = quote_difference(ours, theirs);
            let cause = format!(
                "{} got the same inputs twice, but line {} of its output was first {ours} and \
                 then {theirs}",
                one.node,
                one.first_line + position
            );
            Some(Violation { at_ms: one.at_ms, rule: Rule::Determinism, cause })
        })
    })
}

/// Returns `None` for all invalid lines, which are errors whatever their text.
fn parse(line: &str) -> Option<Value> {
    serde_json::from_str(line).ok()
}
