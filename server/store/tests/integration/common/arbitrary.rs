//! Random requests that often overlap: few keys, revisions near the current ones.
//!
//! The larger strategies are boxed, to keep the stack frames of an unoptimized build small.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use tenure_store::{
    Alarm, AlarmKind, ApiVersion, Caller, CallerCommand, ClusterCommand, Command, Compare,
    DeleteRangeRequest, KeyCommand, LeaseCommand, Operand, Permission, Proof, PutRequest,
    QuotaCommand, QuotaLimits, ROOT, RangeRequest, Relation, RequestOp, SessionCommand, SortOrder,
    SortTarget, TxnRequest, UserCommand,
};

fn key() -> impl Strategy<Value = Bytes> {
    const KEYS: [&[u8]; 7] = [b"a", b"a\0", b"ab", b"b", b"c", b"d", b"\xff"];
    prop::sample::select(&KEYS[..]).prop_map(Bytes::from_static)
}

fn range_end() -> impl Strategy<Value = Bytes> {
    prop_oneof![Just(Bytes::new()), Just(Bytes::from_static(b"\0")), key()]
}

fn value() -> impl Strategy<Value = Bytes> {
    prop_oneof![9 => vec(any::<u8>(), 0..4), 1 => vec(any::<u8>(), 0..300)].prop_map(Bytes::from)
}

fn revision() -> impl Strategy<Value = i64> {
    prop_oneof![8 => 0..40_i64, 1 => Just(-1), 1 => any::<i64>()]
}

fn put() -> impl Strategy<Value = PutRequest> {
    let lease = prop_oneof![12 => Just(0), 6 => 1..4_i64, 1 => any::<i64>()];
    let rarely = || prop::bool::weighted(0.1);
    (key(), value(), lease, any::<bool>(), rarely(), rarely())
        .prop_map(|(key, value, lease, prev_kv, ignore_value, ignore_lease)| PutRequest {
            key,
            value: if ignore_value { Bytes::new() } else { value },
            lease: if ignore_lease { 0 } else { lease },
            prev_kv,
            ignore_value,
            ignore_lease,
        })
        .boxed()
}

fn delete_range() -> impl Strategy<Value = DeleteRangeRequest> {
    (key(), range_end(), any::<bool>()).prop_map(|(key, range_end, prev_kv)| DeleteRangeRequest {
        key,
        range_end,
        prev_kv,
    })
}

fn filter() -> impl Strategy<Value = i64> {
    prop_oneof![4 => Just(0), 1 => revision()]
}

pub(crate) fn range() -> impl Strategy<Value = RangeRequest> {
    use SortOrder::{Ascend, Descend, None};
    use SortTarget::{Create, Key, Mod, Value, Version};
    let sort = (
        prop::sample::select(&[None, Ascend, Descend][..]),
        prop::sample::select(&[Key, Version, Create, Mod, Value][..]),
    );
    let flags = (any::<bool>(), any::<bool>(), prop::bool::weighted(0.1));
    (key(), range_end(), -1..6_i64, filter(), sort, flags, [filter(), filter(), filter(), filter()])
        .prop_map(|(key, range_end, limit, revision, (sort_order, sort_target), flags, filters)| {
            RangeRequest {
                key,
                range_end,
                limit,
                revision,
                sort_order,
                sort_target,
                serializable: flags.0,
                keys_only: flags.1,
                count_only: flags.2,
                min_mod_revision: filters[0],
                max_mod_revision: filters[1],
                min_create_revision: filters[2],
                max_create_revision: filters[3],
            }
        })
        .boxed()
}

fn compare() -> impl Strategy<Value = Compare> {
    use Relation::{Equal, Greater, Less, NotEqual, Unknown};
    let operand = prop_oneof![
        (0..4_i64).prop_map(Operand::Version),
        revision().prop_map(Operand::CreateRevision),
        revision().prop_map(Operand::ModRevision),
        value().prop_map(Operand::Value),
        (0..2_i64).prop_map(Operand::Lease),
        Just(Operand::Unknown),
    ];
    let relation = prop::sample::select(&[Equal, Greater, Less, NotEqual, Unknown][..]);
    (key(), range_end(), relation, operand).prop_map(|(key, range_end, relation, operand)| {
        Compare { key, range_end, relation, operand }
    })
}

