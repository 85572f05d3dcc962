//! The order of a migration's steps, and what the operator is told after each outcome.
//!
//! This is a state machine without I/O: [`Importer`](super::Importer) performs its steps, in the
//! command and in the simulator. It keeps ZooKeeper and the cluster from both serving:
//!
//! - Only [`Step::Commit`] can make the cluster serve, and it follows a proved stop of ZooKeeper.
//! - If its outcome is unknown, ZooKeeper stays stopped until a committed fence has settled it.
//! - An earlier run may have died there, so each run begins with such a fence.

/// The way in which a migration is run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Plan {
    /// Whether the members first serve the tree as a trial.
    pub rehearses: bool,
    /// Whether the run ends where it would stop ZooKeeper.
    pub is_dry_run: bool,
}

/// A step of a migration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Settles the outcome of earlier runs.
    Settle,
    /// Reads ZooKeeper's tree, and proves it right.
    Prove,
    /// Imports the tree, logs in at each member, and undoes the import.
    Rehearse,
    /// Imports the tree again, while ZooKeeper serves.
    ImportAhead,
    /// Stops ZooKeeper, proves that, and reads the end of its log.
    Stop,
    /// Imports the sessions, and what has changed.
    ImportRest,
    /// Sends the last request of the import.
    Commit,
    /// Settles the outcome of that request.
    Fence,
    /// Waits until the members serve at each address.
    AwaitService,
    /// Ends the operator's commands and the importing session, before this verdict is given.
    CleanUp(Verdict),
}

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Report {
    /// The step has succeeded. A fence has then found that no import has completed, or ever will.
    Done,
    /// A fence has found that the cluster has taken over.
    HandedOver,
    /// The step has failed or was interrupted. Its requests may still be executed.
    Failed,
}

/// The end of a run, which tells the operator which system may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// ZooKeeper was not touched, and the cluster will not serve.
    Unchanged,
    /// ZooKeeper may have stopped, and the cluster will not serve.
    MayRestart,
    /// The cluster has taken over, but this run has not seen it serve at every address.
    TakenOver,
    /// The cluster has taken over, and serves at every address.
    Served,
    /// ZooKeeper must not be started before a fence has been committed.
    Unknown,
}

/// The state of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    At(Step),
    Ended(Verdict),
}

impl State {
    pub(super) const FIRST: State = State::At(Step::Settle);
}

impl Plan {
    /// Returns the state that follows `step`.
    pub(super) fn after(self, step: Step, report: Report) -> State {
        use Report::{Done, Failed, HandedOver};
        State::At(match (step, report) {
            (Step::Settle, HandedOver) | (Step::AwaitService, Failed) => {
                return State::Ended(Verdict::TakenOver);
            }
            // An operator's command that has not ended may yet stop ZooKeeper.
            (Step::Settle | Step::Fence | Step::CleanUp(_), Failed) => {
                return State::Ended(Verdict::Unknown);
            }
            (Step::AwaitService, Done) => return State::Ended(Verdict::Served),
            (Step::CleanUp(verdict), Done) => return State::Ended(verdict),
            (Step::Settle, Done) => Step::Prove,
            (Step::Prove, Done) if self.rehearses => Step::Rehearse,
            (Step::Prove | Step::Rehearse, Done) => Step::ImportAhead,
            (Step::ImportAhead, Done) if !self.is_dry_run => Step::Stop,
            (Step::Prove | Step::Rehearse, Failed) | (Step::ImportAhead, Done | Failed) => {
                Step::CleanUp(Verdict::Unchanged)
            }
            (Step::Stop, Done) => Step::ImportRest,
            (Step::ImportRest, Done) => Step::Commit,
            // Before the last request has been sent, there is nothing to fence. So ZooKeeper can
            // return even while the cluster has no quorum.
            (Step::Stop | Step::ImportRest, Failed) | (Step::Fence, Done) => {
                Step::CleanUp(Verdict::MayRestart)
            }
            (Step::Commit, Failed) => Step::Fence,
            (Step::Commit, Done) | (Step::Fence, HandedOver) => Step::AwaitService,
            (_, HandedOver) => unreachable!("only a fence reports a hand-over"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each possible run, as its reports and its verdict.
    fn runs(
        plan: Plan,
        state: State,
        past: &[(Step, Report)],
    ) -> Vec<(Vec<(Step, Report)>, Verdict)> {
        let step = match state {
            State::At(step) => step,
            State::Ended(verdict) => return vec![(past.to_vec(), verdict)],
        };
        let is_fence = matches!(step, Step::Settle | Step::Fence);
        let reports = [Report::Done, Report::Failed]
            .into_iter()
            .chain(is_fence.then_some(Report::HandedOver));
        reports
            .flat_map(|it| runs(plan, plan.after(step, it), &[past, &[(step, it)]].concat()))
            .collect()
    }

    #[test]
    fn no_run_lets_both_systems_serve() {
        for (rehearses, is_dry_run) in [(true, true), (true, false), (false, true), (false, false)]
        {
            for (run, verdict) in runs(Plan { rehearses, is_dry_run }, State::FIRST, &[]) {
                let has_begun = |step| run.iter().any(|(it, _)| *it == step);
                let is_done = |step| run.contains(&(step, Report::Done));
                assert!(!has_begun(Step::Commit) || is_done(Step::Stop), "{run:?}");
                if has_begun(Step::Stop) {
                    assert!(!is_dry_run && is_done(Step::Rehearse) == rehearses, "{run:?}");
                    assert_ne!(verdict, Verdict::Unchanged, "{run:?}");
                }
                if matches!(verdict, Verdict::Unchanged | Verdict::MayRestart) {
                    assert!(is_done(Step::Settle), "{run:?}");
                    assert!(!has_begun(Step::Commit) || is_done(Step::Fence), "{run:?}");
                }
            }
        }
    }
}
