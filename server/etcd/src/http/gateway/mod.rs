//! The JSON gateway: each gRPC call is also a POST with a JSON object, at etcd's paths.
//!
//! Nothing is implemented twice. The JSON is converted into the message of the gRPC call, the call
//! is made within the process, with all the steps that surround it, and its response is converted
//! back. The mapping follows from the .proto files.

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
use tonic::body::Body;
use tonic::{Code, Status};

use self::conversion::Converter;
pub(crate) use self::input::Input;
use tenure_service::admission::blocking_pool::BlockingPool;
use tenure_service::admission::memory_budget::Reservation;

use crate::grpc::compat::{DESCRIPTORS, service_and_method};
use crate::methods;

/// Whether a request is for the gateway.
pub(crate) fn is_for(path: &str) -> bool {
    ["/v3/", "/v3beta/"].iter().any(|prefix| path.starts_with(prefix))
}

/// The call at a path of the gateway.
fn find(path: &str) -> Option<MethodDescriptor> {
    let path = path.strip_prefix("/v3beta/").or_else(|| path.strip_prefix("/v3/"))?;
    let (service, method) = service_and_method(methods::Method::at_json(path)?.path)?;
    DESCRIPTORS.get_service_by_name(service)?.methods().find(|it| it.name() == method)
}

/// Responds to a request; `make_call` makes a gRPC call.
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
        Request::new(Input::of_json(body, is_shared, &method, converter(), max_message_bytes));
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    *call.method_mut() = Method::POST;
    *call.uri_mut() =
        path.parse::<Uri>().expect("names of services and methods are valid in a path");
    *call.headers_mut() = metadata(&parts.headers);
    response::convert(make_call(call).await, &method, converter()).await
}

/// The metadata of the call: the token, the time limit, and what begins with `Grpc-Metadata-`.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    const PREFIX: &str = "grpc-metadata-";
    let mut metadata = HeaderMap::new();
    metadata.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    for (name, value) in headers {
        let name = match name.as_str() {
            "authorization" | "grpc-timeout" => name.clone(),
            name => {
                match name.strip_prefix(PREFIX).and_then(|name| name.parse::<HeaderName>().ok()) {
                    Some(name) => name,
                    None => continue,
                }
            }
        };
        metadata.insert(name, value.clone());
    }
    metadata
}

/// The response to a call that failed.
pub(crate) fn failed(status: &Status) -> Response<Body> {
    refused(http_status(status.code()), status.code(), status.message())
}

fn refused(status: StatusCode, code: Code, message: &str) -> Response<Body> {
    let body = serde_json::json!({ "code": code as i32, "message": message }).to_string();
    let mut response = Response::new(Body::new(axum::body::Body::from(body)));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The status of HTTP for a code of gRPC.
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
        // What nginx says when a client has closed its request.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::REQUEST_TIMEOUT),
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
