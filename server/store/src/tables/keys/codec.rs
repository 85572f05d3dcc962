//! The binary encoding of commands on keys.
//!
//! ```text
//! command  = kind:u8 body                        1 put, 2 delete, 3 txn, 5 compact
//! put      = flags:u8 key value lease            flags: 1 prev_kv, 2 ignore_value, 4 ignore_lease
//! delete   = flags:u8 key range_end              flags: 1 prev_kv
//! range    = flags:u8 order:u8 target:u8 key range_end limit revision
//!            min_mod max_mod min_create max_create
//!                                                flags: 1 serializable, 2 keys_only, 4 count_only
//! txn      = count compare… count op… count op…  the comparisons, success, failure
//! op       = kind:u8 body                        0 unset, 1 put, 2 delete, 3 txn, 4 range
//! compare  = relation:u8 target:u8 key range_end operand
//! compact  = flags:u8 revision                   flags: 1 physical
//! ```
//!
//! Numbers are encoded as described for [`Command`](crate::Command).

use super::check::MAX_TXN_DEPTH;
use super::command::KeyCommand;
use super::request::{
    Compare, DeleteRangeRequest, Operand, PutRequest, RangeRequest, Relation, RequestOp, SortOrder,
    SortTarget, TxnRequest,
};
use crate::wire::{
    DecodeError, Reader, flags, put_bytes, put_list, put_signed, take_flags, take_list,
};

const UNSET: u8 = 0;
const PUT: u8 = 1;
const DELETE_RANGE: u8 = 2;
const TXN: u8 = 3;
const RANGE: u8 = 4;
const COMPACT: u8 = 5;

impl KeyCommand {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Put(request) => put_put(request, out),
            Self::DeleteRange(request) => put_delete_range(request, out),
            Self::Txn(request) => put_txn(request, out),
            Self::Compact { revision, physical } => {
                out.extend([COMPACT, flags([*physical])]);
                put_signed(*revision, out);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.byte("key command")? {
            PUT => Self::Put(take_put(reader)?),
            DELETE_RANGE => Self::DeleteRange(take_delete_range(reader)?),
            TXN => Self::Txn(take_txn(reader, MAX_TXN_DEPTH)?),
            COMPACT => {
                let [physical] = take_flags(reader)?;
                Self::Compact { revision: reader.signed()?, physical }
            }
            other => return Err(DecodeError::UnknownTag("key command", other)),
        })
    }
}

fn put_put(request: &PutRequest, out: &mut Vec<u8>) {
    let PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    out.extend([PUT, flags([*prev_kv, *ignore_value, *ignore_lease])]);
    put_bytes(key, out);
    put_bytes(value, out);
    put_signed(*lease, out);
}

fn take_put(reader: &mut Reader<'_>) -> Result<PutRequest, DecodeError> {
    let [prev_kv, ignore_value, ignore_lease] = take_flags(reader)?;
    let key = reader.bytes()?;
    let value = reader.bytes()?;
    let lease = reader.signed()?;
    Ok(PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease })
}

fn put_delete_range(request: &DeleteRangeRequest, out: &mut Vec<u8>) {
    let DeleteRangeRequest { key, range_end, prev_kv } = request;
    out.extend([DELETE_RANGE, flags([*prev_kv])]);
    put_bytes(key, out);
    put_bytes(range_end, out);
}

fn take_delete_range(reader: &mut Reader<'_>) -> Result<DeleteRangeRequest, DecodeError> {
    let [prev_kv] = take_flags(reader)?;
    Ok(DeleteRangeRequest { key: reader.bytes()?, range_end: reader.bytes()?, prev_kv })
}

fn put_range(request: &RangeRequest, out: &mut Vec<u8>) {
    let RangeRequest { key, range_end, sort_order, sort_target, .. } = request;
    let order = match sort_order {
        SortOrder::None => 0,
        SortOrder::Ascend => 1,
        SortOrder::Descend => 2,
        SortOrder::Unknown => 3,
    };
    let target = match sort_target {
        SortTarget::Key => 0,
        SortTarget::Version => 1,
        SortTarget::Create => 2,
        SortTarget::Mod => 3,
        SortTarget::Value => 4,
        SortTarget::Unknown => 5,
    };
    out.extend([
        RANGE,
        flags([request.serializable, request.keys_only, request.count_only]),
        order,
        target,
    ]);
    put_bytes(key, out);
    put_bytes(range_end, out);
    put_signed(request.limit, out);
    put_signed(request.revision, out);
    put_signed(request.min_mod_revision, out);
    put_signed(request.max_mod_revision, out);
    put_signed(request.min_create_revision, out);
    put_signed(request.max_create_revision, out);
}

