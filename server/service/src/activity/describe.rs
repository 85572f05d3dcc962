//! Copies the keys and names of a command and of its response to a record, and nothing else.

use bytes::Bytes;
use tenure_kv::{Owner, Written};
use tenure_replica::MemberChange;
use tenure_store::znodes::TreeCommand;
use tenure_store::{
    Command, KeyCommand, KeyResponse, LeaseCommand, Permission, QuotaCommand, QuotaLimits,
    RequestOp, Response, ResponseOp, TxnRequest, TxnResponse, UserCommand,
};

use super::record::{KeyWrite, Record, Step, escape_key};

impl Record {
    /// Notes the subject of a command that is about to be proposed.
    pub(crate) fn describe(&mut self, command: &Command) {
        self.has_command = true;
        match command {
            Command::Keys(KeyCommand::Put(put)) => {
                self.key = put.key.clone();
                self.owner = (put.lease != 0).then_some(Owner::Lease(put.lease));
            }
            Command::Keys(KeyCommand::DeleteRange(it)) => self.set_range(&it.key, &it.range_end),
            Command::Keys(KeyCommand::Txn(txn)) => self.describe_txn(txn),
            Command::Keys(KeyCommand::Compact { revision, .. }) => {
                self.detail = format!("revision {revision}");
            }
            Command::Leases(LeaseCommand::Grant { id, .. } | LeaseCommand::Revoke { id }) => {
                self.owner = Some(Owner::Lease(*id));
            }
            Command::Users(command) => self.detail = self.describe_users(command),
            Command::Quotas(QuotaCommand::SetQuota(prefix, limits)) => {
                self.key = prefix.clone();
                self.detail = describe_limits("keys", *limits);
            }
            Command::Quotas(QuotaCommand::SetRate(user, limits)) => {
                self.detail =
                    format!("{}, {}", named("user", user), describe_limits("writes", *limits));
            }
            Command::Znodes(TreeCommand::EndSession(id)) => self.owner = Some(Owner::Session(*id)),
            Command::Cluster(_)
            | Command::Leases(LeaseCommand::Renew { .. } | LeaseCommand::Expire { .. })
            | Command::Znodes(_)
            | Command::Sessions(_)
            | Command::Keyed(_)
            | Command::AsUser(_) => {}
        }
    }

    /// Notes the first key of a transaction and, for the audit log, all its writes.
    pub fn describe_txn(&mut self, txn: &TxnRequest) {
        if let Some((key, range_end)) = first_range(txn) {
            self.set_range(key, range_end);
        }
        self.pending = self.lists_writes.then(|| Box::new(Step::from_txn(txn)));
    }

    fn describe_users(&mut self, command: &UserCommand) -> String {
        match command {
            UserCommand::Enable { .. } | UserCommand::SetSecret { .. } | UserCommand::Disable => {
                String::new()
            }
            UserCommand::AddUser { name, .. }
            | UserCommand::DeleteUser { name }
            | UserCommand::ChangePassword { name, .. } => named("user", name),
            UserCommand::GrantRole { user, role } | UserCommand::RevokeRole { user, role } => {
                format!("{}, {}", named("user", user), named("role", role))
            }
            UserCommand::AddRole { name } | UserCommand::DeleteRole { name } => named("role", name),
            UserCommand::GrantPermission { role, permission } => {
                let Permission { reads, writes, key, range_end } = permission;
                self.set_range(key, range_end);
                format!("{}, read {reads}, write {writes}", named("role", role))
            }
            UserCommand::RevokePermission { role, key, range_end } => {
                self.set_range(key, range_end);
                named("role", role)
            }
        }
    }

    /// Notes the result of a command.
    pub(crate) fn on_written(&mut self, written: &Written) {
        self.revision = written.revision;
        self.is_applied = written.result.is_ok();
        if let Ok(Response::Keys(KeyResponse::DeleteRange(response))) = &written.result {
            self.deleted = Some(response.deleted);
        } else if let Ok(Response::Keys(KeyResponse::Txn(response))) = &written.result {
            self.list_writes(Some(response));
        }
        self.pending = None;
    }

