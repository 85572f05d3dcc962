//! The protobuf messages of the requests that etcd stores in its log entries.
#![expect(missing_docs, reason = "the fields have the names of etcd's")]

use bytes::Bytes;
use tenure_api::pb::etcdserverpb as pb;

/// etcd's `InternalRaftRequest`. One field is set in addition to `header` and `proposal`. Requests
/// whose content Tenure does not need are left as bytes.
///
/// `proposal` is an extension by which a Tenure member recognises its own requests. etcd keeps the
/// field in the entry and ignores it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    #[prost(message, optional, tag = "100")]
    pub header: Option<Header>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub range: Option<Bytes>,
    #[prost(message, optional, tag = "4")]
    pub put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    pub delete_range: Option<pb::DeleteRangeRequest>,
    /// An encoded [`pb::TxnRequest`], which may be nested deeper than prost decodes.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub txn: Option<Bytes>,
    #[prost(message, optional, tag = "7")]
    pub compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    pub lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    pub lease_revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    pub alarm: Option<pb::AlarmRequest>,
    #[prost(bytes = "bytes", optional, tag = "11")]
    pub lease_checkpoint: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1000")]
    pub auth_enable: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1011")]
    pub auth_disable: Option<Bytes>,
    #[prost(message, optional, tag = "1012")]
    pub authenticate: Option<Authenticate>,
    #[prost(bytes = "bytes", optional, tag = "1013")]
    pub auth_status: Option<Bytes>,
    #[prost(message, optional, tag = "1100")]
    pub user_add: Option<pb::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1101")]
    pub user_delete: Option<pb::AuthUserDeleteRequest>,
    #[prost(bytes = "bytes", optional, tag = "1102")]
    pub user_get: Option<Bytes>,
    #[prost(message, optional, tag = "1103")]
    pub user_change_password: Option<pb::AuthUserChangePasswordRequest>,
    #[prost(message, optional, tag = "1104")]
    pub user_grant_role: Option<pb::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1105")]
    pub user_revoke_role: Option<pb::AuthUserRevokeRoleRequest>,
    #[prost(bytes = "bytes", optional, tag = "1106")]
    pub user_list: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "1107")]
    pub role_list: Option<Bytes>,
    #[prost(message, optional, tag = "1200")]
    pub role_add: Option<pb::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1201")]
    pub role_delete: Option<pb::AuthRoleDeleteRequest>,
    #[prost(bytes = "bytes", optional, tag = "1202")]
    pub role_get: Option<Bytes>,
    #[prost(message, optional, tag = "1203")]
    pub role_grant_permission: Option<pb::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "1204")]
    pub role_revoke_permission: Option<pb::AuthRoleRevokePermissionRequest>,
    #[prost(bytes = "bytes", optional, tag = "1300")]
    pub cluster_version_set: Option<Bytes>,
    #[prost(message, optional, tag = "1301")]
    pub member_attributes_set: Option<MemberAttributesSet>,
    #[prost(bytes = "bytes", optional, tag = "1302")]
    pub downgrade_info_set: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "9900")]
    pub downgrade_version_test: Option<Bytes>,
    #[prost(message, optional, tag = "50000")]
    pub proposal: Option<Proposal>,
}

/// The header of a request: the user who made it, and the id by which the proposing etcd member
/// recognises it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Header {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub username: String,
    #[prost(uint64, tag = "3")]
    pub auth_revision: u64,
}

/// The protobuf form of a [`ProposalId`](tenure_replica::ProposalId), by which a Tenure member
/// recognises its own request in etcd's log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Proposal {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    #[prost(uint64, tag = "3")]
    pub attempt: u64,
}

/// A successful login. The resulting token is `simple_token`, a dot, and the index of the preceding
/// entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Authenticate {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub simple_token: String,
}

/// The request with which a starting member publishes its attributes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MemberAttributesSet {
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    #[prost(message, optional, tag = "2")]
    pub attributes: Option<Attributes>,
}

/// The name of a member, and its client URLs.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attributes {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "2")]
    pub client_urls: Vec<String>,
}

/// A protobuf message that decodes only the `method` field of a log entry's request, to tell the
/// two formats apart: a request of the v2 API has the field, and a v3 [`Request`] does not.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Method {
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub method: Option<Bytes>,
}

/// A request of the v2 API. Up to etcd 3.5, members use these requests to publish their attributes
/// and the cluster version.
#[derive(Clone, PartialEq, prost::Message)]
pub struct V2Request {
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(string, tag = "3")]
    pub path: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
}
