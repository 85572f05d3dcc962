//! Checks the guarantees of watches:
//!
//! - Ordered: events arrive in the order of their revisions.
//! - Unique: each event arrives once.
//! - Reliable: no event is missing, and a compaction does not cancel the watch of a client that
//!   reads every response at once.
//! - Atomic: the events of one revision arrive together.
//! - Resumable: a new watch that begins where the last one ended continues without a gap. The rules
//!   above check this too.
//! - Bookmarkable: progress notifications are true.
//!
//! The expected events come from the model, which executes the committed log.

use std::collections::BTreeMap;

use tenure_raft::{Event, NodeId};
use tenure_store::EventKind;
use tenure_store::watch::{WatchBody, WatchResponse};

use super::model::Model;
use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::rule::Rule;
use crate::workload::{Change, change_of, next_after};

/// The progress of one watching client.
#[derive(Clone, Debug)]
struct Watcher {
    keys: [u8; 2],
    /// The first revision that the client has not received yet.
    next: i64,
    /// Whether the creation of the client's current watch has been confirmed.
    is_created: bool,
    /// The member that serves the client's current watch.
    member: NodeId,
    /// Whether the client's current watch must survive compactions. If so, the checker reports its
    /// cancellation by a compaction as a violation.
    must_last: bool,
}

/// Checks that each watching client receives exactly the events that the reference model of the
/// store predicts.
#[derive(Clone, Default, Debug)]
pub(crate) struct Watches {
    model: Model,
    watchers: BTreeMap<usize, Watcher>,
}

