//! Checks that no client reads or writes what the committed users and roles forbid, and that no
//! permitted request is refused (`docs/internals/design/front-ends.md`). A write is authorized by
//! the state before its entry, and a read by the state from which it is served, on any member.
//!
//! The checkers of operations and of watches verify that a refused write has no effect: their model
//! executes only authorized entries.

use std::collections::BTreeMap;

use tenure_store::{Caller, Command, Rejection, Response as StoreResponse};

use super::user_model::UserModel;
use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Observation};
use crate::rule::Rule;
use crate::workload::{Action, Content, Fate, OperationId, Response, WriteName};

/// Whether a write was allowed or refused, according to the permissions at its log entry. A retried
/// write may have several entries, so both flags may be set.
#[derive(Clone, Copy, Default, Debug)]
struct Decided {
    allowed: bool,
    refused: bool,
    /// Whether the write has a key or a serial number. It may then also be refused because its
    /// caller does not own the session, which the checker `operations` models, or at an entry that
    /// only looks up its result while there is no space.
    is_repeatable: bool,
}

/// Tracks the users and roles at each log index, and checks that each read or write is allowed or
/// refused as its caller's permissions require.
#[derive(Clone, Default, Debug)]
pub(crate) struct Permissions {
    /// The users and roles after each authorized auth command, with the log index of that command.
    states: Vec<(u64, UserModel)>,
    writes: BTreeMap<OperationId, Decided>,
}

impl Checker for Permissions {
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            _ if moment.plan.users == 0 => {}
            Observation::Workload(Activity::Committed { entry, caller, content, .. }) => {
                self.check_attempt(judge, entry.index.0, *caller, content)?;
                self.on_committed(entry.index.0, *caller, content);
            }
            Observation::Workload(Activity::Responded {
                operation,
                action,
                caller,
                response,
                ..
            }) => match response {
                Response::Written { result, .. } if action.is_unique() => {
                    return self.on_written(judge, *operation, *action, result);
                }
                Response::Read { state, result } => {
                    let is_refused = matches!(result, Err(Rejection::User(_)));
                    return self.on_read(
                        judge,
                        *operation,
                        *action,
                        *caller,
                        state.applied_index(),
                        is_refused,
                    );
                }
                Response::Written { .. } | Response::Failed(_) => {}
            },
            _ => {}
        }
        Ok(())
    }
}

impl Permissions {
    /// The users and roles after the entry at `index`.
    fn at(&self, index: u64) -> UserModel {
        let later = self.states.partition_point(|(since, _)| *since <= index);
        later.checked_sub(1).map(|last| self.states[last].1.clone()).unwrap_or_default()
    }

    /// Checks that each attempt of an exactly-once write needs the permissions, also a replay.
    fn check_attempt(
        &self,
        judge: &Judge,
        index: u64,
        caller: Option<&Caller>,
        content: &Content,
    ) -> CheckResult {
        let Content::Operation(id, action, Some(attempt)) = content else { return Ok(()) };
        let is_allowed = self.at(index).allows(caller, content);
        let holds = match (attempt.name, attempt.fate) {
            (WriteName::Key { .. }, Fate::Denied) => !is_allowed,
            // The table of keys refuses a write before the store sees it.
            (WriteName::Key { .. }, Fate::Reused | Fate::Full) | (_, Fate::Denied) => return Ok(()),
            _ => is_allowed,
        };
        judge.require(Rule::Permissions, holds, || {
            let fate = attempt.fate;
            format!("{id} ({action:?}) of {caller:?} is {fate:?} at {index}; allowed: {is_allowed}")
        })
    }

    fn on_committed(&mut self, index: u64, caller: Option<&Caller>, content: &Content) {
        let users = self.at(index);
        let is_allowed = users.allows(caller, content);
        if let Content::Operation(id, ..) = content {
            let decided = self.writes.entry(*id).or_default();
            decided.is_repeatable |= matches!(content, Content::Operation(_, _, Some(_)));
            decided.allowed |= is_allowed;
            decided.refused |= !is_allowed;
        }
        if let Content::Command(command) = content
            && let Command::Users(command) = &**command
            && is_allowed
        {
            let mut users = users;
            users.execute(command);
            self.states.push((index, users));
        }
    }