fn op() -> impl Strategy<Value = RequestOp> {
    let leaf = prop_oneof![
        6 => range().prop_map(RequestOp::Range),
        8 => put().prop_map(RequestOp::Put),
        6 => delete_range().prop_map(RequestOp::DeleteRange),
        1 => Just(RequestOp::Unset),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| txn_of(inner).prop_map(RequestOp::Txn))
}

fn txn_of(op: impl Strategy<Value = RequestOp> + Clone) -> impl Strategy<Value = TxnRequest> {
    (vec(compare(), 0..3), vec(op.clone(), 0..4), vec(op, 0..4))
        .prop_map(|(compare, success, failure)| TxnRequest { compare, success, failure })
}

fn lease_command() -> impl Strategy<Value = LeaseCommand> {
    let id = || 0..4_i64;
    let ids = || vec(id(), 0..4);
    prop_oneof![
        4 => (id(), -1..9_i64).prop_map(|(id, ttl_s)| LeaseCommand::Grant { id, ttl_s }),
        1 => id().prop_map(|id| LeaseCommand::Revoke { id }),
        2 => ids().prop_map(|ids| LeaseCommand::Renew { ids }),
        3 => ids().prop_map(|ids| LeaseCommand::Expire { ids }),
    ]
}

/// Generates changes of a few users and roles, so that commands often concern the same names.
fn user_command() -> impl Strategy<Value = UserCommand> {
    let name = || {
        prop_oneof![
            2 => Just(ROOT.to_owned()),
            1 => Just("a".to_owned()),
            1 => Just("b".to_owned()),
        ]
    };
    let password = || Just(Bytes::from_static(b"hash"));
    let permission = (1..4, key(), range_end()).prop_map(|(kind, key, range_end)| Permission {
        reads: kind & 1 != 0,
        writes: kind & 2 != 0,
        key,
        range_end,
    });
    prop_oneof![
        1 => Just(UserCommand::Enable { secret: Bytes::from_static(b"secret") }),
        1 => Just(UserCommand::Disable),
        8 => (name(), option::of(password()))
            .prop_map(|(name, password)| UserCommand::AddUser { name, password }),
        1 => name().prop_map(|name| UserCommand::DeleteUser { name }),
        1 => (name(), password())
            .prop_map(|(name, password)| UserCommand::ChangePassword { name, password }),
        8 => (name(), name()).prop_map(|(user, role)| UserCommand::GrantRole { user, role }),
        1 => (name(), name()).prop_map(|(user, role)| UserCommand::RevokeRole { user, role }),
        8 => name().prop_map(|name| UserCommand::AddRole { name }),
        1 => name().prop_map(|name| UserCommand::DeleteRole { name }),
        8 => (name(), permission)
            .prop_map(|(role, permission)| UserCommand::GrantPermission { role, permission }),
        1 => (name(), key(), range_end()).prop_map(|(role, key, range_end)| {
            UserCommand::RevokePermission { role, key, range_end }
        }),
    ]
    .boxed()
}

/// Generates limits that a few keys reach, or their removal. Some of the prefixes overlap.
pub(crate) fn quota_command() -> impl Strategy<Value = Command> {
    let bytes = prop_oneof![4 => 0..10_u64, 1 => 0..400_u64];
    let limits = (option::of(0..3_u64), option::of(bytes))
        .prop_map(|(count, bytes)| QuotaLimits { count, bytes });
    // Only this prefix has several keys.
    let prefix = prop_oneof![Just(Bytes::from_static(b"a")), key()];
    (prefix, limits, prop::bool::weighted(0.1))
        .prop_map(|(prefix, limits, is_rate)| {
            if is_rate {
                QuotaCommand::SetRate(ROOT.to_owned(), limits)
            } else {
                QuotaCommand::SetQuota(prefix, limits)
            }
        })
        .prop_map(Command::Quotas)
        .boxed()
}