    /// Lists the writes of a transaction that `response` confirms, or all if there is no response.
    pub(super) fn list_writes(&mut self, response: Option<&TxnResponse>) {
        if let Some(pending) = self.pending.take() {
            pending.collect(response, &mut self.writes);
        }
    }
}

impl Step {
    fn from_txn(txn: &TxnRequest) -> Step {
        let step = |operation: &RequestOp| match operation {
            RequestOp::Put(put) => Step::Write(KeyWrite::new("put", put.key.clone())),
            RequestOp::DeleteRange(delete) => Step::Write(KeyWrite {
                operation: "delete",
                key: delete.key.clone(),
                range_end: delete.range_end.clone(),
            }),
            RequestOp::Txn(txn) => Step::from_txn(txn),
            RequestOp::Range(_) | RequestOp::Unset => Step::Read,
        };
        Step::Txn {
            success: txn.success.iter().map(step).collect(),
            failure: txn.failure.iter().map(step).collect(),
        }
    }

    fn collect(self, response: Option<&TxnResponse>, out: &mut Vec<KeyWrite>) {
        match (self, response) {
            (Step::Read, _) => {}
            (Step::Write(write), _) => out.push(write),
            (Step::Txn { success, failure }, None) => {
                success.into_iter().chain(failure).for_each(|step| step.collect(None, out));
            }
            (Step::Txn { success, failure }, Some(response)) => {
                let steps = if response.succeeded { success } else { failure };
                for (step, response) in steps.into_iter().zip(&response.responses) {
                    if let ResponseOp::Txn(nested) = response {
                        step.collect(Some(nested), out);
                    } else if !matches!(response, ResponseOp::DeleteRange(it) if it.deleted == 0) {
                        step.collect(None, out);
                    }
                }
            }
        }
    }
}

/// Returns the key range of a transaction's first operation, or else of its first comparison.
fn first_range(txn: &TxnRequest) -> Option<(&Bytes, &Bytes)> {
    static NO_END: Bytes = Bytes::new();
    let first = txn.success.iter().chain(&txn.failure).find_map(|operation| match operation {
        RequestOp::Put(put) => Some((&put.key, &NO_END)),
        RequestOp::Range(range) => Some((&range.key, &range.range_end)),
        RequestOp::DeleteRange(delete) => Some((&delete.key, &delete.range_end)),
        RequestOp::Txn(txn) => first_range(txn),
        RequestOp::Unset => None,
    });
    first.or_else(|| txn.compare.first().map(|compare| (&compare.key, &compare.range_end)))
}

fn named(kind: &str, name: &str) -> String {
    format!("{kind} {}", escape_key(name.as_bytes()))
}

fn describe_limits(unit: &str, limits: QuotaLimits) -> String {
    let text = |max: Option<u64>| max.map_or_else(|| "unlimited".to_owned(), |max| max.to_string());
    format!("{unit} {}, bytes {}", text(limits.count), text(limits.bytes))
}

/// Returns the [detail](Record::detail) for a membership change.
pub(crate) fn describe_change(change: &MemberChange) -> String {
    let (id, rest) = match change {
        MemberChange::Add { id, peer_urls, .. } | MemberChange::Update { id, peer_urls } => {
            (id, named(", peer URLs", &peer_urls.join(" ")))
        }
        MemberChange::SetPriority { id, priority } => (id, format!(", priority {priority}")),
        MemberChange::Promote { id, replaces: Some(old), .. } => {
            (id, format!(", replaces {:x}", old.as_u64()))
        }
        MemberChange::Remove { id }
        | MemberChange::Promote { id, .. }
        | MemberChange::Publish { id, .. } => (id, String::new()),
    };
    format!("member {:x}{rest}", id.as_u64())
}