fn take_range(reader: &mut Reader<'_>) -> Result<RangeRequest, DecodeError> {
    let [serializable, keys_only, count_only] = take_flags(reader)?;
    let sort_order = match reader.byte("sort order")? {
        0 => SortOrder::None,
        1 => SortOrder::Ascend,
        2 => SortOrder::Descend,
        3 => SortOrder::Unknown,
        other => return Err(DecodeError::UnknownTag("sort order", other)),
    };
    let sort_target = match reader.byte("sort target")? {
        0 => SortTarget::Key,
        1 => SortTarget::Version,
        2 => SortTarget::Create,
        3 => SortTarget::Mod,
        4 => SortTarget::Value,
        5 => SortTarget::Unknown,
        other => return Err(DecodeError::UnknownTag("sort target", other)),
    };
    Ok(RangeRequest {
        key: reader.bytes()?,
        range_end: reader.bytes()?,
        limit: reader.signed()?,
        revision: reader.signed()?,
        sort_order,
        sort_target,
        serializable,
        keys_only,
        count_only,
        min_mod_revision: reader.signed()?,
        max_mod_revision: reader.signed()?,
        min_create_revision: reader.signed()?,
        max_create_revision: reader.signed()?,
    })
}

fn put_txn(request: &TxnRequest, out: &mut Vec<u8>) {
    let TxnRequest { compare, success, failure } = request;
    out.push(TXN);
    put_list(compare, out, put_compare);
    for branch in [success, failure] {
        put_list(branch, out, put_op);
    }
}

fn take_txn(reader: &mut Reader<'_>, max_depth: usize) -> Result<TxnRequest, DecodeError> {
    let max_depth = max_depth.checked_sub(1).ok_or(DecodeError::TooDeep)?;
    Ok(TxnRequest {
        compare: take_list(reader, take_compare)?,
        success: take_list(reader, |reader| take_op(reader, max_depth))?,
        failure: take_list(reader, |reader| take_op(reader, max_depth))?,
    })
}

fn put_op(op: &RequestOp, out: &mut Vec<u8>) {
    match op {
        RequestOp::Range(request) => put_range(request, out),
        RequestOp::Put(request) => put_put(request, out),
        RequestOp::DeleteRange(request) => put_delete_range(request, out),
        RequestOp::Txn(request) => put_txn(request, out),
        RequestOp::Unset => out.push(UNSET),
    }
}

fn take_op(reader: &mut Reader<'_>, max_depth: usize) -> Result<RequestOp, DecodeError> {
    Ok(match reader.byte("operation")? {
        UNSET => RequestOp::Unset,
        PUT => RequestOp::Put(take_put(reader)?),
        DELETE_RANGE => RequestOp::DeleteRange(take_delete_range(reader)?),
        TXN => RequestOp::Txn(take_txn(reader, max_depth)?),
        RANGE => RequestOp::Range(take_range(reader)?),
        other => return Err(DecodeError::UnknownTag("operation", other)),
    })
}

fn put_compare(compare: &Compare, out: &mut Vec<u8>) {
    let Compare { key, range_end, relation, operand } = compare;
    out.push(match relation {
        Relation::Equal => 0,
        Relation::Greater => 1,
        Relation::Less => 2,
        Relation::NotEqual => 3,
        Relation::Unknown => 4,
    });
    out.push(match operand {
        Operand::Version(_) => 0,
        Operand::CreateRevision(_) => 1,
        Operand::ModRevision(_) => 2,
        Operand::Value(_) => 3,
        Operand::Lease(_) => 4,
        Operand::Unknown => 5,
    });
    put_bytes(key, out);
    put_bytes(range_end, out);
    match operand {
        Operand::Version(given)
        | Operand::CreateRevision(given)
        | Operand::ModRevision(given)
        | Operand::Lease(given) => put_signed(*given, out),
        Operand::Value(given) => put_bytes(given, out),
        Operand::Unknown => {}
    }
}

fn take_compare(reader: &mut Reader<'_>) -> Result<Compare, DecodeError> {
    let relation = match reader.byte("relation")? {
        0 => Relation::Equal,
        1 => Relation::Greater,
        2 => Relation::Less,
        3 => Relation::NotEqual,
        4 => Relation::Unknown,
        other => return Err(DecodeError::UnknownTag("relation", other)),
    };
    let target = reader.byte("comparison target")?;
    let key = reader.bytes()?;
    let range_end = reader.bytes()?;
    let operand = match target {
        0 => Operand::Version(reader.signed()?),
        1 => Operand::CreateRevision(reader.signed()?),
        2 => Operand::ModRevision(reader.signed()?),
        3 => Operand::Value(reader.bytes()?),
        4 => Operand::Lease(reader.signed()?),
        5 => Operand::Unknown,
        other => return Err(DecodeError::UnknownTag("comparison target", other)),
    };
    Ok(Compare { key, range_end, relation, operand })
}
