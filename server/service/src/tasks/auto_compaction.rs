//! Automatic compaction: the leader compacts the history periodically, on the same schedule as
//! etcd.
//!
//! Every member samples the store's revision over time, so that a new leader can continue where the
//! previous leader stopped.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_store::KeyCommand;
use tokio::time::{Instant, sleep};

use crate::service::Service;

/// The amount of history that automatic compaction retains.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AutoCompaction {
    /// Retains all history: automatic compaction is disabled.
    #[default]
    Off,
    /// Retains at least the history of this most recent period.
    Periodic(Duration),
    /// Retains at least this number of the most recent revisions.
    Revisions(u64),
}

/// Interval between compactions with `AutoCompaction::Revisions`.
const REVISIONS_INTERVAL: Duration = Duration::from_mins(5);
/// Maximum interval between compactions with `AutoCompaction::Periodic`.
const MAX_INTERVAL: Duration = Duration::from_hours(1);
/// Number of times that the revision is sampled in each compaction interval.
const SAMPLES: u32 = 10;

/// Runs automatic compaction for as long as the member runs. Only the leader proposes compactions.
pub(crate) async fn run(service: Service, settings: AutoCompaction) {
    match settings {
        AutoCompaction::Off => {}
        AutoCompaction::Periodic(retention) => {
            let interval = retention.min(MAX_INTERVAL);
            let mut periods = Periods { retention, interval, samples: VecDeque::new(), next: None };
            loop {
                sleep(interval / SAMPLES).await;
                let Ok((state, _)) = service.state().await else { continue };
                if let Some(revision) = periods.sample(Instant::now(), state.revision()) {
                    compact(&service, revision).await;
                }
            }
        }
        AutoCompaction::Revisions(kept) => loop {
            sleep(REVISIONS_INTERVAL).await;
            let Ok((state, _)) = service.state().await else { continue };
            compact(&service, state.revision().saturating_sub_unsigned(kept)).await;
        },
    }
}

/// The schedule of periodic compaction, with the revisions that were sampled during the retention
/// period.
struct Periods {
    retention: Duration,
    interval: Duration,
    /// The sampled revisions with their times, oldest first.
    samples: VecDeque<(Instant, i64)>,
    /// The earliest time for the next compaction; `None` before the first compaction.
    next: Option<Instant>,
}

impl Periods {
    /// Records that the store has `revision` at `now`. Returns the revision to compact to, if a
    /// compaction is due.
    fn sample(&mut self, now: Instant, revision: i64) -> Option<i64> {
        self.samples.push_back((now, revision));
        let is_old = |sample: Option<&(Instant, i64)>| {
            sample.is_some_and(|(at, _)| now.duration_since(*at) >= self.retention)
        };
        while is_old(self.samples.get(1)) {
            self.samples.pop_front();
        }
        let is_due = is_old(self.samples.front()) && self.next.is_none_or(|next| next <= now);
        if !is_due {
            return None;
        }
        let (_, revision) = self.samples.front()?;
        self.next = Some(now + self.interval);
        Some(*revision)
    }
}

async fn compact(service: &Service, revision: i64) {
    if revision <= 0 || !service.shared.leadership.borrow().is_leader {
        return;
    }
    let command = KeyCommand::Compact { revision, physical: false };
    match service.as_member().execute(command, 0).await {
        Ok(_) => tracing::info!(revision, "completed auto compaction"),
        // A client has compacted further, or there is no leader now. The next interval tries again.
        Err(error) => tracing::debug!(revision, %error, "skipped auto compaction"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periodic_compaction_keeps_the_retention_plus_at_most_one_interval() {
        let minutes = |minutes| Duration::from_mins(minutes);
        let mut periods = Periods {
            retention: minutes(120),
            interval: minutes(60),
            samples: VecDeque::new(),
            next: None,
        };
        let start = Instant::now();
        let compactions: Vec<_> = (0..=60)
            .filter_map(|sample: u64| {
                let minute = 6 * sample;
                Some((minute, periods.sample(start + minutes(minute), minute as i64)?))
            })
            .collect();
        assert_eq!(compactions, [(120, 0), (180, 60), (240, 120), (300, 180), (360, 240)]);
        assert!(periods.samples.len() <= 21);
    }
}