fn caller() -> impl Strategy<Value = Caller> {
    let user = |name: &str, proof| Caller::User { name: name.to_owned(), proof };
    prop_oneof![
        Just(Caller::Member),
        Just(user(ROOT, Proof::Certificate)),
        Just(user("a", Proof::Certificate)),
        (0..9_u64).prop_map(move |revision| user("a", Proof::AuthRevision(revision))),
        (0..9_u64).prop_map(move |credential| user("b", Proof::Credential(credential))),
    ]
}

/// Generates any command that is not about users, quotas or znodes, including commands that
/// validation rejects: the result of applying must not depend on prior validation.
pub(crate) fn usual_command() -> impl Strategy<Value = Command> {
    let plain = || {
        prop_oneof![
            8 => put().prop_map(Command::put),
            4 => delete_range().prop_map(Command::delete_range),
            6 => txn_of(op().boxed()).prop_map(Command::txn),
            2 => (revision(), any::<bool>()).prop_map(|(revision, physical)| {
                Command::Keys(KeyCommand::Compact { revision, physical })
            }),
            1 => option::of((3..5_u8, any::<u8>())).prop_map(|target| {
                let target = target.map(|(major, minor)| ApiVersion { major, minor });
                Command::Cluster(ClusterCommand::Downgrade(target))
            }),
            // The other kinds of alarms would reject most of the following commands.
            1 => (any::<bool>(), 1..4_u64).prop_map(|(is_raised, member)| {
                let change = if is_raised { ClusterCommand::Raise } else { ClusterCommand::Disarm };
                Command::Cluster(change(Alarm { kind: AlarmKind::Diverged, member }))
            }),
            4 => lease_command().prop_map(Command::Leases),
        ]
    };
    let serial = prop_oneof![8 => 1..4_u64, 1 => 30..40_u64, 1 => 1..=u64::MAX];
    let once = (1..3_i64, serial, plain()).prop_map(|(session, serial, command)| {
        Command::Sessions(SessionCommand {
            session,
            serial,
            check: None,
            command: Box::new(command),
        })
    });
    prop_oneof![4 => plain(), 1 => once].boxed()
}

/// Generates any command that is not about znodes, sometimes with a caller.
pub(crate) fn command() -> impl Strategy<Value = Command> {
    let anybodys = prop_oneof![
        18 => usual_command(),
        3 => user_command().prop_map(Command::Users),
        1 => quota_command(),
    ];
    (option::weighted(0.3, caller()), anybodys)
        .prop_map(|(caller, command)| match caller {
            None => command,
            Some(caller) => Command::AsUser(CallerCommand { caller, command: Box::new(command) }),
        })
        .boxed()
}

/// Generates commands that only a member with a bug could propose: with an empty key, or with a key
/// that a transaction changes twice. Commands of other kinds are left valid.
pub(crate) fn spoiled_command() -> impl Strategy<Value = Command> {
    (command(), any::<bool>()).prop_map(|(command, doubles)| match command {
        Command::Keys(KeyCommand::Put(put)) => {
            Command::put(PutRequest { key: Bytes::new(), ..put })
        }
        Command::Keys(KeyCommand::DeleteRange(delete)) => {
            Command::delete_range(DeleteRangeRequest { key: Bytes::new(), ..delete })
        }
        Command::Keys(KeyCommand::Txn(mut txn)) if doubles => {
            txn.success.extend(txn.success.clone());
            txn.failure.extend(txn.failure.clone());
            Command::txn(txn)
        }
        Command::Keys(KeyCommand::Txn(mut txn)) => {
            let put = PutRequest { value: Bytes::from_static(b"v"), ..PutRequest::default() };
            txn.success.push(RequestOp::Put(put.clone()));
            txn.failure.push(RequestOp::Put(put));
            Command::txn(txn)
        }
        Command::Keys(KeyCommand::Compact { .. })
        | Command::Sessions(_)
        | Command::Keyed(_)
        | Command::Cluster(_)
        | Command::Leases(_)
        | Command::Users(_)
        | Command::Quotas(_)
        | Command::Znodes(_)
        | Command::AsUser(_) => command,
    })
}