impl Checker for Watches {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Workload(Activity::Committed {
                time,
                begins_term,
                caller,
                content,
                ..
            }) if moment.plan.watchers > 0 => {
                self.model.value_bytes = moment.plan.clients.value_bytes;
                self.model.on_time(time.0, *begins_term);
                self.model.take(*caller, content, time.0);
            }
            &Observation::Workload(Activity::WatchBegun {
                watcher,
                member,
                keys,
                must_last,
                ..
            }) => {
                let next = self.watchers.get(&watcher).map_or(1, |known| known.next);
                let begun = Watcher { keys, next, is_created: false, member, must_last };
                self.watchers.insert(watcher, begun);
            }
            // The member does not know the changes between its old state and the snapshot, so it
            // may cancel its watches as compacted.
            Observation::Raft { member, event: Event::SnapshotInstalled { .. } } => {
                let there =
                    self.watchers.values_mut().filter(|watcher| watcher.member == member.id());
                there.for_each(|watcher| watcher.must_last = false);
            }
            Observation::Workload(Activity::WatchTold { watcher, response }) => {
                if let Some(known) = self.watchers.get_mut(watcher) {
                    known.check(
                        moment.judge,
                        &format!("watcher {watcher}"),
                        response,
                        &self.model,
                    )?;
                    known.next = next_after(known.next, response);
                    known.is_created = true;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Watcher {
    fn check(
        &self,
        judge: &Judge,
        who: &str,
        response: &WatchResponse,
        model: &Model,
    ) -> CheckResult {
        let until = response.revision.unwrap_or(0);
        let [first, last] = self.keys;
        let happened = || model.changes(first..=last, self.next..=until);
        match &response.body {
            WatchBody::Created if !self.is_created => {
                judge.pass(Rule::WatchCreated);
                Ok(())
            }
            WatchBody::Events { events, .. } if self.is_created => {
                let told = events.iter().map(|event| {
                    let kind = if event.is_delete { EventKind::Delete } else { EventKind::Put };
                    change_of(&tenure_store::Event { kind, kv: event.kv })
                });
                let told: Vec<Change> = told.collect::<Option<_>>().unwrap_or_default();
                check_told(judge, who, &told, self.next, until, &happened())
            }
            WatchBody::Progress if self.is_created => check_nothing(judge, who, until, &happened()),
            WatchBody::Compacted { compact_revision } if self.is_created => {
                judge.require(Rule::WatchReliable, !self.must_last, || {
                    format!(
                        "{who} has read everything, \
                         and the compaction at {compact_revision} ends its watch"
                    )
                })?;
                check_forgotten(judge, who, self.next, *compact_revision, model.compact_revision())
            }
            body => judge.require(Rule::WatchCreated, false, || format!("{who} is told {body:?}")),
        }
    }
}

/// Checks that the events `told`, which a watcher has received, are exactly the events `happened`
/// that the model has for the revisions from `next` to `until`.
fn check_told(
    judge: &Judge,
    who: &str,
    told: &[Change],
    next: i64,
    until: i64,
    happened: &[Change],
) -> CheckResult {
    judge.require(Rule::WatchOrdered, told.is_sorted_by_key(|&(revision, ..)| revision), || {
        format!("{who} is told of {told:?}, out of order")
    })?;
    judge.require(
        Rule::WatchUnique,
        told.iter().all(|&(revision, ..)| revision >= next) && !has_twins(told),
        || format!("{who} has been told of all before {next}, and is told of {told:?}"),
    )?;
    let missing: Vec<&Change> = happened.iter().filter(|change| !told.contains(change)).collect();
    let is_torn = |missing: &&Change| told.iter().any(|other| other.0 == missing.0);
    judge.require(Rule::WatchAtomic, !missing.iter().any(is_torn), || {
        format!("{who} is told of a part of a revision, without {missing:?}")
    })?;
    judge.require(Rule::WatchReliable, missing.is_empty() && told.len() == happened.len(), || {
        format!(
            "{who} is told up to {until} of {told:?}, and {happened:?} has happened since {next}"
        )
    })
}

/// Checks a progress notification for the revision `until`: `happened`, the undelivered events up
/// to that revision, must be empty.
fn check_nothing(judge: &Judge, who: &str, until: i64, happened: &[Change]) -> CheckResult {
    judge.require(Rule::WatchBookmarkable, happened.is_empty(), || {
        format!(
            "{who} is told that there is nothing else up to {until}, \
             and has not heard of {happened:?}"
        )
    })
}

/// Checks a watch that is cancelled as compacted. The reported compact revision `said` must be
/// above `next`, the first revision that the watcher needs, and at most the model's compact
/// revision `compacted`.
fn check_forgotten(judge: &Judge, who: &str, next: i64, said: i64, compacted: i64) -> CheckResult {
    judge.require(Rule::WatchReliable, next < said && said <= compacted, || {
        format!(
            "{who} goes on at {next} and is told that all before {said} is forgotten; \
             that is {compacted}"
        )
    })
}

fn has_twins(told: &[Change]) -> bool {
    told.iter().enumerate().any(|(place, change)| told[..place].contains(change))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict_of(told: &[Change], happened: &[Change]) -> Option<&'static str> {
        check_told(&Judge::default(), "one", told, 5, 9, happened)
            .err()
            .map(|violation| violation.checker)
    }

    #[test]
    fn each_violated_watch_guarantee_is_reported_by_name() {
        let [five, six, also_six, seven] = [(5, 0, None), (6, 0, None), (6, 1, None), (7, 0, None)];
        let all = [five, six, also_six, seven];
        assert_eq!(verdict_of(&all, &all), None);
        assert_eq!(
            verdict_of(&[six, also_six, five, seven], &all),
            Some(Rule::WatchOrdered.name())
        );
        assert_eq!(verdict_of(&[(4, 0, None), five], &[five]), Some(Rule::WatchUnique.name()));
        assert_eq!(verdict_of(&[five, five], &[five]), Some(Rule::WatchUnique.name()));
        assert_eq!(verdict_of(&[five, six, seven], &all), Some(Rule::WatchAtomic.name()));
        assert_eq!(verdict_of(&[five, seven], &all), Some(Rule::WatchReliable.name()));
        assert_eq!(verdict_of(&[five], &[]), Some(Rule::WatchReliable.name()));
        assert!(check_nothing(&Judge::default(), "one", 9, &[five]).is_err());
        assert!(check_forgotten(&Judge::default(), "one", 5, 6, 6).is_ok());
        assert!(
            check_forgotten(&Judge::default(), "one", 5, 5, 6).is_err()
                && check_forgotten(&Judge::default(), "one", 5, 7, 6).is_err()
        );
    }
}
