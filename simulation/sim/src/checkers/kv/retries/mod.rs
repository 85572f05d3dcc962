//! Checks the fate of each attempt of an exactly-once write: in a state without faults, and at the
//! member that responds.
//!
//! The checker remembers every execution, and forgets nothing. It does not predict a fate, but asks
//! whether the executions before the entry justify it. The checker `operations` compares the
//! content of a replay with the first result.

mod keys;
mod sessions;

use std::collections::BTreeMap;

use tenure_store::Caller;

use self::keys::KeyRecord;
use self::sessions::SessionRecord;
use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::rule::Rule;
use crate::workload::{Attempt, Content, Fate, OperationId, WriteName};

/// The facts of a committed entry that decide the fate of an attempt.
#[derive(Clone, Debug)]
struct Entry {
    index: u64,
    time_us: u64,
    /// The user who has proposed the entry, if authentication was enabled.
    user: Option<String>,
    /// The fate without faults, if the entry can be traced to an exactly-once write.
    fate: Option<Fate>,
}

/// The conclusions about one attempt from the executions before its entry.
#[derive(Clone, Copy, Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Past {
    /// Whether this write was executed, however long ago.
    was_executed: bool,
    /// Whether that execution must still keep the write from being executed.
    is_protected: bool,
    /// Whether the write may be refused as too old.
    may_be_too_old: bool,
    /// Whether the same user has used the name for another request, however long ago.
    was_taken: bool,
    /// Whether that request must still hold the name.
    is_taken: bool,
    /// Whether the space certainly has no room for a new key of this user.
    is_full: bool,
    /// Whether the space may have no room for it.
    may_be_full: bool,
}

impl Past {
    /// Returns the rules that concern an attempt with this past and `fate`, and whether each holds.
    fn verdicts(self, fate: Fate) -> Vec<(Rule, bool)> {
        let refusal =
            if self.is_protected { Rule::RetryIsReplayed } else { Rule::NewWriteAccepted };
        match fate {
            Fate::First | Fate::Unmarked | Fate::OverQuota => vec![
                (Rule::ExecutedAtMostOnce, !self.is_protected),
                (Rule::MismatchRefused, !self.is_taken),
                (Rule::RetryIsReplayed, fate != Fate::Unmarked),
                (Rule::KeySpace, !self.is_full),
            ],
            Fate::Replay => vec![(Rule::MismatchRefused, self.was_executed)],
            Fate::Reused => vec![(refusal, self.was_taken)],
            Fate::TooOld => vec![(refusal, self.may_be_too_old)],
            Fate::Full => {
                vec![
                    (Rule::RetryIsReplayed, !self.is_protected),
                    (Rule::KeySpace, self.may_be_full),
                ]
            }
            Fate::NoSpace => {
                vec![(Rule::RetryIsReplayed, !self.is_protected || self.may_be_too_old)]
            }
            // The checker `permissions` judges this.
            Fate::Denied => Vec::new(),
        }
    }
}

/// Records the executions of exactly-once writes, and checks each attempt against them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Retries {
    names: BTreeMap<OperationId, WriteName>,
    /// The committed entries since the first exactly-once write began, in order.
    entries: Vec<Entry>,
    sessions: BTreeMap<i64, SessionRecord>,
    keys: KeyRecord,
}

impl Checker for Retries {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let Observation::Workload(activity) = observation else { return Ok(()) };
        match *activity {
            Activity::Invoked { operation, name: Some(name), .. } => {
                self.names.insert(operation, name);
                Ok(())
            }
            Activity::Committed { entry, time, caller, content, .. } if !self.names.is_empty() => {
                let user = match caller {
                    Some(Caller::User { name, .. }) => Some(name.clone()),
                    Some(Caller::Member | Caller::Etcd { .. }) | None => None,
                };
                let entry = Entry { index: entry.index.0, time_us: time.0, user, fate: None };
                if let Content::Operation(id, _, Some(attempt)) = *content {
                    return self.on_attempt(moment.judge, id, attempt, entry);
                }
                self.entries.push(entry);
                Ok(())
            }
            Activity::Responded { operation, attempt: Some((index, fate)), .. } => {
                self.on_responded(moment.judge, operation, index.0, fate)
            }
            _ => Ok(()),
        }
    }
}

impl Retries {
    fn on_attempt(
        &mut self,
        judge: &Judge,
        id: OperationId,
        Attempt { name, fate, kept_bytes }: Attempt,
        entry: Entry,
    ) -> CheckResult {
        self.check(judge, id, name, &entry, fate)?;
        match name {
            _ if !fate.is_executed() || fate == Fate::OverQuota => {}
            WriteName::Serial { session, serial, window } => {
                self.sessions.entry(session).or_default().add(id, serial, window, entry.index);
            }
            WriteName::Key { number, limits } => {
                self.keys.add(id, number, limits, &entry, kept_bytes);
            }
        }
        self.entries.push(Entry { fate: Some(fate), ..entry });
        Ok(())
    }

    /// Checks the fate that a member has found for the entry at `index`. The entry may also be one
    /// that only looks up the write's result, because there is no space.
    fn on_responded(&self, judge: &Judge, id: OperationId, index: u64, fate: Fate) -> CheckResult {
        let Ok(at) = self.entries.binary_search_by_key(&index, |entry| entry.index) else {
            return judge.require(Rule::AcknowledgedWritesPresent, false, || {
                format!("{id} is {fate:?} at {index}, which is not committed")
            });
        };
        let entry = &self.entries[at];
        if entry.fate == Some(fate) {
            return Ok(());
        }
        self.check(judge, id, self.names[&id], entry, fate)?;
        let Some(expected) = entry.fate else { return Ok(()) };
        judge.require(Rule::StateMachineSafety, false, || {
            format!("{id} at {index} is {fate:?} at a member, and {expected:?} without faults")
        })
    }

    fn check(
        &self,
        judge: &Judge,
        id: OperationId,
        name: WriteName,
        entry: &Entry,
        fate: Fate,
    ) -> CheckResult {
        let past = match name {
            WriteName::Serial { session, serial, .. } => {
                let record = self.sessions.get(&session);
                record.map(|it| it.past(id, serial, entry.index)).unwrap_or_default()
            }
            WriteName::Key { number, limits } => self.keys.past(id, number, limits, entry),
        };
        past.verdicts(fate).into_iter().try_for_each(|(rule, holds)| {
            judge.require(rule, holds, || {
                format!("{id} with {name:?} is {fate:?} at {}, after {past:?}", entry.index)
            })
        })
    }
}

#[cfg(test)]
mod tests;
