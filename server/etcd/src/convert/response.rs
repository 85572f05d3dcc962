//! Translates responses of the store into responses to clients.
//!
//! The store supplies the revision of a response; the member id, cluster id and term are added
//! here. All values in a response must have been loaded into memory.

use pb::response_op::Response;
use tenure_api::pb::authpb::{self, permission::Type};
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::mvccpb;
use tenure_raft::NodeId;
use tenure_replica::MemberInfo;
use tenure_store as store;

/// Builds responses, and fills their headers with the identity and the term of the responding
/// member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Responder {
    /// The id of the cluster.
    pub(crate) cluster_id: u64,
    /// The id of the responding member.
    pub(crate) member_id: u64,
    /// The member's current Raft term.
    pub(crate) raft_term: u64,
}

impl Responder {
    /// Returns the header for a response at the given revision of the store.
    pub(crate) fn header(self, revision: i64) -> pb::ResponseHeader {
        let Self { cluster_id, member_id, raft_term } = self;
        pb::ResponseHeader { cluster_id, member_id, revision, raft_term }
    }

    /// Returns the header for a response of the Cluster service, which has no revision.
    pub(crate) fn cluster_header(self) -> pb::ResponseHeader {
        self.header(0)
    }

    /// Builds the response to a Range request.
    pub(crate) fn range(self, response: store::RangeResponse) -> pb::RangeResponse {
        range(self.header(response.revision), response)
    }

    /// Builds the response to a Put request.
    pub(crate) fn put(self, response: store::PutResponse) -> pb::PutResponse {
        put(self.header(response.revision), response)
    }

    /// Builds the response to a `DeleteRange` request.
    pub(crate) fn delete_range(
        self,
        response: store::DeleteRangeResponse,
    ) -> pb::DeleteRangeResponse {
        delete_range(self.header(response.revision), response)
    }

    /// Builds the response to a transaction.
    pub(crate) fn txn(self, response: store::TxnResponse) -> pb::TxnResponse {
        txn(self.header(response.revision), response)
    }

    /// Builds the response to a compaction. `revision` is the store's current revision.
    pub(crate) fn compaction(self, revision: i64) -> pb::CompactionResponse {
        pb::CompactionResponse { header: Some(self.header(revision)) }
    }

    /// Builds the response to `HashKV`. `revision` is the store's current revision, not the one
    /// that was hashed.
    pub(crate) fn hash_kv(self, revision: i64, hash: store::HashKv) -> pb::HashKvResponse {
        let store::HashKv { hash, compact_revision, hash_revision } = hash;
        pb::HashKvResponse {
            header: Some(self.header(revision)),
            hash,
            compact_revision,
            hash_revision,
        }
    }

    /// Builds the response to `MemberList`.
    pub(crate) fn member_list(self, members: Vec<pb::Member>) -> pb::MemberListResponse {
        pb::MemberListResponse { header: Some(self.cluster_header()), members }
    }
}

fn range(header: pb::ResponseHeader, response: store::RangeResponse) -> pb::RangeResponse {
    let store::RangeResponse { revision: _, kvs, more, count } = response;
    pb::RangeResponse { header: Some(header), kvs: key_values(kvs), more, count }
}

fn put(header: pb::ResponseHeader, response: store::PutResponse) -> pb::PutResponse {
    pb::PutResponse { header: Some(header), prev_kv: response.prev_kv.map(key_value) }
}

fn delete_range(
    header: pb::ResponseHeader,
    response: store::DeleteRangeResponse,
) -> pb::DeleteRangeResponse {
    let store::DeleteRangeResponse { revision: _, deleted, prev_kvs } = response;
    pb::DeleteRangeResponse { header: Some(header), deleted, prev_kvs: key_values(prev_kvs) }
}

fn txn(header: pb::ResponseHeader, response: store::TxnResponse) -> pb::TxnResponse {
    let store::TxnResponse { revision: _, succeeded, responses } = response;
    let responses = responses.into_iter().map(response_op).collect();
    pb::TxnResponse { header: Some(header), succeeded, responses }
}

/// Converts the response to one operation of a transaction. Its header contains only the revision.
fn response_op(response: store::ResponseOp) -> pb::ResponseOp {
    let header = |revision| pb::ResponseHeader { revision, ..Default::default() };
    let response = match response {
        store::ResponseOp::Range(response) => {
            Response::ResponseRange(range(header(response.revision), response))
        }
        store::ResponseOp::Deferred(_) => {
            unreachable!("a response with deferred reads is sent in chunks")
        }
        store::ResponseOp::Put(response) => {
            Response::ResponsePut(put(header(response.revision), response))
        }
        store::ResponseOp::DeleteRange(response) => {
            Response::ResponseDeleteRange(delete_range(header(response.revision), response))
        }
        store::ResponseOp::Txn(response) => {
            Response::ResponseTxn(txn(header(response.revision), response))
        }
    };
    pb::ResponseOp { response: Some(response) }
}

fn key_values(pairs: Vec<store::KeyValue>) -> Vec<mvccpb::KeyValue> {
    pairs.into_iter().map(key_value).collect()
}

