//! The calls that the page makes. No others are forwarded.

/// The kind of a call: whether it needs authentication, and whether it may be retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// It needs no authentication.
    Probe,
    /// It is read-only, and may be retried.
    Read,
    /// It may change something, so it is sent once.
    Write,
}

/// A call that members serve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Call {
    pub(super) path: &'static str,
    pub(super) kind: Kind,
}

/// Authenticates a user. Only the console's server makes it.
pub(super) const AUTHENTICATE: Call = Call { path: "/v3/auth/authenticate", kind: Kind::Probe };
/// Its response has the addresses of the members.
pub(super) const MEMBER_LIST: &str = "/v3/cluster/member/list";

const CALLS: [(&str, Kind); 18] = [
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
    ("/v3/watch", Kind::Read),
    ("/v3/cluster/member/add", Kind::Write),
    ("/v3/cluster/member/promote", Kind::Write),
    ("/v3/cluster/member/remove", Kind::Write),
    ("/v3/kv/txn", Kind::Write),
    ("/v3/lease/revoke", Kind::Write),
    ("/v3/maintenance/transfer-leadership", Kind::Write),
];

/// The call with this path, if the page may make it.
pub(super) fn find(path: &str) -> Option<Call> {
    CALLS.into_iter().find(|(known, _)| *known == path).map(|(path, kind)| Call { path, kind })
}

impl Call {
    /// All calls of the gateway are POSTs with JSON; the others are for scrapers and load
    /// balancers.
    pub(super) fn method(self) -> http::Method {
        if self.path.starts_with("/v3/") { http::Method::POST } else { http::Method::GET }
    }
}
