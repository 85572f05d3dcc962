//! What each request needs: the permissions of its user. The rules are etcd's (`server/auth`, `etcdserver/apply`).
//!
//! A command is checked by the entry that executes it, a read on the state that it reads. While users are disabled, everybody
//! may do everything.

use super::Tables;
use super::keys::interval::Interval;
use super::leases::owner_of;
use super::users::caller::Caller;
use super::users::permissions::{Permissions, Spans};
use super::users::rejection::UserRejection;
use crate::{
    ClusterCommand, Command, DeleteRangeRequest, KeyCommand, LeaseCommand, PutRequest, Rejection, RequestOp,
    SessionCommand, TxnRequest,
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
    /// It lists the leases, which needs the right to read all keys that are attached to any of them.
    KeysOfAllLeases,
    /// It renews a lease, and so keeps the keys that are attached to it.
    Renewal(i64),
}

type Verdict = Result<(), UserRejection>;

impl Tables {
    /// Whether a caller may do something; without a caller the request has named no user.
    pub(crate) fn permit(&self, caller: Option<&Caller>, access: Access<'_>) -> Result<(), Rejection> {
        let is_on_keys = match access {
            Access::Range { .. } | Access::Txn(_) => true,
            Access::KeysOfLease(lease) | Access::Renewal(lease) => self.is_on_leased_keys(caller, lease),
            Access::KeysOfAllLeases => self.keys.has_leased_keys() && !self.is_root(caller),
            Access::AnyUser | Access::Root => false,
        };
        let checker = |checker: Checker<'_>| match access {
            Access::AnyUser => Ok(()),
            Access::Root => Err(UserRejection::PermissionDenied),
            Access::Range { key, range_end } => checker.reads(key, range_end),
            Access::Txn(request) => checker.txn(request),
            Access::KeysOfLease(lease) => checker.covers_lease(&checker.rights.reads, lease),
            Access::KeysOfAllLeases => self
                .leases
                .by_end()
                .try_for_each(|lease| checker.covers_lease(&checker.rights.reads, lease.id)),
            Access::Renewal(lease) => checker.covers_lease(&checker.rights.writes, lease),
        };
        self.verdict_of(caller, is_on_keys, checker)
    }

    /// Whether a caller may have a command executed.
    pub(crate) fn permit_command(&self, caller: Option<&Caller>, command: &Command) -> Result<(), Rejection> {
        let is_of_members = matches!(
            command,
            Command::Cluster(ClusterCommand::SetQuota(_))
                | Command::Leases(LeaseCommand::Renew { .. } | LeaseCommand::Expire { .. })
        );
        if is_of_members {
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
        self.verdict_of(caller, is_on_keys, |checker| checker.command(command))
    }

    /// Whether a request on a lease counts as one on keys. As in etcd, the keys are not looked at for `root`, so its
    /// token may be older than the last change of the users.
    fn is_on_leased_keys(&self, caller: Option<&Caller>, lease: i64) -> bool {
        self.has_keys(lease) && !self.is_root(caller)
    }

    fn is_root(&self, caller: Option<&Caller>) -> bool {
        self.users.permit(caller, true).is_ok()
    }

    fn has_keys(&self, lease: i64) -> bool {
        self.keys.leased_key_from(lease, &[]).is_some()
    }

    fn verdict_of(
        &self,
        caller: Option<&Caller>,
        is_on_keys: bool,
        checker: impl Fn(Checker<'_>) -> Verdict,
    ) -> Result<(), Rejection> {
        if !self.users.is_enabled() {
            return Ok(());
        }
        let rights = caller
            .ok_or(UserRejection::NoUser)
            .and_then(|caller| self.users.permissions_of(caller, is_on_keys));
        match rights.map_err(Rejection::User)? {
            Some(rights) => checker(Checker { tables: self, caller, rights }).map_err(Rejection::User),
            None => Ok(()),
        }
    }
}

/// Compares what requests need with what a user has.
struct Checker<'a> {
    tables: &'a Tables,
    caller: Option<&'a Caller>,
    rights: &'a Permissions,
}

impl Checker<'_> {
    fn command(&self, command: &Command) -> Verdict {
        match command {
            Command::Keys(KeyCommand::Put(request)) => self.put(request),
            Command::Keys(KeyCommand::DeleteRange(request)) => self.delete_range(request),
            Command::Keys(KeyCommand::Txn(request)) => self.txn(request),
            Command::Leases(LeaseCommand::Revoke { id }) => self.covers_lease(&self.rights.writes, *id),
            // A write renews its session, and its response may be one that was kept: sessions belong to the user who began them.
            Command::Sessions(SessionCommand { session, command, .. }) => {
                let lease = self.tables.leases.get(*session);
                allow(lease.is_none_or(|lease| lease.is_restored() || lease.owner == owner_of(self.caller)))?;
                self.covers_lease(&self.rights.writes, *session)?;
                self.command(command)
            }
            Command::Leases(_) => Ok(()),
            Command::Keys(KeyCommand::Compact { .. })
            | Command::Users(_)
            | Command::Cluster(_)
            | Command::AsUser(_) => Err(UserRejection::PermissionDenied),
        }
    }

    fn reads(&self, key: &[u8], range_end: &[u8]) -> Verdict {
        allow(self.rights.reads.cover(&Interval::parse(key, range_end)))
    }

    fn writes(&self, key: &[u8], range_end: &[u8]) -> Verdict {
        allow(self.rights.writes.cover(&Interval::parse(key, range_end)))
    }

    /// A response with the previous pair is a read. A key that is attached to a lease binds the lease's other keys to it, since
    /// a user that may write all keys of a lease may end it.
    fn put(&self, request: &PutRequest) -> Verdict {
        self.writes(&request.key, &[])?;
        if request.prev_kv {
            self.reads(&request.key, &[])?;
        }
        if request.lease == 0 { Ok(()) } else { self.covers_lease(&self.rights.writes, request.lease) }
    }

    fn delete_range(&self, request: &DeleteRangeRequest) -> Verdict {
        self.writes(&request.key, &request.range_end)?;
        if request.prev_kv { self.reads(&request.key, &request.range_end) } else { Ok(()) }
    }

    /// Both branches count, at any depth: which one is executed would tell something about the keys.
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

    /// Whether all keys that are attached to a lease are in a set. Takes time in proportion to the spans of the set, however
    /// many keys there are.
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
