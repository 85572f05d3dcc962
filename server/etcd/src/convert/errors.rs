//! Maps the refusals and failures of the lower layers to etcd's errors.

use tenure_api::ApiError;
use tenure_api::error::REASON;
use tenure_api::session::{REVISION, SessionError};
use tenure_kv::UnreadableValue;
use tenure_replica::{ChangeRefusal, Failure};
use tenure_service::{AuthError, Error};
use tenure_store::{QuotaRejection, Rejection, UserRejection};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// etcd's error text for authenticating as a user who has no password, and for a password hash that
/// is not valid base64.
pub(crate) const NO_PASSWORD_USER: &str =
    "auth: authentication failed, password was given for no password user";

/// Converts an error of the service to the status that etcd returns for it.
pub(crate) fn to_status(error: Error) -> Status {
    match error {
        Error::Rejected(rejection) => rejected(rejection),
        Error::RejectedOnce(rejection, execution) => {
            let mut status = rejected(rejection);
            crate::grpc::once::mark(status.metadata_mut(), execution);
            status
        }
        Error::Failed(Failure::KeyReused) => SessionError::Reused.into(),
        Error::Failed(Failure::TooManyKeys) => SessionError::TooManyKeys.into(),
        Error::Failed(failure) => failed(failure).into(),
        Error::ChangeRefused(refusal) => refused_change(&refusal),
        Error::Auth(AuthError::NotEnabled) => ApiError::AuthNotEnabled.into(),
        Error::Auth(AuthError::WrongPassword) => ApiError::AuthFailed.into(),
        Error::Auth(AuthError::NoPassword) => Status::unknown(NO_PASSWORD_USER),
        Error::Auth(AuthError::PasswordTooLong) => {
            Status::unknown("bcrypt: password length exceeds 72 bytes")
        }
        Error::Auth(AuthError::VerifyOnlyKey) => {
            Status::unknown("auth: token signing attempted with verify-only key")
        }
        Error::ProtectedZnodes => Status::permission_denied(format!(
            "tenure: {error}: restart a member with --root-password-file FILE, which enables \
             authentication, and log in with --user root --password-file FILE; or accept the \
             exposure with --zookeeper-expose-znodes"
        )),
        Error::Overloaded(limit) => {
            // Clients match the text, so the reason is in the metadata.
            let mut status = Status::from(ApiError::TooManyRequests);
            status.metadata_mut().insert(REASON, MetadataValue::from_static(limit.name()));
            status
        }
        Error::Stalled => Status::deadline_exceeded(error.to_string()),
        Error::Canceled => ApiError::Canceled.into(),
        Error::Draining => ApiError::Draining.into(),
        // Clients then create their watches again, and learn which of them are denied.
        Error::Revoked => Status::unavailable(format!("tenure: {error}")),
        Error::LockExpired => Status::unknown("mutex: session is expired"),
        Error::Internal(text) => Status::internal(text),
    }
}

/// Converts an error that occurs while building the response to an executed write.
///
/// An unreadable value or a lack of memory becomes `DataLoss`. With the usual codes, clients would
/// conclude that the write was rejected, and retry it.
pub(crate) fn executed_status(error: Error) -> Status {
    let cause = match error {
        Error::Rejected(Rejection::Unreadable(error)) => UnreadableValue(error).to_string(),
        Error::Overloaded(_) => "there is no memory for it".to_owned(),
        _ => return to_status(error),
    };
    Status::data_loss(format!("tenure: the write was executed, but its response is lost: {cause}"))
}

/// Changes the code of an error of the Lock or Election service to `Unknown`, as in etcd.
///
/// etcd implements these services as clients of their own member, and the member's errors lose
/// their code on the way. Tenure keeps the code of errors that the client should retry.
pub(crate) fn as_etcd(status: Status) -> Status {
    match status.code() {
        Code::Unavailable | Code::ResourceExhausted => status,
        _ => Status::unknown(status.message()),
    }
}

/// Converts an error of the service to a status of the Lock or Election service.
pub(crate) fn lock_status(error: Error) -> Status {
    as_etcd(to_status(error))
}

