//! The classification of errors, by which a client decides whether a retry is useful and safe.

use std::error::Error;

use tenure_api::ApiError;
use tonic::{Code, Status};

/// Whether the error comes from the connection, and not from the server.
pub fn is_connection_error(status: &Status) -> bool {
    status.source().is_some()
}

/// Whether the member cannot be reached, or reports that it cannot serve the request now.
pub fn is_unavailable(status: &Status) -> bool {
    status.code() == Code::Unavailable || is_connection_error(status)
}

/// Whether the error is transient: a retry may succeed, on this member or another.
pub fn is_transient(status: &Status) -> bool {
    is_unavailable(status)
        || status.code() == Code::DeadlineExceeded
        || ApiError::from_message(status.message()) == Some(ApiError::TooManyRequests)
}

/// Whether the request ended without a result: it timed out, its connection failed, or the server
/// stopped. A write may then still be executed, unless it [`had_no_effect`].
pub fn was_interrupted(status: &Status) -> bool {
    status.code() == Code::DeadlineExceeded
        || is_connection_error(status)
        || matches!(
            ApiError::from_message(status.message()),
            Some(
                ApiError::Timeout
                    | ApiError::TimeoutDueToLeaderFail
                    | ApiError::TimeoutDueToConnectionLost
                    | ApiError::TimeoutWaitAppliedIndex
                    | ApiError::Stopped
            )
        )
}

/// Whether a transient error proves that a write was not executed, and never will be.
pub fn had_no_effect(status: &Status) -> bool {
    use ApiError::{LeaderChanged, NoLeader, NotCaughtUp, TooManyRequests};
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(<dyn Error>::is::<tonic::ConnectError>)
        || matches!(
            ApiError::from_message(status.message()),
            Some(NoLeader | LeaderChanged | NotCaughtUp | TooManyRequests)
        )
}

/// Whether an error message, from gRPC or the JSON gateway, means that the client must log in
/// again: its token has expired or is outdated, or authentication has been enabled meanwhile.
pub fn needs_new_token(message: &str) -> bool {
    use ApiError::{AuthOldRevision, InvalidAuthToken, UserEmpty};
    matches!(ApiError::from_message(message), Some(InvalidAuthToken | AuthOldRevision | UserEmpty))
}

#[cfg(test)]
mod tests {
    use std::io;

    use tonic::transport::Endpoint;

    use super::*;
    use crate::{Dialer, Token};

    #[test]
    fn a_timeout_is_transient_but_leaves_the_outcome_unknown() {
        for status in [ApiError::Timeout.into(), Status::deadline_exceeded("too late")] {
            assert!(is_transient(&status) && was_interrupted(&status), "{status}");
            assert!(!had_no_effect(&status), "{status}");
        }
    }

    #[tokio::test]
    async fn a_request_whose_connector_fails_had_no_effect() {
        let refuse = || async { Err::<tokio::io::Empty, _>(io::Error::other("no route")) };
        let dialer = Dialer::new(Endpoint::from_static("http://member")).with_connector(refuse);
        let login = Token::log_in(&dialer.dial_lazily(), "ann", "secret").await;
        let status = login.expect_err("there is no connection");
        assert!(is_unavailable(&status) && had_no_effect(&status), "{status}");
    }
}
