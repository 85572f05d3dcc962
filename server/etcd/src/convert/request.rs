//! Translates client requests into requests of the store.
//!
//! The conversion never fails: values that the API does not define (an unknown enum number, an
//! empty operation) are passed on, so that the store's validation reports errors in the same order
//! as etcd. Keys and values remain slices of the buffer in which they arrived.

use bytes::Bytes;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_store as store;
use tonic::Status;

use crate::convert::errors::rejected;

/// Conversion of a protobuf request, or a part of one, to the corresponding type of the store.
pub trait IntoStore {
    /// The corresponding type of the store.
    type Form;

    /// Converts the message to the store's type.
    fn into_store(self) -> Self::Form;
}

impl IntoStore for pb::PutRequest {
    type Form = store::PutRequest;

    fn into_store(self) -> store::PutRequest {
        let pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = self;
        store::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
    }
}

impl IntoStore for pb::DeleteRangeRequest {
    type Form = store::DeleteRangeRequest;

    fn into_store(self) -> store::DeleteRangeRequest {
        let pb::DeleteRangeRequest { key, range_end, prev_kv } = self;
        store::DeleteRangeRequest { key, range_end, prev_kv }
    }
}

impl IntoStore for pb::RangeRequest {
    type Form = store::RangeRequest;

    fn into_store(self) -> store::RangeRequest {
        store::RangeRequest {
            sort_order: sort_order(self.sort_order),
            sort_target: sort_target(self.sort_target),
            key: self.key,
            range_end: self.range_end,
            limit: self.limit,
            revision: self.revision,
            serializable: self.serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_mod_revision: self.min_mod_revision,
            max_mod_revision: self.max_mod_revision,
            min_create_revision: self.min_create_revision,
            max_create_revision: self.max_create_revision,
        }
    }
}

impl IntoStore for pb::TxnRequest {
    type Form = store::TxnRequest;

    fn into_store(self) -> store::TxnRequest {
        store::TxnRequest {
            compare: self.compare.into_iter().map(IntoStore::into_store).collect(),
            success: self.success.into_iter().map(IntoStore::into_store).collect(),
            failure: self.failure.into_iter().map(IntoStore::into_store).collect(),
        }
    }
}

impl IntoStore for pb::RequestOp {
    type Form = store::RequestOp;

    // Nesting is bounded: prost decodes no message deeper than 100 levels, which is 50
    // transactions.
    fn into_store(self) -> store::RequestOp {
        match self.request {
            Some(Request::RequestRange(range)) => store::RequestOp::Range(range.into_store()),
            Some(Request::RequestPut(put)) => store::RequestOp::Put(put.into_store()),
            Some(Request::RequestDeleteRange(delete)) => {
                store::RequestOp::DeleteRange(delete.into_store())
            }
            Some(Request::RequestTxn(txn)) => store::RequestOp::Txn(txn.into_store()),
            None => store::RequestOp::Unset,
        }
    }
}

impl IntoStore for pb::Compare {
    type Form = store::Compare;

    fn into_store(self) -> store::Compare {
        let pb::Compare { result, target, key, range_end, target_union } = self;
        store::Compare {
            key,
            range_end,
            relation: relation(result),
            operand: operand(target, target_union),
        }
    }
}

impl IntoStore for pb::CompactionRequest {
    type Form = store::KeyCommand;

    fn into_store(self) -> store::KeyCommand {
        let pb::CompactionRequest { revision, physical } = self;
        store::KeyCommand::Compact { revision, physical }
    }
}

fn sort_order(number: i32) -> store::SortOrder {
    match SortOrder::try_from(number) {
        Ok(SortOrder::None) => store::SortOrder::None,
        Ok(SortOrder::Ascend) => store::SortOrder::Ascend,
        Ok(SortOrder::Descend) => store::SortOrder::Descend,
        Err(_) => store::SortOrder::Unknown,
    }
}

fn sort_target(number: i32) -> store::SortTarget {
    match SortTarget::try_from(number) {
        Ok(SortTarget::Key) => store::SortTarget::Key,
        Ok(SortTarget::Version) => store::SortTarget::Version,
        Ok(SortTarget::Create) => store::SortTarget::Create,
        Ok(SortTarget::Mod) => store::SortTarget::Mod,
        Ok(SortTarget::Value) => store::SortTarget::Value,
        Err(_) => store::SortTarget::Unknown,
    }
}

fn relation(number: i32) -> store::Relation {
    match CompareResult::try_from(number) {
        Ok(CompareResult::Equal) => store::Relation::Equal,
        Ok(CompareResult::Greater) => store::Relation::Greater,
        Ok(CompareResult::Less) => store::Relation::Less,
        Ok(CompareResult::NotEqual) => store::Relation::NotEqual,
        Err(_) => store::Relation::Unknown,
    }
}

