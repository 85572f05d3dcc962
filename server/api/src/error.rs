//! The errors that a client of etcd v3 receives when a request fails, in one table.
//!
//! Clients distinguish errors by the text, not only by the code (clientv3 looks up the whole text
//! in a map, other clients search for substrings), so both are exactly etcd's. Clients retry a
//! write that fails with [`ApiError::LeaderChanged`] or [`ApiError::NoLeader`]. Use these two
//! errors only if the write was certainly not executed; if its outcome is unknown, use a timeout or
//! [`ApiError::Stopped`].
//!
//! Texts that begin with `tenure: ` are Tenure's own, for conditions in which etcd does not respond
//! at all.
//!
//! Source: etcd 3.7.3, `api/v3rpc/rpctypes/error.go`, from which `tests/etcd_3_7_3_errors.tsv` was
//! extracted.

use tonic::{Code, Status};

macro_rules! table {
    ($($variant:ident, $code:ident, $message:literal;)+) => {
        /// An error of the etcd v3 API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
        pub enum ApiError {
            $(
                #[doc = concat!(stringify!($code), ": `", $message, "`")]
                #[error($message)]
                $variant,
            )+
        }

        impl ApiError {
            /// All variants of this error.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The gRPC status code.
            pub const fn code(self) -> Code {
                match self {
                    $(Self::$variant => Code::$code,)+
                }
            }

            /// The error message. Clients match on this exact text.
            pub const fn message(self) -> &'static str {
                match self {
                    $(Self::$variant => $message,)+
                }
            }
        }
    };
}

table! {
    // Requests on keys.
    EmptyKey, InvalidArgument, "etcdserver: key is not provided";
    KeyNotFound, InvalidArgument, "etcdserver: key not found";
    ValueProvided, InvalidArgument, "etcdserver: value is provided";
    LeaseProvided, InvalidArgument, "etcdserver: lease is provided";
    TooManyOps, InvalidArgument, "etcdserver: too many operations in txn request";
    DuplicateKey, InvalidArgument, "etcdserver: duplicate key given in txn request";
    InvalidClientApiVersion, InvalidArgument, "etcdserver: invalid client api version";
    InvalidSortOption, InvalidArgument, "etcdserver: invalid sort option";
    Compacted, OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FutureRevision, OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NoSpace, ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    Draining, Unavailable, "tenure: this member has lost its leader; use another member";
    NotCaughtUp, Unavailable,
        "tenure: this member has not caught up with a leader since it started, \
         so its data may be incomplete: start a majority of the members and check their logs \
         for connection errors, or, if they are lost for good, restart the survivor that has the \
         latest log with --force-new-cluster";
    RangeStreamSortOrder, Unimplemented, "RangeStream does not support custom sort orders";
    RangeStreamRevisionFilter, Unimplemented, "RangeStream does not support revision filters";

    // Leases.
    LeaseNotFound, NotFound, "etcdserver: requested lease not found";
    LeaseExist, FailedPrecondition, "etcdserver: lease already exists";
    LeaseTtlTooLarge, OutOfRange, "etcdserver: too large lease TTL";

    // Watches.
    WatchCanceled, Cancelled, "etcdserver: watch canceled";

    // Members.
    MemberExist, FailedPrecondition, "etcdserver: member ID already exist";
    PeerUrlExist, FailedPrecondition, "etcdserver: Peer URLs already exists";
    MemberNotEnoughStarted, FailedPrecondition,
        "etcdserver: re-configuration failed due to not enough started members";
    MemberBadUrls, InvalidArgument, "etcdserver: given member URLs are invalid";
    MemberNotFound, NotFound, "etcdserver: member not found";
    MemberNotLearner, FailedPrecondition, "etcdserver: can only promote a learner member";
    LearnerNotReady, FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader";
    TooManyLearners, FailedPrecondition, "etcdserver: too many learner members in cluster";
    ClusterIdMismatch, FailedPrecondition, "etcdserver: cluster ID mismatch";

    // Size and load.
    RequestTooLarge, InvalidArgument, "etcdserver: request is too large";
    TooManyRequests, ResourceExhausted, "etcdserver: too many requests";

    // Users, roles, permissions.
    RootUserNotExist, FailedPrecondition, "etcdserver: root user does not exist";
    RootRoleNotExist, FailedPrecondition, "etcdserver: root user does not have root role";
    UserAlreadyExist, FailedPrecondition, "etcdserver: user name already exists";
    UserEmpty, InvalidArgument, "etcdserver: user name is empty";
    UserNotFound, FailedPrecondition, "etcdserver: user name not found";
    RoleAlreadyExist, FailedPrecondition, "etcdserver: role name already exists";
    RoleNotFound, FailedPrecondition, "etcdserver: role name not found";
    RoleEmpty, InvalidArgument, "etcdserver: role name is empty";
    AuthFailed, InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    PermissionNotGiven, InvalidArgument, "etcdserver: permission not given";
    PermissionDenied, PermissionDenied, "etcdserver: permission denied";
    RoleNotGranted, FailedPrecondition, "etcdserver: role is not granted to the user";
    PermissionNotGranted, FailedPrecondition, "etcdserver: permission is not granted to the role";
    AuthNotEnabled, FailedPrecondition, "etcdserver: authentication is not enabled";
    InvalidAuthToken, Unauthenticated, "etcdserver: invalid auth token";
    InvalidAuthMgmt, InvalidArgument, "etcdserver: invalid auth management";
    AuthOldRevision, InvalidArgument, "etcdserver: revision of auth store is old";

    // The state of the cluster.
    NoLeader, Unavailable, "etcdserver: no leader";
    NotLeader, FailedPrecondition, "etcdserver: not leader";
    LeaderChanged, Unavailable, "etcdserver: leader changed";
    NotCapable, FailedPrecondition, "etcdserver: not capable";
    Stopped, Unavailable, "etcdserver: server stopped";
    Timeout, Unavailable, "etcdserver: request timed out";
    TimeoutDueToLeaderFail, Unavailable,
        "etcdserver: request timed out, possibly due to previous leader failure";
    TimeoutDueToConnectionLost, Unavailable,
        "etcdserver: request timed out, possibly due to connection lost";
    TimeoutWaitAppliedIndex, Unavailable,
        "etcdserver: request timed out, waiting for the applied index took too long";
    TimeoutLeaderTransfer, Unknown, "etcdserver: request timed out, leader transfer took too long";
    Unhealthy, Unavailable, "etcdserver: unhealthy cluster";
    Corrupt, DataLoss, "etcdserver: corrupt cluster";
    NotSupportedForLearner, FailedPrecondition, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee, FailedPrecondition, "etcdserver: bad leader transferee";

    // Downgrades.
    WrongDowngradeVersionFormat, InvalidArgument,
        "etcdserver: wrong downgrade target version format";
    InvalidDowngradeTargetVersion, InvalidArgument, "etcdserver: invalid downgrade target version";
    ClusterVersionUnavailable, FailedPrecondition,
        "etcdserver: cluster version not found during downgrade";
    DowngradeInProcess, FailedPrecondition, "etcdserver: cluster has a downgrade job in progress";
    NoInflightDowngrade, FailedPrecondition, "etcdserver: no inflight downgrade job";

    // Caused by the caller.
    Canceled, Cancelled, "etcdserver: request canceled";
    DeadlineExceeded, DeadlineExceeded, "etcdserver: context deadline exceeded";
}