    /// Checks that a write was allowed or refused according to the permissions in force at its log
    /// entry.
    fn on_written(
        &self,
        judge: &Judge,
        id: OperationId,
        action: Action,
        result: &Result<StoreResponse, Rejection>,
    ) -> CheckResult {
        let Some(&decided) = self.writes.get(&id) else {
            // A write that was refused for lack of space has no entry of its own: another command
            // took its place.
            if *result != Err(Rejection::NoSpace) {
                judge.skip(Rule::Permissions, "the write has no entry");
            }
            return Ok(());
        };
        match result {
            Err(Rejection::User(_)) if decided.is_repeatable && !decided.refused => {
                judge.skip(Rule::Permissions, "the refusal may concern the session or a lookup");
                Ok(())
            }
            Err(Rejection::User(why)) => judge.require(Rule::Permissions, decided.refused, || {
                format!("{id} ({action:?}) is refused ({why}), and its user may do that")
            }),
            // Nothing was executed, and these may come from a lookup. `check_attempt` has judged
            // the entries of an exactly-once write itself.
            Err(Rejection::NoSpace | Rejection::SerialReused | Rejection::SerialTooOld) => Ok(()),
            _ => judge.require(Rule::Permissions, decided.allowed, || {
                format!("{id} ({action:?}) is answered {result:?}, and its user may not do that")
            }),
        }
    }

    /// Checks that a read served at the log index `index` is refused if and only if its caller
    /// lacks the permission.
    fn on_read(
        &self,
        judge: &Judge,
        id: OperationId,
        action: Action,
        caller: Option<&Caller>,
        index: u64,
        is_refused: bool,
    ) -> CheckResult {
        let is_allowed = self.at(index).allows_action(caller, action, id);
        judge.require(Rule::Permissions, is_refused != is_allowed, || {
            let told = if is_refused { "refused" } else { "answered" };
            format!(
                "{id} ({action:?}) of {caller:?} is {told} at {index}; it is allowed: {is_allowed}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Permission, Proof, ROOT, UserCommand};

    use super::*;

    /// Enables authentication with two users: `root`, and `ann`, who may read and write one key.
    fn users(checker: &mut Permissions) {
        let [root, ann, some] = [ROOT, "ann", "some"].map(str::to_owned);
        let permission =
            Permission { reads: true, writes: true, key: "key-01".into(), range_end: "".into() };
        let changes = [
            UserCommand::AddUser { name: root.clone(), password: None },
            UserCommand::GrantRole { user: root.clone(), role: root },
            UserCommand::AddUser { name: ann.clone(), password: None },
            UserCommand::AddRole { name: some.clone() },
            UserCommand::GrantPermission { role: some.clone(), permission },
            UserCommand::GrantRole { user: ann, role: some },
            UserCommand::Enable { secret: "secret".into() },
        ];
        for (change, index) in changes.into_iter().zip(1..) {
            checker.on_committed(index, None, &Content::Command(Box::new(Command::Users(change))));
        }
    }

    fn caller(name: &str) -> Caller {
        Caller::User { name: name.to_owned(), proof: Proof::Certificate }
    }

    #[test]
    fn unauthorized_access_and_wrong_denial_are_detected() {
        let mut checker = Permissions::default();
        users(&mut checker);
        let id = OperationId(1);
        let read = |key, caller: Option<&Caller>, index, is_refused| {
            checker
                .on_read(&Judge::default(), id, Action::Get { key }, caller, index, is_refused)
                .is_ok()
        };
        let ann = caller("ann");
        let root = caller(ROOT);
        assert!(read(2, None, 6, false), "users are not enabled yet");
        for (key, caller, may_read) in [
            (1, Some(&ann), true),
            (2, Some(&ann), false),
            (2, Some(&root), true),
            (1, None, false),
        ] {
            assert!(
                read(key, caller, 7, !may_read) && !read(key, caller, 7, may_read),
                "{key} {caller:?}"
            );
        }
        assert!(!checker.at(7).allows_action(Some(&ann), Action::GetAll, id));
        assert!(
            !checker.at(7).allows_action(Some(&ann), Action::Delete { key: 1 }, id),
            "its end is another key"
        );
    }

    #[test]
    fn write_result_must_match_the_permissions_at_its_log_entry() {
        let mut checker = Permissions::default();
        users(&mut checker);
        let refused = Err(Rejection::User(tenure_store::UserRejection::PermissionDenied));
        for (key, result, other) in [
            (1, Ok(StoreResponse::Users), &refused),
            (2, refused.clone(), &Ok(StoreResponse::Users)),
        ] {
            let id = OperationId(u32::from(key));
            let action = Action::Put { key };
            checker.on_committed(
                7 + u64::from(key),
                Some(&caller("ann")),
                &Content::Operation(id, action, None),
            );
            assert!(checker.on_written(&Judge::default(), id, action, &result).is_ok());
            assert_eq!(
                checker.on_written(&Judge::default(), id, action, other).unwrap_err().checker,
                Rule::Permissions.name()
            );
        }
    }
}
