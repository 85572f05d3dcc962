//! The JSON gateway: serves the gRPC methods as POST requests with a JSON body, at etcd's paths.
//!
//! The gateway has no handlers of its own. It converts the JSON to the request message, makes the
//! gRPC call within the process, with the same authentication, limits and metrics, and converts the
//! response back. The mapping is derived from the .proto files.

mod conversion;
mod input;
mod object;
mod response;
mod splitter;
pub(crate) mod websocket;

use std::sync::Arc;

use axum::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header,
};
use prost_reflect::MethodDescriptor;
use tenure_api::session::{EXECUTION, IDEMPOTENCY_KEY, REVISION, SERIAL, SESSION, WINDOW};
use tonic::body::Body;
use tonic::{Code, Status};

use self::conversion::Converter;
pub(crate) use self::input::Input;
use tenure_service::admission::blocking_pool::BlockingPool;
use tenure_service::admission::memory_budget::Reservation;

use crate::grpc::compat::{DESCRIPTORS, service_and_method};
use crate::methods;

/// Whether a path belongs to the gateway.
pub(crate) fn is_for(path: &str) -> bool {
    ["/v3/", "/v3beta/"].iter().any(|prefix| path.starts_with(prefix))
}

/// Returns the gRPC method that a path of the gateway maps to.
fn find(path: &str) -> Option<MethodDescriptor> {
    let path = path.strip_prefix("/v3beta/").or_else(|| path.strip_prefix("/v3/"))?;
    let (service, method) = service_and_method(methods::Method::at_json(path)?.path)?;
    DESCRIPTORS.get_service_by_name(service)?.methods().find(|it| it.name() == method)
}

/// Serves a gateway request: converts it to a gRPC call, passes the call to `make_call`, and
/// converts the response to JSON.
pub(crate) async fn serve<F>(
    pool: &Arc<BlockingPool>,
    reserved: &Arc<Reservation>,
    max_message_bytes: usize,
    request: Request<Body>,
    make_call: impl FnOnce(Request<Input>) -> F,
) -> Response<Body>
where
    F: Future<Output = Response<Body>>,
{
    let Some(method) = find(request.uri().path()) else {
        return refused(StatusCode::NOT_FOUND, Code::NotFound, "Not Found");
    };
    if request.method() != Method::POST {
        return refused(StatusCode::NOT_IMPLEMENTED, Code::Unimplemented, "Method Not Allowed");
    }
    let converter = || Converter::new(pool, reserved);
    let (parts, body) = request.into_parts();
    let is_shared = parts.version == Version::HTTP_2;
    let mut call =
        Request::new(Input::from_json(body, is_shared, &method, converter(), max_message_bytes));
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    *call.method_mut() = Method::POST;
    *call.uri_mut() =
        path.parse::<Uri>().expect("names of services and methods are valid in a path");
    *call.headers_mut() = metadata(&parts.headers);
    response::convert(make_call(call).await, &method, converter()).await
}

/// Builds the call's metadata from the HTTP headers: `Authorization`, `Grpc-Timeout`,
/// `Traceparent`, those of an exactly-once write, and every `Grpc-Metadata-*` header without that
/// prefix.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    const PREFIX: &str = "grpc-metadata-";
    let mut metadata = HeaderMap::new();
    metadata.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    for (name, value) in headers {
        let unprefixed = name.as_str().strip_prefix(PREFIX);
        let Ok(key) = unprefixed.unwrap_or(name.as_str()).parse::<HeaderName>() else { continue };
        match key.as_str() {
            // All values are passed on, so that contradicting ones are refused.
            IDEMPOTENCY_KEY | SESSION | SERIAL | WINDOW => _ = metadata.append(key, value.clone()),
            "authorization" | "grpc-timeout" | "traceparent" => {
                metadata.insert(key, value.clone());
            }
            _ if unprefixed.is_some() => _ = metadata.insert(key, value.clone()),
            _ => {}
        }
    }
    metadata
}

/// Copies the confirmation of an exactly-once write from gRPC metadata to HTTP headers.
fn copy_confirmation(metadata: &HeaderMap, headers: &mut HeaderMap) {
    for name in [EXECUTION, REVISION] {
        if let Some(value) = metadata.get(name) {
            headers.insert(name, value.clone());
        }
    }
}

/// Builds the JSON error response for a gRPC status.
pub(crate) fn failed(status: &Status) -> Response<Body> {
    let mut response = refused(http_status(status.code()), status.code(), status.message());
    copy_confirmation(status.metadata().as_ref(), response.headers_mut());
    response
}

fn refused(status: StatusCode, code: Code, message: &str) -> Response<Body> {
    // Clients that were written for etcd up to 3.5, such as Patroni 4.0, read the field `error`.
    let body = serde_json::json!({ "code": code as i32, "error": message, "message": message });
    let body = body.to_string();
    let mut response = Response::new(Body::new(axum::body::Body::from(body)));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Maps a gRPC code to an HTTP status.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        // 499 is nginx's status "Client Closed Request".
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::REQUEST_TIMEOUT),
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
