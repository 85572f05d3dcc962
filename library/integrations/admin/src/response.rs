//! Responses, and the status code of each error.

use std::fmt::Display;
use std::io;

use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use tenure_runtime::{BackupError, Bytes, ChangeFailure, ChangeRefusal, Failure};

/// The body of a response. It fails if a backup breaks off.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

pub(crate) fn with_type(content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn text(content_type: &'static str, text: String) -> Response<Body> {
    with_type(content_type, Full::from(text).map_err(|never| match never {}).boxed_unsync())
}

pub(crate) fn json(status: StatusCode, value: &Value) -> Response<Body> {
    let mut response = text("application/json", format!("{value}\n"));
    *response.status_mut() = status;
    response
}

/// The reason why a request has failed.
pub(crate) struct Refusal(StatusCode, String);

impl Refusal {
    pub(crate) fn new(status: StatusCode, why: impl Display) -> Refusal {
        Refusal(status, why.to_string())
    }

    pub(crate) fn invalid(why: impl Display) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, why)
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        json(self.0, &json!({ "error": self.1 }))
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        if failure.is_certainly_not_executed() {
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, failure)
        } else {
            Refusal::new(StatusCode::GATEWAY_TIMEOUT, failure)
        }
    }
}

impl From<ChangeFailure> for Refusal {
    fn from(failure: ChangeFailure) -> Refusal {
        match failure {
            ChangeFailure::Failed(failure) => failure.into(),
            ChangeFailure::InvalidUrl(why) => Refusal::invalid(why),
            ChangeFailure::Refused(ChangeRefusal::MemberNotFound) => {
                Refusal::new(StatusCode::NOT_FOUND, failure)
            }
            _ => Refusal::new(StatusCode::CONFLICT, failure),
        }
    }
}

impl From<BackupError> for Refusal {
    fn from(error: BackupError) -> Refusal {
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }
}