impl ApiError {
    /// Returns the error with exactly this message, if there is one. Clients use it to classify a
    /// received status.
    pub fn from_message(message: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|error| error.message() == message)
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        Self::new(error.code(), error.message())
    }
}

/// The response metadata key for a detailed reason, used where etcd's error text is not specific
/// enough. The text itself cannot be extended, since clients match it exactly.
pub const REASON: &str = "tenure-reason";

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd's error table, one line per error: name, code and text, separated by tabs.
    const ETCD_ERRORS: &str = include_str!("../tests/etcd_3_7_3_errors.tsv");
    /// The code and text of errors that etcd sends but does not list in its table
    /// (`server/etcdserver/api/v3rpc`).
    const UNNAMED: [(&str, &str); 3] = [
        ("Unimplemented", "RangeStream does not support custom sort orders"),
        ("Unimplemented", "RangeStream does not support revision filters"),
        ("Unknown", "etcdserver: request timed out, leader transfer took too long"),
    ];

    fn rows_of_etcd() -> Vec<(&'static str, &'static str)> {
        let named = ETCD_ERRORS.lines().map(|line| {
            let (_name, rest) = line.split_once('\t').expect("three columns");
            rest.split_once('\t').expect("three columns")
        });
        named.chain(UNNAMED).collect()
    }

    #[test]
    fn codes_and_texts_are_those_of_etcd() {
        // Go spells the code `Canceled`, tonic `Cancelled`; both use number 1.
        let name = |code: Code| format!("{code:?}").replace("Cancelled", "Canceled");
        let shared = ApiError::ALL.iter().filter(|error| !error.message().starts_with("tenure: "));
        let mut ours: Vec<_> = shared.map(|error| (name(error.code()), error.message())).collect();
        let mut theirs: Vec<_> =
            rows_of_etcd().into_iter().map(|(code, text)| (code.to_owned(), text)).collect();
        ours.sort();
        theirs.sort();
        assert_eq!(ours, theirs);
        assert_eq!(ours.len(), 66);
    }

    #[test]
    fn errors_round_trip_through_grpc_status() {
        for error in ApiError::ALL.iter().copied() {
            let status = Status::from(error);
            assert_eq!((status.code(), status.message()), (error.code(), error.message()));
            assert_eq!(ApiError::from_message(status.message()), Some(error));
            assert_eq!(error.to_string(), error.message());
        }
        assert_eq!(ApiError::from_message("etcdserver: no such text"), None);
    }
}
