//! The allowlist of API calls that the console forwards from its page to the members.

/// The kind of a call: whether it needs authentication, and whether it may be retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// A read-only call that needs no auth token, and may be retried.
    Probe,
    /// A read-only call that carries the user's token, and may be retried.
    Read,
    /// A call that may change the cluster's state, and so is sent only once.
    Write,
}

/// An HTTP call to a member: its path and its kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Call {
    pub(super) path: &'static str,
    pub(super) kind: Kind,
}

/// The API call that authenticates a user. Only the console's server makes it, never its web page.
pub(super) const AUTHENTICATE: Call = Call { path: "/v3/auth/authenticate", kind: Kind::Probe };
/// The path of the member list call, from whose response the console learns the members' client
/// URLs.
pub(super) const MEMBER_LIST: &str = "/v3/cluster/member/list";
/// The path of the call that reports sizes by prefix.
pub(super) const USAGE: &str = "/v3/tenure/usage";

const CALLS: [(&str, Kind); 22] = [
    ("/health", Kind::Probe),
    ("/metrics", Kind::Probe),
    ("/version", Kind::Probe),
    (MEMBER_LIST, Kind::Read),
    ("/v3/auth/role/get", Kind::Read),
    ("/v3/auth/status", Kind::Read),
    ("/v3/auth/user/get", Kind::Read),
    ("/v3/kv/range", Kind::Read),
    ("/v3/lease/leases", Kind::Read),
    ("/v3/lease/timetolive", Kind::Read),
    ("/v3/maintenance/status", Kind::Read),
    ("/v3/tenure/holders", Kind::Read),
    ("/v3/tenure/load", Kind::Read),
    ("/v3/tenure/quota/list", Kind::Read),
    (USAGE, Kind::Read),
    ("/v3/watch", Kind::Read),
    ("/v3/cluster/member/add", Kind::Write),
    ("/v3/cluster/member/promote", Kind::Write),
    ("/v3/cluster/member/remove", Kind::Write),
    ("/v3/kv/txn", Kind::Write),
    ("/v3/lease/revoke", Kind::Write),
    ("/v3/maintenance/transfer-leadership", Kind::Write),
];

/// Returns the API call with this path, or `None` if the console's web page is not allowed to make
/// it.
pub(super) fn find(path: &str) -> Option<Call> {
    CALLS.into_iter().find(|(known, _)| *known == path).map(|(path, kind)| Call { path, kind })
}

impl Call {
    /// The HTTP method of the call: POST for the JSON gateway (`/v3/`), and GET for `/health`,
    /// `/metrics` and `/version`.
    pub(super) fn method(self) -> http::Method {
        if self.path.starts_with("/v3/") { http::Method::POST } else { http::Method::GET }
    }
}
