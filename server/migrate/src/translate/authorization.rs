//! Recognises the transactions that etcd may authorize differently from Tenure.
//!
//! That must be known before the entry is acknowledged, because etcd may then commit it and stop.
//! The entries before it may not be applied yet, so their possible effects count too.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_raft::{Entry, Index, Payload};
use tenure_store::{
    Caller, CallerCommand, Command, KeyCommand, PutRequest, ROOT, RequestOp, Store, TxnRequest,
    UserCommand,
};

use super::txn::has_inverted_range;

/// The permission checks that a release of etcd makes in a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnChecks {
    /// The same checks as Tenure's.
    Complete,
    /// Possibly no checks of nested transactions, or of the `prev_kv` and the lease of a put.
    Partial,
}

impl TxnChecks {
    /// Returns the checks of an etcd version such as `3.5.21`. A text that cannot be parsed counts
    /// as an old version.
    pub(crate) fn of_version(version: &str) -> TxnChecks {
        let numbers: Option<Vec<u32>> = version.split('.').map(|it| it.parse().ok()).collect();
        let Some(&[major, minor, patch]) = numbers.as_deref() else { return TxnChecks::Partial };
        match (major, minor, patch) {
            (3, 5, 30..) | (3, 6, 11..) | (3, 7.., _) => TxnChecks::Complete,
            _ => TxnChecks::Partial,
        }
    }
}

/// The ways in which the unapplied entries of a log may change what a user is permitted. An entry
/// counts even if it is later refused or overwritten.
#[derive(Clone, Default, Debug)]
pub(crate) struct Unapplied {
    /// The last entry that changes users or roles.
    users_changed_at: Index,
    /// The last entry that enables authentication.
    enabled_at: Index,
    /// For each lease, the keys that are attached to it, each with the last entry that does so.
    attached: BTreeMap<i64, BTreeMap<Bytes, Index>>,
}

/// Decodes the command of a translated entry, if it has one.
pub(crate) fn command_of(entry: &Entry) -> Option<Command> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    Command::decode(&tenure_replica::command_bytes(bytes)?).ok()
}

impl Unapplied {
    /// Records the command of the entry at `index`.
    pub(crate) fn push(&mut self, index: Index, command: &Command) {
        let mut attach = |put: &PutRequest| {
            if put.lease != 0 {
                let keys = self.attached.entry(put.lease).or_default();
                let at = keys.entry(put.key.clone()).or_default();
                *at = index.max(*at);
            }
        };
        match command.without_caller() {
            Command::Keys(KeyCommand::Put(put)) => attach(put),
            Command::Keys(KeyCommand::Txn(txn)) => puts_of(txn).into_iter().for_each(attach),
            Command::Users(UserCommand::Enable { .. }) => {
                self.enabled_at = self.enabled_at.max(index);
            }
            Command::Users(_) => self.users_changed_at = self.users_changed_at.max(index),
            _ => {}
        }
    }

    /// Frees the memory for the entries that `store` has applied.
    pub(crate) fn forget_applied(&mut self, store: &Store) {
        self.attached.retain(|_, keys| {
            keys.retain(|_, at| at.0 > store.applied_index());
            !keys.is_empty()
        });
    }

    /// Whether only etcd can decide if `command` is permitted, when it is applied to `store` after
    /// the recorded entries.
    pub(crate) fn is_undecidable(
        &self,
        command: &Command,
        store: &Store,
        checks: TxnChecks,
    ) -> bool {
        let Command::AsUser(CallerCommand { caller, command: inner }) = command else {
            return false;
        };
        let Command::Keys(KeyCommand::Txn(txn)) = &**inner else { return false };
        let users = store.users();
        let is_unapplied = |index: Index| index.0 > store.applied_index();
        let may_change = is_unapplied(self.enabled_at)
            || users.is_enabled() && is_unapplied(self.users_changed_at);
        if !users.is_enabled() && !may_change {
            return false;
        }
        // This user has the role `root` whenever authentication is enabled.
        let is_root = matches!(caller, Caller::Etcd { name, .. } if name == ROOT);
        let may_be_restricted = may_change && !is_root || users.permit(Some(caller), true).is_err();
        if may_be_restricted && has_inverted_range(txn) {
            return true;
        }
        if checks == TxnChecks::Complete {
            return false;
        }
        let checked = checked_part(txn);
        // If nothing is checked, neither is the user's name or the age of the token.
        let is_unchecked = checked == TxnRequest::default();
        if checked == *txn || is_root && !is_unchecked {
            return false;
        }
        let as_caller = |command| {
            Command::AsUser(CallerCommand { caller: caller.clone(), command: Box::new(command) })
        };
        let may_put = |key: &Bytes| {
            let put = PutRequest { key: key.clone(), ..PutRequest::default() };
            users.may_permit(&as_caller(Command::put(put)))
        };
        let etcd_may_permit =
            is_unchecked || users.may_permit(&as_caller(Command::Keys(KeyCommand::Txn(checked))));
        let tenure_permits = store.snapshot().permit_command(command).is_ok()
            && puts_of(txn)
                .into_iter()
                .filter_map(|put| self.attached.get(&put.lease))
                .flatten()
                .all(|(key, &at)| !is_unapplied(at) || may_put(key));
        may_change || etcd_may_permit && !tenure_permits
    }
}

/// Returns the puts of a transaction, in both branches and at any depth.
fn puts_of(txn: &TxnRequest) -> Vec<&PutRequest> {
    let mut puts = Vec::new();
    let mut levels = vec![txn];
    while let Some(level) = levels.pop() {
        for operation in level.success.iter().chain(&level.failure) {
            match operation {
                RequestOp::Put(put) => puts.push(put),
                RequestOp::Txn(nested) => levels.push(nested),
                RequestOp::Range(_) | RequestOp::DeleteRange(_) | RequestOp::Unset => {}
            }
        }
    }
    puts
}

/// Returns the part of a transaction that every release of etcd authorizes.
fn checked_part(txn: &TxnRequest) -> TxnRequest {
    let checked = |operation: &RequestOp| match operation {
        RequestOp::Put(put) => {
            Some(RequestOp::Put(PutRequest { lease: 0, prev_kv: false, ..put.clone() }))
        }
        RequestOp::Range(_) | RequestOp::DeleteRange(_) => Some(operation.clone()),
        RequestOp::Txn(_) | RequestOp::Unset => None,
    };
    TxnRequest {
        compare: txn.compare.clone(),
        success: txn.success.iter().filter_map(checked).collect(),
        failure: txn.failure.iter().filter_map(checked).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_releases_make_all_checks() {
        for version in ["3.5.30", "3.6.11", "3.7.0"] {
            assert_eq!(TxnChecks::of_version(version), TxnChecks::Complete, "{version}");
        }
        for version in ["3.4.40", "3.5.29", "3.6.10", "3.7.0-alpha.0", ""] {
            assert_eq!(TxnChecks::of_version(version), TxnChecks::Partial, "{version}");
        }
    }
}
