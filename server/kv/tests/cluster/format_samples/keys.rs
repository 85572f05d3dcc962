//! Commands on keys.

use tenure_format_samples::each_variant;
use tenure_store::{
    Command, Compare, DeleteRangeRequest, KeyCommand, LARGE_VALUE_BYTES, LeaseCommand, Operand,
    PutRequest, RangeRequest, Relation, RequestOp, SortOrder, SortTarget, TxnRequest,
};

use super::tables::{LEASE, once};

/// Returns a put in which only the option with this number, from 1 to 3, is set.
pub(super) fn put(key: &'static str, option: u8) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: "value".into(),
        lease: LEASE,
        prev_kv: option == 1,
        ignore_value: option == 2,
        ignore_lease: option == 3,
    }
}

fn delete(key: &'static str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: format!("{key}!").into(), prev_kv: true }
}

fn range(sort_order: SortOrder, sort_target: SortTarget, option: usize) -> RangeRequest {
    RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 1,
        revision: 2,
        sort_order,
        sort_target,
        serializable: option == 1,
        keys_only: option == 2,
        count_only: option == 3,
        min_mod_revision: 3,
        max_mod_revision: 4,
        min_create_revision: 5,
        max_create_revision: 6,
    }
}

fn ranges() -> Vec<RequestOp> {
    let orders = each_variant![
        SortOrder::None => SortOrder::None,
        SortOrder::Ascend => SortOrder::Ascend,
        SortOrder::Descend => SortOrder::Descend,
        SortOrder::Unknown => SortOrder::Unknown,
    ];
    let targets = each_variant![
        SortTarget::Key => SortTarget::Key,
        SortTarget::Version => SortTarget::Version,
        SortTarget::Create => SortTarget::Create,
        SortTarget::Mod => SortTarget::Mod,
        SortTarget::Value => SortTarget::Value,
        SortTarget::Unknown => SortTarget::Unknown,
    ];
    let sorts = orders.into_iter().cycle().zip(targets).enumerate();
    sorts.map(|(at, (order, target))| RequestOp::Range(range(order, target, at))).collect()
}

fn comparisons() -> Vec<Compare> {
    let relations = each_variant![
        Relation::Equal => Relation::Equal,
        Relation::Greater => Relation::Greater,
        Relation::Less => Relation::Less,
        Relation::NotEqual => Relation::NotEqual,
        Relation::Unknown => Relation::Unknown,
    ];
    let operands = each_variant![
        Operand::Version(_) => Operand::Version(1),
        Operand::CreateRevision(_) => Operand::CreateRevision(2),
        Operand::ModRevision(_) => Operand::ModRevision(3),
        Operand::Value(_) => Operand::Value("value".into()),
        Operand::Lease(_) => Operand::Lease(4),
        Operand::Unknown => Operand::Unknown,
    ];
    let compare =
        |(relation, operand)| Compare { key: "a".into(), range_end: "z".into(), relation, operand };
    relations.into_iter().cycle().zip(operands).map(compare).collect()
}

pub(super) fn commands() -> Vec<KeyCommand> {
    let nested = TxnRequest { compare: Vec::new(), success: ranges(), failure: Vec::new() };
    let success = each_variant![
        RequestOp::Range(_) => ranges().remove(0),
        RequestOp::Put(_) => RequestOp::Put(put("key", 2)),
        RequestOp::DeleteRange(_) => RequestOp::DeleteRange(delete("key")),
        RequestOp::Txn(_) => RequestOp::Txn(nested),
        RequestOp::Unset => RequestOp::Unset,
    ];
    let failure = vec![RequestOp::Put(put("key", 3))];
    each_variant![
        KeyCommand::Put(_) => KeyCommand::Put(put("key", 1)),
        KeyCommand::DeleteRange(_) => KeyCommand::DeleteRange(delete("key")),
        KeyCommand::Txn(_) => KeyCommand::Txn(TxnRequest { compare: comparisons(), success, failure }),
        KeyCommand::Compact { .. } => KeyCommand::Compact { revision: 7, physical: true },
    ]
}

pub(super) fn first_changes() -> Vec<Command> {
    let large = PutRequest { value: vec![7; LARGE_VALUE_BYTES].into(), ..put("large", 0) };
    vec![
        Command::Leases(LeaseCommand::Grant { id: LEASE, ttl_s: 60 }),
        Command::put(put("a", 0)),
        Command::put(put("b", 0)),
        Command::put(large),
    ]
}

/// Returns a deletion that is compacted, and writes whose responses a session keeps.
pub(super) fn later_changes() -> Vec<Command> {
    let read = RangeRequest { key: "c".into(), ..RangeRequest::default() };
    let success = vec![
        RequestOp::Put(put("c", 1)),
        RequestOp::Range(read),
        RequestOp::DeleteRange(delete("d")),
        RequestOp::Txn(TxnRequest::default()),
    ];
    vec![
        once(1, Command::delete_range(delete("b"))),
        once(2, Command::put(put("a", 1))),
        Command::compact(6),
        Command::put(put("d", 0)),
        once(3, Command::txn(TxnRequest { success, ..TxnRequest::default() })),
        once(4, Command::Leases(LeaseCommand::Grant { id: LEASE + 1, ttl_s: 30 })),
    ]
}
