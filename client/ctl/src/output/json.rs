//! The output format `-w json`, which matches what Go's encoding/json produces for etcd's
//! structures: numbers as numbers, bytes in base64, and zero fields omitted. This is not the
//! protobuf JSON of the HTTP gateway.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tenure_api::pb::authpb::Permission;
use tenure_api::pb::etcdserverpb::response_op::Response;
use tenure_api::pb::etcdserverpb::{
    AuthRoleGetResponse, AuthStatusResponse, DeleteRangeResponse, DowngradeResponse,
    HashKvResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseTimeToLiveResponse, Member, PutResponse, RangeResponse,
    ResponseHeader, ResponseOp, StatusResponse, TxnResponse, WatchResponse,
};
use tenure_api::pb::mvccpb::{Event, KeyValue};
use tenure_api::priority::Priorities;

use crate::duration;
use crate::output::reports::SnapshotStatus;
use crate::output::reports::{EndpointResponse, Health};

/// A JSON value, as text.
struct Json(String);

/// A builder of a JSON object, which omits zero or empty fields.
struct Object(String);

impl Object {
    fn new() -> Self {
        Self("{".to_owned())
    }

    fn field(mut self, name: &str, value: Option<Json>) -> Self {
        if let Some(Json(value)) = value {
            let comma = if self.0.len() > 1 { "," } else { "" };
            write!(self.0, "{comma}\"{name}\":{value}").expect("a String takes everything");
        }
        self
    }

    fn number(self, name: &str, value: impl Into<i128>) -> Self {
        let value = value.into();
        self.field(name, (value != 0).then(|| Json(value.to_string())))
    }

    /// Adds a field even if its value is zero.
    fn always(self, name: &str, value: impl std::fmt::Display) -> Self {
        self.field(name, Some(Json(value.to_string())))
    }

    fn flag(self, name: &str, value: bool) -> Self {
        self.field(name, value.then(|| Json("true".to_owned())))
    }

    fn text(self, name: &str, value: &str) -> Self {
        self.field(name, (!value.is_empty()).then(|| quoted(value)))
    }

    fn bytes(self, name: &str, value: &[u8]) -> Self {
        self.text(name, &STANDARD.encode(value))
    }

    fn list<T>(self, name: &str, items: &[T], to_json: impl Fn(&T) -> Json) -> Self {
        self.field(name, (!items.is_empty()).then(|| list(items, to_json)))
    }

    fn done(mut self) -> Json {
        self.0.push('}');
        Json(self.0)
    }
}

fn list<T>(items: &[T], to_json: impl Fn(&T) -> Json) -> Json {
    let items: Vec<String> = items.iter().map(|item| to_json(item).0).collect();
    Json(format!("[{}]", items.join(",")))
}

