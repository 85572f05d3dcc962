//! Checks the responses to clients (behaviours L1, M3, M4): acknowledged writes are present, no
//! write is executed twice or after it was reported as certainly not executed, and every response
//! is linearizable (Herlihy and Wing, 1990).
//!
//! Checking a history for linearizability is hard in general, because the order of the operations
//! is unknown. Here the log defines it: a write happens at the index of its entry, a read at the
//! applied index of the state that served it. It remains to check that this order respects real
//! time (an operation that begins after another completed comes after it), and that every response
//! is the one that the model gives at that index.

use std::collections::BTreeMap;
use std::fmt::Debug;

use tenure_kv::KvReplica;
use tenure_raft::NodeId;
use tenure_replica::Failure;
use tenure_store::{
    Caller, Event, HasValues, KeyResponse, RangeResponse, Rejection, Response as StoreResponse,
    Snapshot, StoredValue,
};

use super::lease_model::Misplaced;
use super::model::Model;
use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::rule::Rule;
use crate::workload::{
    Action, Attempt, Change, ClientResponse, Content, Fate, LockStep, OperationId, Outcome,
    Response, WriteName, change_of, is_of_lock, outcome_of, view_of,
};

/// The state of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The operation was sent, and may be executed.
    Open,
    /// The client was notified that the operation is certainly not executed.
    Refused,
}

#[derive(Clone, Debug)]
struct Operation {
    action: Action,
    /// Whether the write carries a key or a serial number, so that it may appear in the log several
    /// times. The checker `retries` judges which of those entries may execute it.
    is_repeatable: bool,
    /// The highest log index of any operation that had completed when this operation began. This
    /// operation must not take effect at a lower index.
    floor: u64,
    stage: Stage,
    /// The index and the outcome of each execution. A write is executed again if its key expires.
    executions: Vec<(u64, Outcome)>,
    /// The log index at which the operation took effect, once a member has responded to it.
    responded_at: Option<u64>,
}

impl Operation {
    /// Marks the operation as certainly not executed, unless its client may retry it
    /// (`is_repeatable`), in which case an earlier attempt may still be executed.
    fn refuse(&mut self) {
        if !self.is_repeatable {
            self.stage = Stage::Refused;
        }
    }
}

/// Records every key-value operation of a run, and checks its response against a reference model of
/// the store.
#[derive(Clone, Default, Debug)]
pub(crate) struct Operations {
    each: Vec<Operation>,
    model: Model,
    /// The highest log index of any linearizable operation whose response has reached its client.
    shown: u64,
    /// The acknowledged compactions, by compact revision.
    compacted: BTreeMap<i64, OperationId>,
}

impl Checker for Operations {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Workload(Activity::Invoked { operation, action, name, .. }) => {
                self.on_invoked(*operation, *action, name.is_some());
                Ok(())
            }
            Observation::Workload(Activity::Rejected { operation }) => {
                self.at(*operation).refuse();
                Ok(())
            }
            Observation::Workload(Activity::Committed { caller, content, .. })
                if !self.model.allows(*caller, content) =>
            {
                self.model.skip();
                Ok(())
            }
            Observation::Workload(Activity::Committed {
                entry,
                time,
                begins_term,
                caller,
                content,
                ..
            }) => {
                self.model.on_time(time.0, *begins_term);
                self.model.value_bytes = moment.plan.clients.value_bytes;
                self.on_committed(judge, entry.index.0, time.0, *caller, content)
            }
            Observation::Workload(Activity::Responded { operation, response, attempt, .. }) => {
                match *response {
                    Response::Written { result: Err(Rejection::User(_)), .. } => {
                        self.on_not_done(judge, *operation, &"a lack of permissions")
                    }
                    Response::Written { result: Err(Rejection::NoSpace), .. } => {
                        self.on_not_done(judge, *operation, &"a lack of space")
                    }
                    Response::Written { result, revision } => {
                        let index = attempt.map_or(u64::MAX, |(index, _)| index.0);
                        self.on_written(judge, *operation, result, revision, index)
                    }
                    Response::Read { state, result } => {
                        self.on_read(judge, *operation, state, result)
                    }
                    Response::Failed(failure) => self.on_failed(judge, *operation, failure),
                }
            }
            Observation::Workload(Activity::Completed {
                operation,
                response: ClientResponse::Done { .. },
                ..
            }) => {
                self.on_completed(*operation);
                Ok(())
            }
            Observation::Workload(Activity::AtRest { members }) => {
                members.iter().try_for_each(|member| {
                    self.check_state(judge, member.id(), &member.replica.store().snapshot())
                })
            }
            _ => Ok(()),
        }
    }
}

