//! The channel through which checkers report violations. The first violation ends the run.

use std::time::Duration;

use tenure_workload::Violation;
use tokio::sync::mpsc;

/// A handle with which checkers report violations.
#[derive(Clone)]
pub(crate) struct Report(pub(crate) mpsc::UnboundedSender<Violation>);

impl Report {
    pub(crate) fn fail(&self, checker: &'static str, what: String) {
        self.verdict(Err(Violation::new(checker, what)));
    }

    /// Reports a violation of `checker`, described by `what`, unless `holds` is true.
    pub(crate) fn require(
        &self,
        holds: bool,
        checker: &'static str,
        what: impl FnOnce() -> String,
    ) {
        if !holds {
            self.fail(checker, what());
        }
    }

    pub(crate) fn verdict(&self, verdict: Result<(), Violation>) {
        if let Err(violation) = verdict {
            // The run may have ended.
            let _ = self.0.send(violation);
        }
    }

    /// Awaits `happens`. If it does not complete within `limit`, reports a violation and never
    /// returns.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        checker: &'static str,
        what: &str,
        happens: impl Future<Output = T>,
    ) -> T {
        if let Ok(result) = tokio::time::timeout(limit, Box::pin(happens)).await {
            return result;
        }
        self.fail(checker, format!("not within {limit:?}: {what}"));
        std::future::pending().await
    }
}
