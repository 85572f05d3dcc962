//! Decides whether a finished request may have changed anything.

use super::record::{Class, Record, Verdict};

/// The results that do not tell whether a proposed command was executed.
const INDEFINITE: [&str; 7] = [
    "Canceled",
    "DeadlineExceeded",
    "Unavailable",
    "DataLoss",
    "Internal",
    "Unknown",
    "ConnectionLoss",
];

/// The effect of a request, which decides how the audit log treats its line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    /// The request has changed the state or logged a user in, or may have.
    Change,
    /// The request has read data.
    Read,
    /// The request has certainly changed nothing.
    None,
}

impl Record {
    /// The request's effect. It needs the writes of a transaction, which only the audit log lists.
    pub(super) fn effect(&self) -> Effect {
        let has_succeeded = self.verdict == Verdict::Succeeded;
        let is_executed = has_succeeded || self.is_applied;
        let is_unknown = self.is_indefinite() && self.is_proposed();
        let is_change = match self.class {
            Class::Read if has_succeeded => return Effect::Read,
            Class::Read | Class::Upkeep => false,
            Class::Write if is_executed => !self.is_empty_write(),
            Class::Write => is_unknown,
            // A ZooKeeper client can add identities at any rate. Its later lines name them.
            Class::Login => has_succeeded && !matches!(self.call, "auth" | "sasl"),
            Class::Admin(_) if self.has_command => is_executed || is_unknown,
            // A membership change has a detail, and an interrupted snapshot has sent data.
            Class::Admin(_) => {
                let has_begun = !self.detail.is_empty() || self.response_bytes > 0;
                is_executed || self.is_indefinite() && has_begun
            }
        };
        if is_change { Effect::Change } else { Effect::None }
    }

    /// Whether the request is a write that was not proposed, although its result allows that.
    pub(super) fn is_withdrawn(&self) -> bool {
        (self.class == Class::Write || self.has_command)
            && self.is_indefinite()
            && !self.is_applied
            && !self.is_proposed()
    }

    /// Whether the request's command was passed to Raft.
    pub(super) fn is_proposed(&self) -> bool {
        self.has_command && self.admitted.is_some()
    }

    /// Whether the user is only a name that a failed login has claimed.
    pub(super) fn has_claimed_user(&self) -> bool {
        self.class == Class::Login && self.verdict != Verdict::Succeeded
    }

    fn is_indefinite(&self) -> bool {
        self.verdict == Verdict::Failed && INDEFINITE.contains(&self.result)
    }

    /// Whether an executed request has found nothing to delete, or taken a branch without writes.
    fn is_empty_write(&self) -> bool {
        match self.name() {
            "DeleteRange" | "Unlock" => self.deleted == Some(0),
            "Txn" | "multi" => self.writes.iter().all(|write| write.operation == "check"),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::activity::origin::{Address, Origin, Protocol};

    fn cancelled(call: &'static str, class: Class) -> Record {
        Record::new(Origin::new(Address::Local, Protocol::Grpc), call, class, Instant::now())
    }

    #[test]
    fn a_cancelled_write_may_have_an_effect_only_once_it_is_proposed() {
        for class in [Class::Write, Class::Admin("")] {
            for (has_command, is_admitted) in [(false, true), (true, false), (true, true)] {
                let admitted = is_admitted.then(Instant::now);
                let record = Record { has_command, admitted, ..cancelled("Put", class) };
                assert_eq!(record.effect() == Effect::Change, has_command && is_admitted);
            }
        }
    }

    #[test]
    fn a_success_that_changes_nothing_has_no_effect() {
        for (call, class, deleted, effect) in [
            ("DeleteRange", Class::Write, Some(0), Effect::None),
            ("DeleteRange", Class::Write, Some(1), Effect::Change),
            ("Txn", Class::Write, None, Effect::None),
            ("auth", Class::Login, None, Effect::None),
            ("createSession", Class::Login, None, Effect::Change),
        ] {
            let mut record = Record { deleted, ..cancelled(call, class) };
            record.succeed();
            assert_eq!(record.effect(), effect, "{call}");
        }
    }
}