impl Operations {
    fn at(&mut self, id: OperationId) -> &mut Operation {
        &mut self.each[id.0 as usize]
    }

    // ---- Clients --------------------------------------------------------------------------------

    /// Records that a client begins an operation, or retries it.
    fn on_invoked(&mut self, id: OperationId, action: Action, is_repeatable: bool) {
        if let Some(again) = self.each.get_mut(id.0 as usize) {
            again.stage = Stage::Open;
            return;
        }
        let floor = self.shown;
        let stage = Stage::Open;
        self.each.push(Operation {
            action,
            is_repeatable,
            floor,
            stage,
            executions: Vec::new(),
            responded_at: None,
        });
    }

    /// Records that a client has received a response: every operation that begins from now on must
    /// be ordered after this one.
    fn on_completed(&mut self, id: OperationId) {
        let operation = self.at(id);
        if operation.action.is_linearizable()
            && let Some(index) = operation.responded_at
        {
            self.shown = self.shown.max(index);
        }
    }

    // ---- The log --------------------------------------------------------------------------------

    /// Executes a newly committed entry in the reference model. Fails if, for example, nobody sent
    /// its command, or it executes an operation a second time.
    fn on_committed(
        &mut self,
        judge: &Judge,
        index: u64,
        time_us: u64,
        caller: Option<&Caller>,
        content: &Content,
    ) -> CheckResult {
        assert_eq!(index, self.model.last_index() + 1, "the log is executed in order");
        let nobody_sent = |what: String| {
            judge.require(Rule::AcknowledgedWritesPresent, false, || {
                format!("{index} holds a command that nobody sent: {what}")
            })
        };
        match content {
            Content::Operation(_, _, Some(attempt)) if !attempt.fate.is_executed() => {
                self.model.skip();
            }
            Content::Operation(id, _, attempt) => {
                self.execute(judge, index, *id)?;
                if let Some(attempt) = attempt {
                    return self.check_quota_refusal(judge, *id, *attempt);
                }
            }
            Content::Nothing | Content::Configuration(_) => self.model.skip(),
            Content::Command(command) => {
                let Err(misplaced) = self.model.execute_command(command, caller, time_us) else {
                    if let Some((_, LockStep::Write { .. })) = LockStep::from_command(command) {
                        judge.pass(Rule::LockFenced);
                    }
                    return Ok(());
                };
                // The run goes on if the violated rule is off.
                self.model.skip();
                return match misplaced {
                    Misplaced::NobodySent => nobody_sent(format!("{command:?}")),
                    Misplaced::NotHolder { token, holder } => {
                        judge.require(Rule::LockFenced, false, || {
                            format!("at {index} token {token} writes, and {holder} has the lock")
                        })
                    }
                };
            }
            Content::Unreadable(bytes) => {
                self.model.skip();
                return nobody_sent(bytes.escape_ascii().to_string());
            }
        }
        Ok(())
    }

    fn execute(&mut self, judge: &Judge, index: u64, id: OperationId) -> CheckResult {
        let operation = &mut self.each[id.0 as usize];
        let is_due = operation.is_repeatable || operation.executions.is_empty();
        judge.require(Rule::ExecutedAtMostOnce, is_due, || {
            let (before, _) = operation.executions[0];
            format!("{id} ({:?}) is executed at {before} and again at {index}", operation.action)
        })?;
        judge.require(Rule::ExecutedAtMostOnce, operation.stage == Stage::Open, || {
            format!(
                "{id} ({:?}) is executed at {index}, after it was certainly not executed",
                operation.action
            )
        })?;
        operation.executions.push((index, self.model.attempt(operation.action, id)));
        Ok(())
    }