/// Quotes a string as Go does, which also escapes characters that are special in HTML or
/// JavaScript.
fn quoted(text: &str) -> Json {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            c if c < ' ' || matches!(c, '<' | '>' | '&' | '\u{2028}' | '\u{2029}') => {
                write!(quoted, "\\u{:04x}", c as u32).expect("a String takes everything");
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    Json(quoted)
}

/// Returns `text` followed by a newline, as bytes.
pub(super) fn line(text: &str) -> Vec<u8> {
    format!("{text}\n").into_bytes()
}

pub(super) fn put(response: &PutResponse) -> String {
    put_json(response).0
}

pub(super) fn range(response: &RangeResponse) -> String {
    range_json(response).0
}

pub(super) fn delete_range(response: &DeleteRangeResponse) -> String {
    delete_range_json(response).0
}

pub(super) fn txn(response: &TxnResponse) -> String {
    txn_json(response).0
}

/// Formats the list of members, and the member that was `added`, if any. With `hex`, ids are
/// hexadecimal strings; no other JSON output is affected by `--hex`.
pub(super) fn members(
    header: Option<&ResponseHeader>,
    added: Option<&Member>,
    members: &[Member],
    priorities: &Priorities,
    hex: bool,
) -> String {
    let member = |it: &Member| described(Object::new().number("ID", it.id), it, priorities);
    let hex_member =
        |it: &Member| described(Object::new().text("ID", &format!("{:x}", it.id)), it, priorities);
    let object = Object::new();
    let object = if hex {
        let header = header.map_or(Json("null".to_owned()), hex_header);
        object
            .field("header", Some(header))
            .field("member", added.map(hex_member))
            .field("members", Some(list(members, hex_member)))
    } else {
        object
            .field("header", header.map(plain_header))
            .field("member", added.map(member))
            .list("members", members, member)
    };
    object.done().0
}

pub(super) fn status(responses: &[EndpointResponse<StatusResponse>]) -> String {
    per_endpoint(responses, "Status", |response| {
        let downgrade = response.downgrade_info.as_ref().map(|info| {
            let object = Object::new().flag("enabled", info.enabled);
            object.text("targetVersion", &info.target_version).done()
        });
        Object::new()
            .field("header", response.header.as_ref().map(plain_header))
            .text("version", &response.version)
            .number("dbSize", response.db_size)
            .number("leader", response.leader)
            .number("raftIndex", response.raft_index)
            .number("raftTerm", response.raft_term)
            .number("raftAppliedIndex", response.raft_applied_index)
            .list("errors", &response.errors, |error| quoted(error))
            .number("dbSizeInUse", response.db_size_in_use)
            .flag("isLearner", response.is_learner)
            .text("storageVersion", &response.storage_version)
            .number("dbSizeQuota", response.db_size_quota)
            .field("downgradeInfo", downgrade)
            .done()
    })
}

pub(super) fn health(responses: &[Health]) -> String {
    let one = |Health { endpoint, took, error }: &Health| {
        let health = if error.is_none() { "true" } else { "false" };
        Object::new()
            .field("endpoint", Some(quoted(endpoint)))
            .field("health", Some(Json(health.to_owned())))
            .field("took", Some(quoted(&duration::text(*took))))
            .field("error", error.as_deref().map(quoted))
            .done()
    };
    list(responses, one).0
}

pub(super) fn hash(responses: &[EndpointResponse<HashKvResponse>]) -> String {
    per_endpoint(responses, "HashKV", |response| {
        Object::new()
            .field("header", response.header.as_ref().map(plain_header))
            .number("hash", response.hash)
            .number("compact_revision", response.compact_revision)
            .number("hash_revision", response.hash_revision)
            .done()
    })
}

pub(super) fn snapshot(status: &SnapshotStatus) -> String {
    Object::new()
        .always("hash", status.hash)
        .always("revision", status.revision)
        .always("totalKey", status.keys)
        .always("totalSize", status.size_bytes)
        .field("version", Some(quoted(&status.version)))
        .done()
        .0
}

/// Starts an object that contains the header's fields directly, not nested under `header`.
fn with_header(header: Option<&ResponseHeader>) -> Object {
    header_fields(Object::new(), &header.copied().unwrap_or_default())
}

pub(super) fn granted_lease(response: &LeaseGrantResponse) -> String {
    let object = with_header(response.header.as_ref());
    let object = object.always("ID", response.id).always("TTL", response.ttl);
    object.field("Error", Some(quoted(&response.error))).done().0
}

pub(super) fn revoked_lease(response: &LeaseRevokeResponse) -> String {
    Object::new().field("header", response.header.as_ref().map(plain_header)).done().0
}

pub(super) fn renewed_lease(response: &LeaseKeepAliveResponse) -> String {
    let object = with_header(response.header.as_ref());
    object.always("ID", response.id).always("TTL", response.ttl).done().0
}

pub(super) fn lease_time_to_live(response: &LeaseTimeToLiveResponse) -> String {
    let keys = if response.keys.is_empty() {
        Json("null".to_owned())
    } else {
        list(&response.keys, |key| quoted(&STANDARD.encode(key)))
    };
    with_header(response.header.as_ref())
        .always("id", response.id)
        .always("ttl", response.ttl)
        .always("granted-ttl", response.granted_ttl)
        .field("keys", Some(keys))
        .done()
        .0
}

pub(super) fn leases(response: &LeaseLeasesResponse) -> String {
    let leases = list(&response.leases, |lease| Object::new().always("id", lease.id).done());
    with_header(response.header.as_ref()).field("leases", Some(leases)).done().0
}

/// Formats a response that has only a header.
pub(super) fn header(header: Option<&ResponseHeader>) -> String {
    Object::new().field("header", header.map(plain_header)).done().0
}

pub(super) fn downgrade(response: &DowngradeResponse) -> String {
    let object = Object::new().field("header", response.header.as_ref().map(plain_header));
    object.text("version", &response.version).done().0
}

/// Formats a list of user names or role names, as the field `kind`.
pub(super) fn names(header: Option<&ResponseHeader>, kind: &str, names: &[String]) -> String {
    Object::new()
        .field("header", header.map(plain_header))
        .list(kind, names, |name| quoted(name))
        .done()
        .0
}

pub(super) fn role(response: &AuthRoleGetResponse) -> String {
    let permission = |permission: &Permission| {
        let object = Object::new().number("permType", permission.perm_type);
        object.bytes("key", &permission.key).bytes("range_end", &permission.range_end).done()
    };
    let object = Object::new().field("header", response.header.as_ref().map(plain_header));
    object.list("perm", &response.perm, permission).done().0
}

pub(super) fn auth_status(response: &AuthStatusResponse) -> String {
    let object = Object::new().field("header", response.header.as_ref().map(plain_header));
    object.flag("enabled", response.enabled).number("authRevision", response.auth_revision).done().0
}

pub(super) fn watch(response: &WatchResponse) -> String {
    let events = if response.events.is_empty() {
        Json("null".to_owned())
    } else {
        list(&response.events, event)
    };
    Object::new()
        .field("Header", response.header.as_ref().map(plain_header))
        .field("Events", Some(events))
        .always("CompactRevision", response.compact_revision)
        .always("Canceled", response.canceled)
        .always("Created", response.created)
        .field("CancelReason", Some(quoted(&response.cancel_reason)))
        .done()
        .0
}

fn event(event: &Event) -> Json {
    Object::new()
        .number("type", event.r#type)
        .field("kv", event.kv.as_ref().map(pair))
        .field("prev_kv", event.prev_kv.as_ref().map(pair))
        .done()
}

fn per_endpoint<T>(
    responses: &[EndpointResponse<T>],
    name: &str,
    to_json: impl Fn(&T) -> Json,
) -> String {
    if responses.is_empty() {
        // Go's output for a nil slice.
        return "null".to_owned();
    }
    let one = |response: &EndpointResponse<T>| {
        let object = Object::new().field("Endpoint", Some(quoted(&response.endpoint)));
        object.field(name, Some(to_json(&response.response))).done()
    };
    list(responses, one).0
}

fn put_json(response: &PutResponse) -> Json {
    Object::new()
        .field("header", response.header.as_ref().map(plain_header))
        .field("prev_kv", response.prev_kv.as_ref().map(pair))
        .done()
}

fn range_json(response: &RangeResponse) -> Json {
    Object::new()
        .field("header", response.header.as_ref().map(plain_header))
        .list("kvs", &response.kvs, pair)
        .flag("more", response.more)
        .number("count", response.count)
        .done()
}

fn delete_range_json(response: &DeleteRangeResponse) -> Json {
    Object::new()
        .field("header", response.header.as_ref().map(plain_header))
        .number("deleted", response.deleted)
        .list("prev_kvs", &response.prev_kvs, pair)
        .done()
}

fn txn_json(response: &TxnResponse) -> Json {
    Object::new()
        .field("header", response.header.as_ref().map(plain_header))
        .flag("succeeded", response.succeeded)
        .list("responses", &response.responses, operation)
        .done()
}

fn operation(operation: &ResponseOp) -> Json {
    let (name, value) = match &operation.response {
        Some(Response::ResponseRange(range)) => ("response_range", Some(range_json(range))),
        Some(Response::ResponsePut(put)) => ("response_put", Some(put_json(put))),
        Some(Response::ResponseDeleteRange(delete)) => {
            ("response_delete_range", Some(delete_range_json(delete)))
        }
        Some(Response::ResponseTxn(txn)) => ("response_txn", Some(txn_json(txn))),
        None => ("", None),
    };
    Object::new().field("Response", Some(Object::new().field(name, value).done())).done()
}

fn plain_header(header: &ResponseHeader) -> Json {
    header_fields(Object::new(), header).done()
}

fn header_fields(object: Object, header: &ResponseHeader) -> Object {
    object
        .number("cluster_id", header.cluster_id)
        .number("member_id", header.member_id)
        .number("revision", header.revision)
        .number("raft_term", header.raft_term)
}

fn hex_header(header: &ResponseHeader) -> Json {
    Object::new()
        .text("cluster_id", &format!("{:x}", header.cluster_id))
        .text("member_id", &format!("{:x}", header.member_id))
        .number("revision", header.revision)
        .number("raft_term", header.raft_term)
        .done()
}

fn pair(pair: &KeyValue) -> Json {
    Object::new()
        .bytes("key", &pair.key)
        .number("create_revision", pair.create_revision)
        .number("mod_revision", pair.mod_revision)
        .number("version", pair.version)
        .bytes("value", &pair.value)
        .number("lease", pair.lease)
        .done()
}

fn described(object: Object, member: &Member, priorities: &Priorities) -> Json {
    object
        .text("name", &member.name)
        .list("peerURLs", &member.peer_urls, |url| quoted(url))
        .list("clientURLs", &member.client_urls, |url| quoted(url))
        .flag("isLearner", member.is_learner)
        .number("electionPriority", priorities.of(member.id))
        .done()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_as_go_escapes_them() {
        // The expected value is the output of Go's json.Marshal.
        let text = "a\"\\\n\t\u{8}\u{1}<&>\u{2028}é\u{7f}";
        assert_eq!(
            quoted(text).0,
            "\"a\\\"\\\\\\n\\t\\b\\u0001\\u003c\\u0026\\u003e\\u2028é\u{7f}\""
        );
    }
}
