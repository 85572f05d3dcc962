//! Authorization: the permissions that each request needs. The rules are etcd's (`server/auth`,
//! `etcdserver/apply`).
//!
//! A command is authorized when its entry is applied; a read is authorized against the state that
//! it reads. While authentication is disabled, every request is allowed.

use super::Tables;
use super::keys::interval::Interval;
use super::leases::owner_of;
use super::users::Users;
use super::users::caller::{Caller, Proof};
use super::users::permissions::{Permissions, Spans};
use super::users::rejection::UserRejection;
use super::znodes::TreeCommand;
use crate::{
    ClusterCommand, Command, DeleteRangeRequest, KeyCommand, KeyResponse, KeyValue, LeaseCommand,
    PutRequest, Rejection, RequestOp, ResponseOp, SessionCommand, TxnRequest, TxnResponse,
};

/// The kind of access to authorize, for requests that are checked outside the apply loop, such as
/// reads.
#[derive(Debug, Clone, Copy)]
pub enum Access<'a> {
    /// An operation that any authenticated user may perform.
    AnyUser,
    /// An operation that only users with the role `root` may perform.
    Root,
    /// Reading or watching the keys of a range.
    Range {
        /// The key, or the first key of the range.
        key: &'a [u8],
        /// The end of the range; see [`RangeRequest::range_end`](crate::RangeRequest::range_end).
        range_end: &'a [u8],
    },
    /// Executing a read-only transaction.
    Txn(&'a TxnRequest),
    /// Listing the keys that are attached to the lease with this id, which needs read permission
    /// for all of those keys.
    KeysOfLease(i64),
    /// Listing the leases, which needs read permission for every key that is attached to a lease.
    KeysOfAllLeases,
    /// Renewing the lease with this id. That keeps the lease's keys alive, so it needs write
    /// permission for all of them.
    Renewal(i64),
}

type Verdict = Result<(), UserRejection>;

impl Tables {
    /// Checks that `caller` is authorized for `access`. `caller` is `None` if the request names no
    /// user.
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

    /// Checks that `caller` is authorized to execute `command`.
    pub(crate) fn permit_command(
        &self,
        caller: Option<&Caller>,
        command: &Command,
    ) -> Result<(), Rejection> {
        if needs_no_permission(command) || self.is_unchecked_in_etcd(caller, command) {
            return Ok(());
        }
        let is_on_keys = |command: &Command| match command {
            Command::Leases(LeaseCommand::Revoke { id }) => self.is_on_leased_keys(caller, *id),
            command => matches!(command, Command::Keys(_)),
        };
        let is_on_keys = match command {
            Command::Sessions(once) => is_on_keys(&once.command) || self.has_keys(once.session),
            command => is_on_keys(command.repeated().unwrap_or(command)),
        };
        self.authorize(caller, is_on_keys, |authorizer| authorizer.command(command))?;
        // Only the owner may use a session, and this holds for `root` too. Otherwise a user could
        // revoke another user's lease, obtain the same id, and then read the responses kept for the
        // other user and use up that user's serial numbers.
        if let Command::Sessions(once) = command
            && self.users.is_enabled()
            && let Some(lease) = self.leases.get(once.session)
        {
            allow(lease.is_restored() || [0, owner_of(caller)].contains(&lease.owner))
                .map_err(Rejection::User)?;
        }
        Ok(())
    }

    /// Checks that `caller` may read the keys in a response that was kept for retries of an
    /// exactly-once write.
    ///
    /// Authorizing the retry is not enough: the retry may be a different request with the same
    /// serial number, and the user may have lost a role since, or be a new user of the same name.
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

    /// Whether the command comes from etcd's log, during a migration, and is of a kind that etcd
    /// applies without a permission check. etcd authorizes such a request before proposing it, if
    /// at all.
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

    /// Whether a request on `lease` counts as a request on keys, for which a JWT must have the
    /// current auth revision. This is so if the lease has keys and the caller lacks the role
    /// `root`. As in etcd, the token of a root user may predate the last change of users or roles.
    fn is_on_leased_keys(&self, caller: Option<&Caller>, lease: i64) -> bool {
        self.has_keys(lease) && !self.is_root(caller)
    }

    fn is_root(&self, caller: Option<&Caller>) -> bool {
        self.users.permit(caller, true).is_ok()
    }

    fn has_keys(&self, lease: i64) -> bool {
        self.keys.leased_key_from(lease, &[]).is_some()
    }

    /// Runs `authorizer` with the caller's permissions, unless authentication is disabled or the
    /// caller may do everything.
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
                authorizer(Authorizer { tables: Some(self), permissions }).map_err(Rejection::User)
            }
            None => Ok(()),
        }
    }
}