    /// Checks that a write which a prefix's quota has just refused leaves its idempotency key
    /// unused. A session keeps such a refusal as the write's result.
    fn check_quota_refusal(
        &mut self,
        judge: &Judge,
        id: OperationId,
        attempt: Attempt,
    ) -> CheckResult {
        let last = self.at(id).executions.last();
        let is_refused = matches!(last, Some((_, Outcome::OverQuota { .. })));
        let is_unused = is_refused && matches!(attempt.name, WriteName::Key { .. });
        judge.require(
            Rule::NewWriteAccepted,
            is_unused == (attempt.fate == Fate::OverQuota),
            || {
                format!(
                    "{id} is {:?} with {:?}, and the model has {last:?}",
                    attempt.fate, attempt.name
                )
            },
        )
    }

    // ---- Responses ------------------------------------------------------------------------------

    /// Checks a member's response to a write against the model. The response comes from an entry
    /// at or below `max_index`.
    fn on_written(
        &mut self,
        judge: &Judge,
        id: OperationId,
        result: &Result<StoreResponse, Rejection>,
        revision: i64,
        max_index: u64,
    ) -> CheckResult {
        let operation = &mut self.each[id.0 as usize];
        if let Action::Compact { revision: wanted } = operation.action {
            return self.on_compacted(judge, id, wanted, result, revision);
        }
        // The checker `retries` judges these refusals.
        if operation.is_repeatable
            && matches!(result, Err(Rejection::SerialTooOld | Rejection::SerialReused))
        {
            return Ok(());
        }
        let executed = operation.executions.iter().rfind(|(index, _)| *index <= max_index).copied();
        judge.require(Rule::AcknowledgedWritesPresent, executed.is_some(), || {
            format!("{id} ({:?}) is acknowledged and not committed", operation.action)
        })?;
        let Some((index, expected)) = executed else { return Ok(()) };
        let told = match result {
            // The response was too large to be kept for a retry, but its revision must be right.
            Err(Rejection::ResponseNotKept { revision }) if operation.is_repeatable => {
                (*revision == expected.revision()).then_some(expected)
            }
            _ if revision == expected.revision() => outcome_of(operation.action, result, revision),
            _ => None,
        };
        judge.require(Rule::Linearizability, told == Some(expected), || {
            format!(
                "{id} ({:?}) at {index} is answered {result:?}, not {expected:?}",
                operation.action
            )
        })?;
        operation.responded_at = Some(index);
        check_real_time(judge, id, operation, index)
    }

    /// Checks a member's response to a compaction at the revision `wanted`.
    fn on_compacted(
        &mut self,
        judge: &Judge,
        id: OperationId,
        wanted: i64,
        result: &Result<StoreResponse, Rejection>,
        revision: i64,
    ) -> CheckResult {
        let fits = matches!(
            result,
            Ok(StoreResponse::Keys(KeyResponse::Compact)) | Err(Rejection::Compacted)
        );
        // Both responses mean that older history is removed, by this compaction or by an earlier
        // one.
        let compacted = self.model.compact_revision();
        // Only one compaction at a given revision may succeed.
        let is_first = result.is_err()
            || (self.model.was_compacted_at(wanted)
                && *self.compacted.entry(wanted).or_insert(id) == id);
        judge.require(
            Rule::AcknowledgedWritesPresent,
            fits && compacted >= wanted && is_first && revision >= wanted,
            || {
                format!(
                    "{id}, a compaction up to {wanted}, is answered {result:?} at revision \
                 {revision}; compacted is {compacted}"
                )
            },
        )
    }

    /// Checks the result of a read that a member has served from `state`.
    fn on_read(
        &mut self,
        judge: &Judge,
        id: OperationId,
        state: &Snapshot,
        result: &Result<RangeResponse, Rejection>,
    ) -> CheckResult {
        let operation = &mut self.each[id.0 as usize];
        let action = operation.action;
        let index = state.applied_index();
        judge.require(Rule::Linearizability, index <= self.model.last_index(), || {
            format!("{id} ({action:?}) is answered at {index}, which is not committed")
        })?;
        let told = result.as_ref().map(view_of).map_err(|rejection| *rejection);
        let expected = self.model.view(action, index).map(Some);
        // Whether a refusal is justified is verified by the checker `permissions`.
        let is_refused = matches!(told, Err(Rejection::User(_)));
        judge.require(Rule::Linearizability, is_refused || told == expected, || {
            format!("{id} ({action:?}) at {index} is answered {told:?}, not {expected:?}")
        })?;
        operation.responded_at = Some(index);
        if action.is_linearizable() { check_real_time(judge, id, operation, index) } else { Ok(()) }
    }