/// Converts the target and the value of a comparison. If the value is of a different kind than the
/// target, it reads as zero or empty, as with etcd's getters such as `GetVersion()`.
fn operand(target: i32, union: Option<TargetUnion>) -> store::Operand {
    match CompareTarget::try_from(target) {
        Ok(CompareTarget::Version) => store::Operand::Version(match union {
            Some(TargetUnion::Version(version)) => version,
            _ => 0,
        }),
        Ok(CompareTarget::Create) => store::Operand::CreateRevision(match union {
            Some(TargetUnion::CreateRevision(revision)) => revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => store::Operand::ModRevision(match union {
            Some(TargetUnion::ModRevision(revision)) => revision,
            _ => 0,
        }),
        Ok(CompareTarget::Value) => store::Operand::Value(match union {
            Some(TargetUnion::Value(value)) => value,
            _ => Bytes::new(),
        }),
        Ok(CompareTarget::Lease) => store::Operand::Lease(match union {
            Some(TargetUnion::Lease(lease)) => lease,
            _ => 0,
        }),
        Err(_) => store::Operand::Unknown,
    }
}

/// Validates a `RangeStream` request: makes the same checks as for a Range request, and then
/// rejects custom sort orders and revision filters (etcd 3.7.3, `v3rpc/key.go`).
pub(crate) fn check_range_stream(request: &store::RangeRequest) -> Result<(), Status> {
    store::check_range(request).map_err(rejected)?;
    let is_default_order = match request.sort_order {
        store::SortOrder::None => true,
        store::SortOrder::Ascend => request.sort_target == store::SortTarget::Key,
        store::SortOrder::Descend | store::SortOrder::Unknown => false,
    };
    if !is_default_order {
        return Err(ApiError::RangeStreamSortOrder.into());
    }
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if bounds != [0; 4] {
        return Err(ApiError::RangeStreamRevisionFilter.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use store::{Limits, Rejection};

    use super::*;

    #[test]
    fn enum_numbers_that_etcd_does_not_define_stay_visible() {
        let range = |sort_order, sort_target| {
            let request =
                pb::RangeRequest { key: "k".into(), sort_order, sort_target, ..Default::default() };
            store::check_range(&request.into_store())
        };
        assert_eq!(range(2, 4), Ok(()));
        assert_eq!(range(3, 0), Err(Rejection::InvalidSortOption));
        assert_eq!(range(0, 5), Err(Rejection::InvalidSortOption));
        assert_eq!(range(-1, 0), Err(Rejection::InvalidSortOption));
        assert_eq!(relation(4), store::Relation::Unknown);
        assert_eq!(operand(5, None), store::Operand::Unknown);
    }

    #[test]
    fn empty_key_error_takes_precedence_over_invalid_sort_option() {
        let request = pb::RangeRequest { sort_order: 9, ..Default::default() };
        assert_eq!(store::check_range(&request.into_store()), Err(Rejection::EmptyKey));
    }

    #[test]
    fn mismatched_compare_operand_defaults_to_zero() {
        let modified = CompareTarget::Mod.into();
        assert_eq!(
            operand(modified, Some(TargetUnion::ModRevision(7))),
            store::Operand::ModRevision(7)
        );
        assert_eq!(
            operand(modified, Some(TargetUnion::Version(7))),
            store::Operand::ModRevision(0)
        );
        assert_eq!(operand(modified, None), store::Operand::ModRevision(0));
        let value = CompareTarget::Value.into();
        assert_eq!(
            operand(value, Some(TargetUnion::Lease(7))),
            store::Operand::Value(Bytes::new())
        );
    }

    #[test]
    fn empty_txn_operation_is_rejected_with_key_not_found() {
        let nothing = pb::RequestOp { request: None };
        let request = pb::TxnRequest { success: vec![nothing], ..Default::default() };
        let refused = store::check_txn(&request.into_store(), &Limits::default());
        assert_eq!(refused, Err(Rejection::KeyNotFound));
    }

    #[test]
    fn a_transaction_keeps_its_shape() {
        let put =
            pb::PutRequest { key: "k".into(), value: "v".into(), lease: 7, ..Default::default() };
        let put = pb::RequestOp { request: Some(Request::RequestPut(put)) };
        let delete =
            pb::DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: true };
        let delete = pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) };
        let inner = pb::TxnRequest { failure: vec![delete], ..Default::default() };
        let inner = pb::RequestOp { request: Some(Request::RequestTxn(inner)) };
        let compare = pb::Compare {
            result: CompareResult::Less.into(),
            target: CompareTarget::Create.into(),
            key: "c".into(),
            range_end: "d".into(),
            target_union: Some(TargetUnion::CreateRevision(9)),
        };
        let request =
            pb::TxnRequest { compare: vec![compare], success: vec![put, inner], failure: vec![] };

        let put = store::PutRequest {
            key: "k".into(),
            value: "v".into(),
            lease: 7,
            ..Default::default()
        };
        let delete =
            store::DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: true };
        let inner = store::TxnRequest {
            failure: vec![store::RequestOp::DeleteRange(delete)],
            ..Default::default()
        };
        let compare = store::Compare {
            key: "c".into(),
            range_end: "d".into(),
            relation: store::Relation::Less,
            operand: store::Operand::CreateRevision(9),
        };
        let expected = store::TxnRequest {
            compare: vec![compare],
            success: vec![store::RequestOp::Put(put), store::RequestOp::Txn(inner)],
            failure: vec![],
        };
        assert_eq!(request.into_store(), expected);
    }

    #[test]
    fn range_stream_rejects_custom_sorting_and_revision_filters() {
        let key = || store::RangeRequest { key: "k".into(), ..Default::default() };
        let ascending = store::RangeRequest { sort_order: store::SortOrder::Ascend, ..key() };
        let descending = store::RangeRequest { sort_order: store::SortOrder::Descend, ..key() };
        let by_value =
            store::RangeRequest { sort_target: store::SortTarget::Value, ..ascending.clone() };
        let bounded = store::RangeRequest { max_create_revision: 5, ..key() };
        let check = |request: &store::RangeRequest| {
            check_range_stream(request).map_err(|status| ApiError::from_message(status.message()))
        };
        assert_eq!(check(&key()), Ok(()));
        assert_eq!(check(&ascending), Ok(()));
        assert_eq!(check(&descending), Err(Some(ApiError::RangeStreamSortOrder)));
        assert_eq!(check(&by_value), Err(Some(ApiError::RangeStreamSortOrder)));
        assert_eq!(check(&bounded), Err(Some(ApiError::RangeStreamRevisionFilter)));
        assert_eq!(check(&store::RangeRequest::default()), Err(Some(ApiError::EmptyKey)));
    }
}