/// Checks that need only the users and roles, and so no snapshot of the state.
impl Users {
    /// Whether the command's caller may be authorized to execute it. If not, applying the command
    /// with these users fails. A command that passes may still be denied because of a lease's keys.
    pub fn may_permit(&self, command: &Command) -> bool {
        let (caller, command) = command.split_caller();
        if !self.is_enabled() || needs_no_permission(command) {
            return true;
        }
        let is_on_keys = matches!(command.repeated().unwrap_or(command), Command::Keys(_));
        caller.is_some_and(|caller| self.allows(caller, is_on_keys, |it| it.command(command)))
    }

    /// Whether the user `name` may read all `ranges`, however the user has authenticated. Each
    /// range is a key and a range end.
    pub fn may_read<'a>(
        &self,
        name: &str,
        ranges: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> bool {
        let caller = Caller::User { name: name.to_owned(), proof: Proof::Certificate };
        let reads =
            |it: Authorizer<'_>| ranges.into_iter().try_for_each(|(key, end)| it.reads(key, end));
        !self.is_enabled() || self.allows(&caller, false, reads)
    }

    fn allows(
        &self,
        caller: &Caller,
        is_on_keys: bool,
        authorizer: impl FnOnce(Authorizer<'_>) -> Verdict,
    ) -> bool {
        let check = |permissions| authorizer(Authorizer { tables: None, permissions }).is_ok();
        self.permissions_of(caller, is_on_keys).is_ok_and(|limited| limited.is_none_or(check))
    }
}

/// Whether members propose the command themselves, or the ACLs of znodes authorize it.
fn needs_no_permission(command: &Command) -> bool {
    let is_of_members = matches!(
        command,
        Command::Cluster(ClusterCommand::SetQuota(_) | ClusterCommand::SetMemoryBudget { .. })
            | Command::Leases(LeaseCommand::Renew { .. } | LeaseCommand::Expire { .. })
    );
    is_of_members
        || matches!(command, Command::Znodes(it) if !matches!(it, TreeCommand::EndSession(_) | TreeCommand::HandBack))
}

/// A checker of requests against the permissions of one user.
struct Authorizer<'a> {
    /// The state; `None` skips the checks of leases.
    tables: Option<&'a Tables>,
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
            // A write renews its session, so it needs the permissions for a renewal. Only `root`
            // may use a session that began without a user.
            Command::Sessions(SessionCommand { session, command, .. }) => {
                let lease = self.tables.and_then(|tables| tables.leases.get(*session));
                allow(lease.is_none_or(|lease| lease.owner != 0))?;
                self.covers_lease(&self.permissions.writes, *session)?;
                self.command(command)
            }
            Command::Keyed(command) => self.command(command),
            // `NoSpace` only stands in for a write that is refused unless it is a retry.
            Command::Leases(_) | Command::Cluster(ClusterCommand::NoSpace) => Ok(()),
            Command::Keys(KeyCommand::Compact { .. })
            | Command::Users(_)
            | Command::Znodes(_)
            | Command::Cluster(_)
            | Command::Quotas(_)
            | Command::AsUser(_) => Err(UserRejection::PermissionDenied),
        }
    }

    fn reads(&self, key: &[u8], range_end: &[u8]) -> Verdict {
        allow(self.permissions.reads.cover(&Interval::parse(key, range_end)))
    }

    fn writes(&self, key: &[u8], range_end: &[u8]) -> Verdict {
        allow(self.permissions.writes.cover(&Interval::parse(key, range_end)))
    }

    /// Authorizes a put. With `prev_kv` it also needs read permission. With a lease it needs write
    /// permission for all keys of that lease, because the new key affects which users may revoke
    /// the lease.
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

    /// Authorizes a transaction. Both branches are checked, at any depth: checking only the
    /// executed branch would leak information about the compared keys.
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

    /// Checks that all keys attached to `lease` lie within `spans`, the key ranges that the user
    /// may access. Takes time in proportion to the number of spans, however many keys there are.
    fn covers_lease(&self, spans: &Spans, lease: i64) -> Verdict {
        let Some(tables) = self.tables else { return Ok(()) };
        let mut next = tables.keys.leased_key_from(lease, &[]);
        while let Some(key) = next {
            let (_, end) = spans.span_with(key).ok_or(UserRejection::PermissionDenied)?;
            next = end.as_ref().and_then(|end| tables.keys.leased_key_from(lease, end));
        }
        Ok(())
    }
}

fn allow(is_allowed: bool) -> Verdict {
    if is_allowed { Ok(()) } else { Err(UserRejection::PermissionDenied) }
}
