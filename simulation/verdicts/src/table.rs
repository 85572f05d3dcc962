//! The verdicts of a batch of runs, for each rule.

use std::collections::BTreeMap;
use std::fmt;

use crate::{Verdict, Verdicts, skips_too_many};

/// The minimum number of runs with a rule's subject from which its share of skipped runs is judged.
/// In fewer runs, a rule that rarely skips would exceed the limit by chance.
const MIN_RUNS: u64 = 25;

/// The number of runs in which each rule passed, failed or was skipped. `Display` prints the table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table {
    rows: BTreeMap<&'static str, Row>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Row {
    passed: u64,
    failed: u64,
    /// The number of skipped runs, by reason.
    reasons: BTreeMap<&'static str, u64>,
}

/// A rule that has skipped more than a fifth of the runs that contain its subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Blind {
    /// The name of the rule.
    pub rule: &'static str,
    /// The number of runs that the rule has skipped.
    pub skipped: u64,
    /// The number of runs that contain the rule's subject.
    pub runs: u64,
}

impl Table {
    /// Creates an empty table for the named `rules`.
    pub fn new(rules: impl IntoIterator<Item = &'static str>) -> Table {
        Table { rows: rules.into_iter().map(|rule| (rule, Row::default())).collect() }
    }

    /// Adds the verdicts of one run. Panics if one of them is for an unknown rule.
    pub fn add(&mut self, verdicts: &Verdicts) {
        for (rule, verdict) in verdicts {
            let row = self.rows.get_mut(rule).expect("every rule has a row");
            match verdict {
                Verdict::Passed => row.passed += 1,
                Verdict::Failed => row.failed += 1,
                Verdict::Skipped(reason) => *row.reasons.entry(reason).or_default() += 1,
            }
        }
    }

    /// Returns the rules that have skipped too many runs. The batch fails if there is one.
    pub fn blind(&self) -> Vec<Blind> {
        self.rows
            .iter()
            .map(|(rule, row)| Blind { rule, skipped: row.skipped(), runs: row.runs() })
            .filter(|it| it.runs >= MIN_RUNS && skips_too_many(it.skipped, it.runs))
            .collect()
    }

    /// Returns the rules that no run has judged. In a large batch, such a rule no longer recognizes
    /// its subject, or the subject is no longer drawn.
    pub fn never_judged(&self) -> Vec<&'static str> {
        let rows = self.rows.iter();
        rows.filter(|(_, row)| row.passed + row.failed == 0).map(|(rule, _)| *rule).collect()
    }
}

impl Row {
    fn skipped(&self) -> u64 {
        self.reasons.values().sum()
    }

    fn runs(&self) -> u64 {
        self.passed + self.failed + self.skipped()
    }

    /// Describes the skipped runs: their share, and the reasons, the most frequent first.
    fn remark(&self) -> String {
        if self.reasons.is_empty() {
            return String::new();
        }
        let mut reasons: Vec<_> = self.reasons.iter().collect();
        reasons.sort_by_key(|&(_, count)| std::cmp::Reverse(count));
        let reasons: Vec<String> =
            reasons.into_iter().map(|(reason, count)| format!("{reason} ({count})")).collect();
        let percent = (100 * self.skipped()).div_ceil(self.runs());
        format!("  {percent} %: {}", reasons.join("; "))
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.rows.keys().map(|rule| rule.len()).max().unwrap_or(0);
        write!(f, "{:width$}  passed  failed skipped", "rule")?;
        for (rule, row) in &self.rows {
            let Row { passed, failed, .. } = row;
            let skipped = row.skipped();
            write!(f, "\n{rule:width$} {passed:7} {failed:7} {skipped:7}{}", row.remark())?;
        }
        Ok(())
    }
}

impl fmt::Display for Blind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Blind { rule, skipped, runs } = self;
        write!(f, "{rule} has skipped {skipped} of the {runs} runs with its subject, over a fifth")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a table in which the rule `limited` has these numbers of runs.
    fn table(passed: u64, skipped: u64) -> Table {
        let mut table = Table::new(["absent", "limited"]);
        for run in 0..passed + skipped {
            let verdict = if run < passed { Verdict::Passed } else { Verdict::Skipped("why") };
            table.add(&Verdicts::from([("limited", verdict)]));
        }
        table
    }

    #[test]
    fn a_rule_that_skips_more_than_a_fifth_of_its_runs_is_blind() {
        assert_eq!(table(80, 20).blind(), []);
        assert_eq!(table(79, 21).blind(), [Blind { rule: "limited", skipped: 21, runs: 100 }]);
    }

    #[test]
    fn a_few_runs_make_no_rule_blind() {
        assert_eq!(table(0, MIN_RUNS - 1).blind(), []);
        assert_eq!(table(0, MIN_RUNS).blind().len(), 1);
    }

    #[test]
    fn a_skipped_run_is_not_judged() {
        assert_eq!(table(1, 1).never_judged(), ["absent"]);
        assert_eq!(table(0, 1).never_judged(), ["absent", "limited"]);
    }

    #[test]
    fn the_table_has_a_row_for_every_rule() {
        let expected = "rule     passed  failed skipped\n\
                        absent        0       0       0\n\
                        limited       3       0       1  25 %: why (1)";
        assert_eq!(table(3, 1).to_string(), expected);
    }
}
