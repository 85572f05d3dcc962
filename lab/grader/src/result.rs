//! The result of a stage or a script.

use std::time::Duration;

use tenure_raft_tester::Run;

/// The result of a stage or a script.
pub(crate) struct StageResult {
    /// The seed that failed, or else the last one; `None` for a script.
    pub(crate) seed: Option<u64>,
    /// The run of that seed. The stage has failed if it violates a rule.
    pub(crate) run: Run,
    /// The number of faults that the run had before it was shrunk.
    pub(crate) original_faults: usize,
    pub(crate) totals: Totals,
    /// The real time of the stage, including the shrinking.
    pub(crate) elapsed: Duration,
}

/// The sums over the seeds that passed.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) passed: usize,
    /// The number of seeds that could not be fully checked.
    pub(crate) inconclusive: usize,
    pub(crate) simulated: Duration,
}

impl Totals {
    pub(crate) fn add(&mut self, run: &Run) {
        self.passed += 1;
        self.inconclusive += usize::from(run.trace.is_inconclusive);
        self.simulated += Duration::from_millis(run.trace.length_ms);
    }
}
