//! The statistics that are printed at the end of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_workload::{Operation, Report};

use crate::plan::{Kind, Moment};

/// The counts of a run's faults and client operations.
#[derive(Default)]
pub(crate) struct Tally {
    faults: BTreeMap<Kind, (u64, Duration)>,
    /// The number of power cuts, by the moment at which they have hit.
    pub(crate) cuts: BTreeMap<Moment, u64>,
    /// The numbers of passed and of skipped checks, by rule.
    checks: BTreeMap<&'static str, (u64, u64)>,
    pub(crate) full_disks_met: u64,
    pub(crate) leaders_moved: Arc<AtomicU64>,
    operations: BTreeMap<&'static str, [u64; 3]>,
}

impl Tally {
    /// Records a fault that has ended. `gap` is the longest time without a successful write during
    /// the round of overlapping faults that included it.
    pub(crate) fn on_fault(&mut self, kind: Kind, gap: Duration) {
        let (count, longest) = self.faults.entry(kind).or_default();
        *count += 1;
        *longest = gap.max(*longest);
    }

    /// Takes the counts of the checks from `report`.
    pub(crate) fn count_checks(&mut self, report: &Report) {
        let checks = report.checks();
        self.checks = checks.iter().map(|(rule, checks)| (rule.name(), checks.counts())).collect();
    }

    /// Counts the clients' operations by kind and outcome.
    pub(crate) fn count(&mut self, operations: &[Operation]) {
        for operation in operations {
            let column =
                operation.was_executed().map_or(2, |was_executed| usize::from(!was_executed));
            self.operations.entry(operation.kind()).or_default()[column] += 1;
        }
    }

    /// Returns the names of the `wanted` kinds of faults that never occurred.
    pub(crate) fn missing(&self, wanted: &[Kind]) -> Vec<&'static str> {
        wanted
            .iter()
            .filter(|kind| !self.faults.contains_key(kind))
            .map(|kind| kind.name())
            .collect()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<36} {:>6}  longest time without an answered write", "fault", "times")?;
        for (kind, (count, gap)) in &self.faults {
            writeln!(f, "{:<36} {count:>6}  {:>6.1} s", kind.name(), gap.as_secs_f64())?;
        }
        for (moment, count) in &self.cuts {
            writeln!(f, "{:<36} {count:>6}", format!("cuts {}", moment.name()))?;
        }
        let moved = self.leaders_moved.load(Ordering::Relaxed);
        writeln!(
            f,
            "full disks that a member has met: {}; leaders moved: {moved}",
            self.full_disks_met
        )?;
        writeln!(f, "{:<36} {:>8} {:>8} {:>8}", "operation", "answered", "refused", "unknown")?;
        for (name, [completed, refused, unknown]) in &self.operations {
            writeln!(f, "{name:<36} {completed:>8} {refused:>8} {unknown:>8}")?;
        }
        writeln!(f, "{:<36} {:>8} {:>8}", "rule", "passed", "skipped")?;
        for (rule, (passed, skipped)) in &self.checks {
            writeln!(f, "{rule:<36} {passed:>8} {skipped:>8}")?;
        }
        Ok(())
    }
}