/// Converts a rejection by the store to a status.
pub(crate) fn rejected(rejection: Rejection) -> Status {
    let error = match rejection {
        Rejection::EmptyKey => ApiError::EmptyKey,
        Rejection::KeyNotFound => ApiError::KeyNotFound,
        Rejection::ValueProvided => ApiError::ValueProvided,
        Rejection::LeaseProvided => ApiError::LeaseProvided,
        Rejection::LeaseNotFound => ApiError::LeaseNotFound,
        Rejection::LeaseExists => ApiError::LeaseExist,
        Rejection::TtlTooLarge => ApiError::LeaseTtlTooLarge,
        Rejection::TooManyOps => ApiError::TooManyOps,
        Rejection::DuplicateKey => ApiError::DuplicateKey,
        Rejection::Compacted => ApiError::Compacted,
        Rejection::FutureRevision => ApiError::FutureRevision,
        Rejection::InvalidSortOption => ApiError::InvalidSortOption,
        Rejection::SessionNotFound => return SessionError::NotFound.into(),
        Rejection::InvalidSerial => return SessionError::Invalid.into(),
        Rejection::SerialTooOld => return SessionError::TooOld.into(),
        Rejection::SerialReused => return SessionError::Reused.into(),
        Rejection::User(why) => user_error(why),
        // `Unavailable`, because another member can serve the request.
        Rejection::Unreadable(error) => {
            return Status::unavailable(format!("tenure: {}", UnreadableValue(error)));
        }
        Rejection::NoSpace => ApiError::NoSpace,
        Rejection::Quota(why) => return Status::new(quota_code(why), format!("tenure: {why}")),
        Rejection::Corrupt => ApiError::Corrupt,
        Rejection::TooManyResponses => return SessionError::TooManyResponses.into(),
        Rejection::ResponseNotKept { revision } => {
            let mut status = Status::from(SessionError::ResponseNotKept);
            status.metadata_mut().insert(REVISION, revision.into());
            return status;
        }
    };
    error.into()
}

fn quota_code(why: QuotaRejection) -> Code {
    match why {
        QuotaRejection::KeysExceeded | QuotaRejection::BytesExceeded => Code::ResourceExhausted,
        QuotaRejection::Overlap | QuotaRejection::TooMany => Code::FailedPrecondition,
        QuotaRejection::NotFound => Code::NotFound,
        QuotaRejection::InvalidName | QuotaRejection::ZeroRate => Code::InvalidArgument,
    }
}

/// Converts an error of authentication, authorization or user management to etcd's error.
pub(crate) fn user_error(why: UserRejection) -> ApiError {
    match why {
        UserRejection::NoUser => ApiError::UserEmpty,
        UserRejection::InvalidToken => ApiError::InvalidAuthToken,
        UserRejection::OldRevision => ApiError::AuthOldRevision,
        UserRejection::PermissionDenied => ApiError::PermissionDenied,
        UserRejection::NoRootUser => ApiError::RootUserNotExist,
        UserRejection::NoRootRole => ApiError::RootRoleNotExist,
        UserRejection::UserExists => ApiError::UserAlreadyExist,
        UserRejection::UserNotFound => ApiError::UserNotFound,
        UserRejection::NoRole => ApiError::RoleEmpty,
        UserRejection::RoleExists => ApiError::RoleAlreadyExist,
        UserRejection::RoleNotFound => ApiError::RoleNotFound,
        UserRejection::RoleNotGranted => ApiError::RoleNotGranted,
        UserRejection::PermissionNotGranted => ApiError::PermissionNotGranted,
        UserRejection::InvalidManagement => ApiError::InvalidAuthMgmt,
    }
}

fn refused(refusal: &ChangeRefusal) -> ApiError {
    match refusal {
        ChangeRefusal::MemberNotFound => ApiError::MemberNotFound,
        ChangeRefusal::PeerUrlExists => ApiError::PeerUrlExist,
        ChangeRefusal::NotALearner | ChangeRefusal::ReadReplica => ApiError::MemberNotLearner,
        ChangeRefusal::NotCaughtUp => ApiError::LearnerNotReady,
        ChangeRefusal::TooManyLearners | ChangeRefusal::TooManyReadReplicas => {
            ApiError::TooManyLearners
        }
        ChangeRefusal::NoVoters => ApiError::MemberNotEnoughStarted,
        ChangeRefusal::PermissionDenied => ApiError::PermissionDenied,
        // `WouldLoseQuorum`, `Unsafe`, and any other reason that etcd has no error for.
        _ => ApiError::Unhealthy,
    }
}

/// Converts a refused membership change to etcd's status. If etcd has no exact error for it, the
/// metadata has the detailed reason.
fn refused_change(refusal: &ChangeRefusal) -> Status {
    let mut status = Status::from(refused(refusal));
    match refusal {
        ChangeRefusal::TooManyReadReplicas => {
            let reason = "remove a read replica, or raise --max-read-replicas on the voters";
            status.metadata_mut().insert(REASON, MetadataValue::from_static(reason));
        }
        ChangeRefusal::MemberNotFound
        | ChangeRefusal::PeerUrlExists
        | ChangeRefusal::NotALearner
        | ChangeRefusal::NotCaughtUp
        | ChangeRefusal::TooManyLearners
        | ChangeRefusal::NoVoters
        | ChangeRefusal::PermissionDenied => {}
        _ => {
            // The reason is plain ASCII text.
            if let Ok(reason) = refusal.to_string().parse() {
                status.metadata_mut().insert(REASON, reason);
            }
        }
    }
    status
}

