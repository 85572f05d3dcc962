//! Converts the status of a call to the result in its record.

use tenure_api::ApiError;
use tenure_api::error::REASON;
use tenure_service::activity::{Record, Verdict};
use tonic::{Code, Status};

use super::errors::NO_PASSWORD_USER;

/// The names of the gRPC codes as Go spells them, by number.
const CODE_NAMES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The errors of authentication and authorization. Their codes vary, so the text identifies them.
const DENIALS: [ApiError; 5] = [
    ApiError::PermissionDenied,
    ApiError::AuthFailed,
    ApiError::InvalidAuthToken,
    ApiError::AuthOldRevision,
    ApiError::UserEmpty,
];

/// Sets the result of a call that has failed with `status`.
pub(crate) fn set_error(record: &mut Record, status: &Status) {
    let message = status.message();
    let known = ApiError::from_message(message);
    record.result = CODE_NAMES[status.code() as usize];
    record.verdict = if known.is_some_and(|it| DENIALS.contains(&it)) || message == NO_PASSWORD_USER
    {
        Verdict::Denied
    } else if status.code() == Code::ResourceExhausted {
        Verdict::Limited
    } else {
        Verdict::Failed
    };
    // The error of a decoder may quote a value or a password.
    if known.is_some() || message.starts_with("tenure: ") {
        record.error = match status.metadata().get(REASON).and_then(|it| it.to_str().ok()) {
            Some(reason) => format!("{message}: {reason}"),
            None => message.to_owned(),
        };
    }
}
