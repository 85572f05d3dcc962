//! What each request needs: the permissions of its user. The rules are etcd's (`server/auth`,
//! `etcdserver/apply`).
//!
//! A command is checked by the entry that executes it, a read on the state that it reads. While
//! users are disabled, everybody may do everything.

use super::Tables;
use super::keys::interval::Interval;
use super::leases::owner_of;
use super::users::caller::Caller;
use super::users::permissions::{Permissions, Spans};
use super::users::rejection::UserRejection;
use crate::{
    ClusterCommand, Command, DeleteRangeRequest, KeyCommand, KeyResponse, KeyValue, LeaseCommand,
    PutRequest, Rejection, RequestOp, ResponseOp, SessionCommand, TxnRequest, TxnResponse,
};

/// What a request does, besides executing a command.
#[derive(Debug, Clone, Copy)]
pub enum Access<'a> {
    /// Something that any user may do.
    AnyUser,
    /// Something that only users with the role `root` may do.
    Root,
    /// It reads or watches the keys of a range.
    Range {
        /// The key, or the first key of the range.
        key: &'a [u8],
        /// The end of the range; see [`RangeRequest::range_end`](crate::RangeRequest::range_end).
        range_end: &'a [u8],
    },
    /// It reads in a transaction.
    Txn(&'a TxnRequest),
    /// It asks for the keys that are attached to a lease.
    KeysOfLease(i64),
    /// It lists the leases, which needs the right to read all keys that are attached to any of
    /// them.
    KeysOfAllLeases,
    /// It renews a lease, and so keeps the keys that are attached to it.
    Renewal(i64),
}

type Verdict = Result<(), UserRejection>;

impl Tables {
    /// Whether a caller may do something; without a caller the request has named no user.
    pub(crate) fn permit(
        &self,
        caller: Option<&Caller>,
        access: Access<'_>,
    ) -> Result<(), Rejection> {
        let is_on_keys = match access {
            Access::Range { .. } | Access::Txn(_) => true,
            Access::KeysOfLease(lease) | Access::Renewal(lease) => {
                self.is_on_leased_keys(caller, lease)
            }
            Access::KeysOfAllLeases => self.keys.has_leased_keys() && !self.is_root(caller),
            Access::AnyUser | Access::Root => false,
        };
        let authorizer = |authorizer: Authorizer<'_>| match access {
            Access::AnyUser => Ok(()),
            Access::Root => Err(UserRejection::PermissionDenied),
            Access::Range { key, range_end } => authorizer.reads(key, range_end),
            Access::Txn(request) => authorizer.txn(request),
            Access::KeysOfLease(lease) => {
                authorizer.covers_lease(&authorizer.permissions.reads, lease)
            }
            Access::KeysOfAllLeases => self.leases.by_end().try_for_each(|lease| {
                authorizer.covers_lease(&authorizer.permissions.reads, lease.id)
            }),
            Access::Renewal(lease) => {
                authorizer.covers_lease(&authorizer.permissions.writes, lease)
            }
        };
        self.authorize(caller, is_on_keys, authorizer)
    }

    /// Whether a caller may have a command executed.
    pub(crate) fn permit_command(
        &self,
        caller: Option<&Caller>,
        command: &Command,
    ) -> Result<(), Rejection> {
        let is_of_members = matches!(
            command,
            Command::Cluster(ClusterCommand::SetQuota(_) | ClusterCommand::SetMemoryBudget { .. })
                | Command::Leases(LeaseCommand::Renew { .. } | LeaseCommand::Expire { .. })
                // Znodes have ACLs of their own.
                | Command::Znodes(_)
        );
        if is_of_members || self.is_unchecked_in_etcd(caller, command) {
            return Ok(());
        }
        let is_on_keys = |command: &Command| match command {
            Command::Leases(LeaseCommand::Revoke { id }) => self.is_on_leased_keys(caller, *id),
            command => matches!(command, Command::Keys(_)),
        };
        let is_on_keys = match command {
            Command::Sessions(once) => is_on_keys(&once.command) || self.has_keys(once.session),
            command => is_on_keys(command),
        };
        self.authorize(caller, is_on_keys, |authorizer| authorizer.command(command))?;
        // This holds for `root` too. Another user may have revoked its lease and been granted the
        // same id: that user could then read its kept responses, and use its serial numbers first.
        if let Command::Sessions(once) = command
            && self.users.is_enabled()
            && let Some(lease) = self.leases.get(once.session)
        {
            allow(lease.is_restored() || [0, owner_of(caller)].contains(&lease.owner))
                .map_err(Rejection::User)?;
        }
        Ok(())
    }

    /// Whether a caller may read the keys in a response that its session has kept. The request that
    /// repeats the serial number may be another one, and the user may have lost a role since, or be
    /// a new one of the same name.
    pub(crate) fn permit_kept_response(
        &self,
        caller: Option<&Caller>,
        response: &KeyResponse,
    ) -> Result<(), Rejection> {
        self.authorize(caller, false, |authorizer| match response {
            KeyResponse::Put(response) => authorizer.pairs(response.prev_kv.as_slice()),
            KeyResponse::DeleteRange(response) => authorizer.pairs(&response.prev_kvs),
            KeyResponse::Txn(response) => authorizer.txn_response(response),
            KeyResponse::Compact => Ok(()),
        })
    }

    /// Whether etcd executes an entry of its log for any user. It has authorized the request before
    /// that, if at all.
    fn is_unchecked_in_etcd(&self, caller: Option<&Caller>, command: &Command) -> bool {
        matches!(caller, Some(Caller::Etcd { .. }))
            && match command {
                Command::Keys(KeyCommand::Compact { .. })
                | Command::Cluster(_)
                | Command::Leases(LeaseCommand::Grant { .. }) => true,
                Command::Leases(LeaseCommand::Revoke { id }) => !self.has_keys(*id),
                _ => false,
            }
    }

    /// Whether a request on a lease counts as one on keys. As in etcd, the keys are not looked at
    /// for `root`, so its token may be older than the last change of the users.
    fn is_on_leased_keys(&self, caller: Option<&Caller>, lease: i64) -> bool {
        self.has_keys(lease) && !self.is_root(caller)
    }

    fn is_root(&self, caller: Option<&Caller>) -> bool {
        self.users.permit(caller, true).is_ok()
    }

    fn has_keys(&self, lease: i64) -> bool {
        self.keys.leased_key_from(lease, &[]).is_some()
    }

    fn authorize(
        &self,
        caller: Option<&Caller>,
        is_on_keys: bool,
        authorizer: impl Fn(Authorizer<'_>) -> Verdict,
    ) -> Result<(), Rejection> {
        if !self.users.is_enabled() {
            return Ok(());
        }
        let permissions = caller
            .ok_or(UserRejection::NoUser)
            .and_then(|caller| self.users.permissions_of(caller, is_on_keys));
        match permissions.map_err(Rejection::User)? {
            Some(permissions) => {
                authorizer(Authorizer { tables: self, permissions }).map_err(Rejection::User)
            }
            None => Ok(()),
        }
    }
}