/// Converts the failure of a request to etcd's error. The request's outcome may be unknown.
fn failed(failure: Failure) -> ApiError {
    match failure {
        Failure::NoLeader => ApiError::NoLeader,
        Failure::LeaderChanged => ApiError::LeaderChanged,
        Failure::TooManyRequests => ApiError::TooManyRequests,
        Failure::TooLarge => ApiError::RequestTooLarge,
        Failure::NoSpace => ApiError::NoSpace,
        // As in etcd: some member's version does not support the request.
        Failure::Unsupported | Failure::Undecodable => ApiError::NotCapable,
        Failure::NotCaughtUp => ApiError::NotCaughtUp,
        Failure::Stopped | Failure::Interrupted => ApiError::Stopped,
        Failure::TimedOutLeaderFailed => ApiError::TimeoutDueToLeaderFail,
        // A timeout means that the outcome is unknown, which is safe to report for any request.
        _ => ApiError::Timeout,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_refusal_has_etcds_text_and_the_vote_counts() {
        let refusal = ChangeRefusal::WouldLoseQuorum { needed: 3, of: 4, reachable: 2 };
        let status = refused_change(&refusal);
        assert_eq!(ApiError::from_message(status.message()), Some(ApiError::Unhealthy));
        let reason = status.metadata().get(REASON).and_then(|reason| reason.to_str().ok());
        assert_eq!(reason, Some("would need 3 of 4 votes, 2 are reachable"));
        let status = refused_change(&ChangeRefusal::NoVoters);
        assert_eq!(
            ApiError::from_message(status.message()),
            Some(ApiError::MemberNotEnoughStarted)
        );
        assert!(status.metadata().get(REASON).is_none());
    }

    #[test]
    fn definite_failures_and_unknown_outcomes_map_to_different_errors() {
        for (failure, error) in [
            (Failure::NoLeader, ApiError::NoLeader),
            (Failure::LeaderChanged, ApiError::LeaderChanged),
            (Failure::TooManyRequests, ApiError::TooManyRequests),
            (Failure::TooLarge, ApiError::RequestTooLarge),
            (Failure::NoSpace, ApiError::NoSpace),
            (Failure::Unsupported, ApiError::NotCapable),
            (Failure::TimedOut, ApiError::Timeout),
            (Failure::TimedOutLeaderFailed, ApiError::TimeoutDueToLeaderFail),
        ] {
            assert_eq!(failed(failure), error);
            // Clients decide by the text whether to retry a write: "timed out" must appear exactly
            // if the outcome is unknown.
            let says_unknown = error.message().contains("timed out");
            assert_eq!(says_unknown, !failure.is_certainly_not_executed(), "{failure:?}");
        }
    }

    /// Each of the internal errors listed in this test is converted to the exact text and gRPC code
    /// of one of etcd's errors.
    #[test]
    fn every_refusal_maps_to_an_etcd_error_text_and_code() {
        let refusals = [
            ChangeRefusal::MemberNotFound,
            ChangeRefusal::PeerUrlExists,
            ChangeRefusal::NotALearner,
            ChangeRefusal::NotCaughtUp,
            ChangeRefusal::TooManyLearners,
            ChangeRefusal::NoVoters,
            ChangeRefusal::WouldLoseQuorum { needed: 2, of: 3, reachable: 1 },
            ChangeRefusal::Unsafe { why: "two quorums need not meet".into() },
        ];
        let rejections = [
            Rejection::EmptyKey,
            Rejection::KeyNotFound,
            Rejection::ValueProvided,
            Rejection::LeaseProvided,
            Rejection::LeaseNotFound,
            Rejection::TooManyOps,
            Rejection::DuplicateKey,
            Rejection::Compacted,
            Rejection::FutureRevision,
            Rejection::InvalidSortOption,
            Rejection::NoSpace,
            Rejection::Corrupt,
        ];
        let failures = [
            Failure::NoLeader,
            Failure::LeaderChanged,
            Failure::TooManyRequests,
            Failure::TooLarge,
            Failure::TimedOut,
            Failure::TimedOutLeaderFailed,
        ];
        let statuses = (refusals.iter().map(refused_change))
            .chain(rejections.map(rejected))
            .chain(failures.map(|failure| failed(failure).into()));
        for status in statuses {
            let status: Status = status;
            let error = ApiError::from_message(status.message()).expect("a text of etcd's");
            assert_eq!(status.code(), error.code(), "{}", status.message());
        }
    }
}
