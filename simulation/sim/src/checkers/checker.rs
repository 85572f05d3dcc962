//! The `Checker` trait, and the context in which a checker runs.

use tenure_sim_cluster::history::History;

use super::judge::Judge;
use super::violation::CheckResult;
use crate::observation::Observation;
use crate::plan::Plan;

/// The context in which a checker sees an observation: the simulated time, the run's parameters,
/// and the facts accumulated from earlier observations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment<'a> {
    /// The simulated time of the observation, in microseconds.
    pub(crate) at_us: u64,
    /// The parameters of the run.
    pub(crate) plan: &'a Plan,
    /// The state accumulated from all earlier observations.
    pub(crate) history: &'a History,
    /// The recorder of the run's checks.
    pub(crate) judge: &'a Judge,
}

/// A checker of one rule, or of a few related rules. It sees only the run's parameters and the
/// run's observable events (observations) so far.
pub(crate) trait Checker {
    /// Checks one observable event of the run. Events that do not concern the checker's rules are
    /// ignored.
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult;
}