    /// Checks a failure that a member reports instead of a result.
    fn on_failed(&mut self, judge: &Judge, id: OperationId, failure: Failure) -> CheckResult {
        if failure.is_certainly_not_executed() {
            self.on_not_done(judge, id, &failure)
        } else {
            Ok(())
        }
    }

    /// Checks that an operation which a member reports as certainly not executed was not executed,
    /// and marks it as refused.
    fn on_not_done(&mut self, judge: &Judge, id: OperationId, why: &dyn Debug) -> CheckResult {
        let operation = self.at(id);
        // With a key or a session, the refusal of this attempt says nothing about earlier attempts.
        if operation.is_repeatable {
            return Ok(());
        }
        judge.require(Rule::ExecutedAtMostOnce, operation.executions.is_empty(), || {
            let (index, _) = operation.executions[0];
            format!("{id} ({:?}) was executed at {index}, and fails with {why:?}", operation.action)
        })?;
        operation.refuse();
        Ok(())
    }

    /// Compares a member's store with the reference model: all current keys, and all changes in its
    /// MVCC history.
    fn check_state(&self, judge: &Judge, member: NodeId, state: &Snapshot) -> CheckResult {
        let range = Action::GetAll.to_range().expect("reads have a range");
        let since = state.compact_revision().max(1);
        let mut all = state.range(&range);
        let mut changes: Option<Vec<_>> = state.changes(since + 1).ok().map(Iterator::collect);
        // Unreadable values are left to the checker `values`, which knows whose files are damaged.
        let is_loaded = all.iter_mut().all(|all| all.load_with(StoredValue::read).is_ok())
            && changes
                .iter_mut()
                .flatten()
                .all(|change| change.kv.load_with(StoredValue::read).is_ok());
        if !is_loaded {
            judge.skip(Rule::AcknowledgedWritesPresent, "a value is unreadable");
            return Ok(());
        }
        let told = all.map(|response| view_of(&response));
        let expected = self.model.view(Action::GetAll, state.applied_index()).map(Some);
        judge.require(Rule::AcknowledgedWritesPresent, told == expected, || {
            format!("{member} holds {told:?} at {}, not {expected:?}", state.applied_index())
        })?;
        let told = changes.and_then(|changes| changes_of(changes.into_iter()));
        let foreign =
            || format!("the history of {member} since {since} has a change that no client made");
        judge.require(Rule::AcknowledgedWritesPresent, told.is_some(), foreign)?;
        let told = told.unwrap_or_default();
        let expected = self.model.changes_behind(since, state.applied_index());
        judge.require(Rule::AcknowledgedWritesPresent, told == expected, || {
            let same =
                told.iter().zip(&expected).take_while(|(told, expected)| told == expected).count();
            let told = told.get(same);
            let expected = expected.get(same);
            format!(
                "in the history of {member} since {since}, change {same} is {told:?}, \
                 not {expected:?}"
            )
        })
    }
}

/// Converts a store's events into changes sorted by revision and key, leaving out the keys used by
/// the lock workload. Returns `None` if an event cannot be attributed to a simulated client, or if
/// the revisions are out of order.
fn changes_of(events: impl Iterator<Item = Event>) -> Option<Vec<Change>> {
    let of_keys = events.filter(|event| !is_of_lock(&event.kv.key));
    let mut changes = of_keys.map(|event| change_of(&event)).collect::<Option<Vec<_>>>()?;
    let is_in_order = changes.is_sorted_by_key(|&(revision, ..)| revision);
    // Within a revision, the store orders events as the transaction does, and the model by key.
    changes.sort_by_key(|&(revision, key, _)| (revision, key));
    is_in_order.then_some(changes)
}

/// Checks that an operation which takes effect at `index` is not ordered before any operation that
/// completed before it began. This is what linearizability requires beyond a sequential order.
fn check_real_time(
    judge: &Judge,
    id: OperationId,
    operation: &Operation,
    index: u64,
) -> CheckResult {
    judge.require(Rule::Linearizability, index >= operation.floor, || {
        format!(
            "{id} ({:?}) happens at {index}, and began when {} had been shown",
            operation.action, operation.floor
        )
    })
}

#[cfg(test)]
mod tests;