/// Compares what requests need with what a user has.
struct Authorizer<'a> {
    tables: &'a Tables,
    permissions: &'a Permissions,
}

impl Authorizer<'_> {
    fn command(&self, command: &Command) -> Verdict {
        match command {
            Command::Keys(KeyCommand::Put(request)) => self.put(request),
            Command::Keys(KeyCommand::DeleteRange(request)) => self.delete_range(request),
            Command::Keys(KeyCommand::Txn(request)) => self.txn(request),
            Command::Leases(LeaseCommand::Revoke { id }) => {
                self.covers_lease(&self.permissions.writes, *id)
            }
            // A write renews its session. One that was begun while users were disabled is left to
            // `root`.
            Command::Sessions(SessionCommand { session, command, .. }) => {
                allow(self.tables.leases.get(*session).is_none_or(|lease| lease.owner != 0))?;
                self.covers_lease(&self.permissions.writes, *session)?;
                self.command(command)
            }
            Command::Leases(_) => Ok(()),
            Command::Keys(KeyCommand::Compact { .. })
            | Command::Users(_)
            | Command::Znodes(_)
            | Command::Cluster(_)
            | Command::AsUser(_) => Err(UserRejection::PermissionDenied),
        }
    }

    fn reads(&self, key: &[u8], range_end: &[u8]) -> Verdict {
        allow(self.permissions.reads.cover(&Interval::parse(key, range_end)))
    }

    fn writes(&self, key: &[u8], range_end: &[u8]) -> Verdict {
        allow(self.permissions.writes.cover(&Interval::parse(key, range_end)))
    }

    /// A response with the previous pair is a read. A key that is attached to a lease binds the
    /// lease's other keys to it, since a user that may write all keys of a lease may end it.
    fn put(&self, request: &PutRequest) -> Verdict {
        self.writes(&request.key, &[])?;
        if request.prev_kv {
            self.reads(&request.key, &[])?;
        }
        if request.lease == 0 {
            Ok(())
        } else {
            self.covers_lease(&self.permissions.writes, request.lease)
        }
    }

    fn delete_range(&self, request: &DeleteRangeRequest) -> Verdict {
        self.writes(&request.key, &request.range_end)?;
        if request.prev_kv { self.reads(&request.key, &request.range_end) } else { Ok(()) }
    }

    /// Both branches count, at any depth: which one is executed would tell something about the
    /// keys.
    fn txn(&self, request: &TxnRequest) -> Verdict {
        let TxnRequest { compare, success, failure } = request;
        compare.iter().try_for_each(|compare| self.reads(&compare.key, &compare.range_end))?;
        success.iter().chain(failure).try_for_each(|operation| match operation {
            RequestOp::Range(request) => self.reads(&request.key, &request.range_end),
            RequestOp::Put(request) => self.put(request),
            RequestOp::DeleteRange(request) => self.delete_range(request),
            RequestOp::Txn(request) => self.txn(request),
            RequestOp::Unset => Ok(()),
        })
    }

    fn pairs(&self, pairs: &[KeyValue]) -> Verdict {
        pairs.iter().try_for_each(|pair| self.reads(&pair.key, &[]))
    }

    fn txn_response(&self, response: &TxnResponse) -> Verdict {
        response.responses.iter().try_for_each(|operation| match operation {
            ResponseOp::Range(response) => self.pairs(&response.kvs),
            ResponseOp::Put(response) => self.pairs(response.prev_kv.as_slice()),
            ResponseOp::DeleteRange(response) => self.pairs(&response.prev_kvs),
            ResponseOp::Txn(response) => self.txn_response(response),
            ResponseOp::Deferred(_) => unreachable!("a kept response is complete"),
        })
    }

    /// Whether all keys that are attached to a lease are in a set. Takes time in proportion to the
    /// spans of the set, however many keys there are.
    fn covers_lease(&self, spans: &Spans, lease: i64) -> Verdict {
        let mut next = self.tables.keys.leased_key_from(lease, &[]);
        while let Some(key) = next {
            let (_, end) = spans.span_with(key).ok_or(UserRejection::PermissionDenied)?;
            next = end.as_ref().and_then(|end| self.tables.keys.leased_key_from(lease, end));
        }
        Ok(())
    }
}

fn allow(is_allowed: bool) -> Verdict {
    if is_allowed { Ok(()) } else { Err(UserRejection::PermissionDenied) }
}