/// Converts a key-value pair to its protobuf message. The pair's value must be in memory.
pub(crate) fn key_value(pair: store::KeyValue) -> mvccpb::KeyValue {
    let store::KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
    mvccpb::KeyValue {
        key,
        create_revision,
        mod_revision,
        version,
        value: value.into_bytes(),
        lease,
    }
}

/// Converts a member to its protobuf message. `is_learner` comes from the Raft configuration.
pub(crate) fn member(id: NodeId, info: MemberInfo, is_learner: bool) -> pb::Member {
    let MemberInfo { name, peer_urls, client_urls, .. } = info;
    pb::Member { id: id.as_u64(), name, peer_urls, client_urls, is_learner }
}

/// Converts a permission of the store to etcd's protobuf message.
pub fn permission(permission: &store::Permission) -> authpb::Permission {
    let store::Permission { reads, writes, key, range_end } = permission;
    let perm_type = match (reads, writes) {
        (true, true) => Type::Readwrite.into(),
        (false, true) => Type::Write.into(),
        (true, false) => Type::Read.into(),
        // etcd stores any type number, and an undefined type allows nothing.
        (false, false) => i32::from(Type::Readwrite) + 1,
    };
    authpb::Permission { perm_type, key: key.clone(), range_end: range_end.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONDER: Responder = Responder { cluster_id: 1, member_id: 2, raft_term: 3 };

    fn pair() -> store::KeyValue {
        store::KeyValue {
            key: "k".into(),
            create_revision: 4,
            mod_revision: 5,
            version: 6,
            value: "v".into(),
            lease: 7,
        }
    }

    fn pair_of_api() -> mvccpb::KeyValue {
        mvccpb::KeyValue {
            key: "k".into(),
            create_revision: 4,
            mod_revision: 5,
            version: 6,
            value: "v".into(),
            lease: 7,
        }
    }

    #[test]
    fn headers_identify_the_member_and_the_revision() {
        let range = RESPONDER.range(store::RangeResponse {
            revision: 9,
            kvs: vec![pair()],
            more: true,
            count: 8,
        });
        let header = pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 9, raft_term: 3 };
        let kvs = vec![pair_of_api()];
        assert_eq!(range, pb::RangeResponse { header: Some(header), kvs, more: true, count: 8 });
        let put = RESPONDER.put(store::PutResponse { revision: 9, prev_kv: Some(pair()) });
        assert_eq!(put, pb::PutResponse { header: Some(header), prev_kv: Some(pair_of_api()) });
        assert_eq!(RESPONDER.compaction(9).header, Some(header));
    }

    #[test]
    fn headers_inside_a_transaction_carry_the_revision_only() {
        let delete = store::DeleteRangeResponse { revision: 9, deleted: 1, prev_kvs: vec![pair()] };
        let inner = store::TxnResponse { revision: 0, succeeded: true, responses: vec![] };
        let responses = vec![store::ResponseOp::DeleteRange(delete), store::ResponseOp::Txn(inner)];
        let txn = RESPONDER.txn(store::TxnResponse { revision: 9, succeeded: false, responses });

        let header = pb::ResponseHeader { revision: 9, ..Default::default() };
        let delete = pb::DeleteRangeResponse {
            header: Some(header),
            deleted: 1,
            prev_kvs: vec![pair_of_api()],
        };
        let empty = Some(pb::ResponseHeader::default());
        let inner = pb::TxnResponse { header: empty, succeeded: true, responses: vec![] };
        let operation = |response| pb::ResponseOp { response: Some(response) };
        let expected = [
            operation(Response::ResponseDeleteRange(delete)),
            operation(Response::ResponseTxn(inner)),
        ];
        assert_eq!(txn.header, Some(RESPONDER.header(9)));
        assert_eq!(txn.responses, expected);
    }

    #[test]
    fn the_list_of_members_has_no_revision() {
        let info = MemberInfo {
            directory_id: Some(11),
            name: "m2".into(),
            peer_urls: vec!["http://127.0.0.1:2380".into()],
            client_urls: vec!["http://127.0.0.1:2379".into()],
            ..MemberInfo::default()
        };
        let list = RESPONDER.member_list(vec![member(NodeId::new(2).unwrap(), info, true)]);
        assert_eq!(list.header.map(|header| (header.revision, header.raft_term)), Some((0, 3)));
        let expected = pb::Member {
            id: 2,
            name: "m2".into(),
            peer_urls: vec!["http://127.0.0.1:2380".into()],
            client_urls: vec!["http://127.0.0.1:2379".into()],
            is_learner: true,
        };
        assert_eq!(list.members, [expected]);
    }

    #[test]
    fn hash_kv_header_has_the_store_revision() {
        let hash = store::HashKv { hash: 5, compact_revision: -1, hash_revision: 7 };
        let response = RESPONDER.hash_kv(9, hash);
        assert_eq!(response.header, Some(RESPONDER.header(9)));
        assert_eq!((response.hash, response.compact_revision, response.hash_revision), (5, -1, 7));
    }
}
