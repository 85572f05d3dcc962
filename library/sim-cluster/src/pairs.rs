//! Finds the pairs of options that a simulator never draws together, for the tests of its draws.
//!
//! The options are read from the `Debug` output of finished plans. So a new field is covered
//! without being listed, and a draw that a later step overwrites does not count.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// The maximum number of values of a field for which each value is an option of its own. For a
/// field with more values, the options are zero and any other number.
const MAX_VALUES: usize = 6;

/// The plans that have an option, with one bit for each plan.
type Plans = Vec<u128>;

/// Compares the pairs of options that occur in `plans` with all pairs, and describes each
/// difference. An option is written `field=value`, where an `Option` has the value `None` or
/// `Some`.
///
/// The fields in `derived` follow from other fields, and are ignored. `impossible` lists the pairs
/// that cannot occur; there, a field without a value stands for all its values. An entry that
/// explains no missing pair is a difference too.
pub fn missing_pairs(
    plans: &[impl Debug],
    derived: &[&str],
    impossible: &[(&str, &str)],
) -> Vec<String> {
    let options = Vec::from_iter(options_of(plans, derived));
    let mut differences = Vec::new();
    let mut unused = BTreeSet::from_iter(impossible);
    for (position, (one, with_one)) in options.iter().enumerate() {
        for (other, with_other) in &options[..position] {
            let is_together = with_one.iter().zip(with_other).any(|(a, b)| a & b != 0);
            if is_together || field_of(one) == field_of(other) {
                continue;
            }
            let explains = |(a, b): &&(&str, &str)| {
                matches(a, one) && matches(b, other) || matches(b, one) && matches(a, other)
            };
            match impossible.iter().find(explains) {
                Some(entry) => drop(unused.remove(entry)),
                None => differences.push(format!("never together: {other} and {one}")),
            }
        }
    }
    differences.extend(unused.into_iter().map(|(a, b)| format!("not impossible: {a} and {b}")));
    differences
}

fn field_of(option: &str) -> &str {
    option.split_once('=').map_or(option, |(field, _)| field)
}

fn matches(pattern: &str, option: &str) -> bool {
    pattern == option || pattern == field_of(option)
}

/// Returns each option of the fields that vary, with the plans that have the option.
fn options_of(plans: &[impl Debug], derived: &[&str]) -> BTreeMap<String, Plans> {
    let texts: Vec<String> = plans.iter().map(|plan| format!("{plan:#?}")).collect();
    let mut values_by_field: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in texts.iter().flat_map(|text| text.lines()) {
        if let Some((field, value)) = line.trim().split_once(": ") {
            values_by_field.entry(field).or_default().push(value.trim_end_matches([',', '(']));
        }
    }
    let mut options: BTreeMap<String, Plans> = BTreeMap::new();
    for (field, values) in values_by_field {
        assert_eq!(values.len(), plans.len(), "each plan has one field {field}");
        let distinct = BTreeSet::from_iter(&values).len();
        if distinct == 1 || derived.contains(&field) {
            continue;
        }
        for (plan, value) in values.into_iter().enumerate() {
            let value = if distinct <= MAX_VALUES || value == "0" { value } else { "other" };
            let with_option = options.entry(format!("{field}={value}")).or_default();
            with_option.resize(plans.len().div_ceil(128), 0);
            with_option[plan / 128] |= 1 << (plan % 128);
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    #[expect(dead_code, reason = "only its `Debug` output is read")]
    struct Plan {
        has_quota: bool,
        crash_us: Option<u64>,
        clients: u64,
    }

    /// Returns plans in which a quota and crashes are drawn from the same stream.
    fn plans() -> Vec<Plan> {
        let plan = |seed: u64| {
            let has_quota = seed.is_multiple_of(2);
            Plan { has_quota, crash_us: has_quota.then_some(seed), clients: seed / 2 }
        };
        (0..200).map(plan).collect()
    }

    #[test]
    fn options_that_share_a_stream_are_found() {
        assert_eq!(
            missing_pairs(&plans(), &[], &[]),
            [
                "never together: crash_us=Some and has_quota=false",
                "never together: crash_us=None and has_quota=true"
            ]
        );
    }

    #[test]
    fn a_missing_pair_needs_an_entry_and_an_entry_needs_a_missing_pair() {
        assert!(missing_pairs(&plans(), &["crash_us"], &[]).is_empty());
        let impossible = [("has_quota", "crash_us"), ("clients=0", "has_quota")];
        let differences = missing_pairs(&plans(), &[], &impossible);
        assert_eq!(differences, ["not impossible: clients=0 and has_quota"]);
    }
}
