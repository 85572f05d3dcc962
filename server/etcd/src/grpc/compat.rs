//! Makes tonic behave like grpc-go where clients of etcd rely on it: which requests count as gRPC
//! calls, the error for an unknown method, and when a response is compressed.

use std::sync::LazyLock;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Version, header};
use prost_reflect::DescriptorPool;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::{Code, Status};

use crate::grpc::oversize;

/// The only compression that requests may use.
pub(crate) const ENCODING: CompressionEncoding = CompressionEncoding::Gzip;

/// The protobuf descriptors of the API's services and messages.
pub(crate) static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(tenure_api::DESCRIPTORS).expect("the build has checked the descriptors")
});

const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: &str = "grpc-accept-encoding";

/// Whether a request is a gRPC call: HTTP/2 with gRPC's content type.
///
/// Other content types must not count. A browser sends a cross-origin request of a type such as
/// `text/plain` without a CORS preflight, and with the user's client certificate, so any web page
/// could make calls as that user.
pub(crate) fn is_call(version: Version, headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = content_type.and_then(|content_type| content_type.strip_prefix(b"application/grpc"));
    version == Version::HTTP_2 && matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Whether a request is uncompressed, according to its `grpc-encoding` header.
pub(crate) fn is_plain(headers: &HeaderMap) -> bool {
    headers.get(GRPC_ENCODING).is_none_or(|encoding| encoding == "identity" || encoding.is_empty())
}

/// Builds a gRPC response from a body that is already encoded, bypassing tonic.
pub(crate) fn response(body: Body, is_compressed: bool) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
    if is_compressed {
        response.headers_mut().insert(GRPC_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Middleware that gives tonic's services the behaviour of grpc-go: a response is compressed if its
/// request is, the error for an unknown method names the method, and an oversized message is
/// rejected with etcd's text.
pub(crate) async fn as_grpc_go<B, F>(
    mut request: Request<B>,
    next: impl FnOnce(Request<B>) -> F,
) -> Response<Body>
where
    F: Future<Output = Response<Body>>,
{
    if let Err(status) = match_request_encoding(request.headers_mut()) {
        return status.into_http();
    }
    let path = request.uri().path().to_owned();
    let response = next(request).await;
    // The headers contain a status only if the call failed before any response message.
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    // tonic reports an unknown method with an empty message. A handler's own `Unimplemented` has a
    // text, and is kept.
    if status.code() == Code::Unimplemented && status.message().is_empty() {
        return unknown_method(&path).into_http();
    }
    oversize::to_etcd_status(&status).map_or(response, Status::into_http)
}

/// Rewrites `grpc-accept-encoding` so that the response is compressed exactly if the request is.
/// Fails if the request's encoding is not supported.
///
/// This is grpc-go's rule. tonic would compress whenever the client accepts compression, and so
/// spend CPU time on clients that never requested it.
fn match_request_encoding(headers: &mut HeaderMap) -> Result<(), Status> {
    let encoding = headers.get(GRPC_ENCODING).map(HeaderValue::as_bytes);
    match encoding {
        None | Some(b"" | b"identity") => {
            headers.remove(GRPC_ACCEPT_ENCODING);
            Ok(())
        }
        Some(b"gzip") => {
            headers.insert(GRPC_ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
            Ok(())
        }
        Some(other) => {
            let other = String::from_utf8_lossy(other);
            Err(Status::unimplemented(format!(
                "grpc: Decompressor is not installed for grpc-encoding {other:?}"
            )))
        }
    }
}

/// Returns grpc-go's error for a call to an unknown service.
pub(crate) fn unknown_service(path: &str) -> Status {
    match service_and_method(path) {
        Some((service, _)) => Status::unimplemented(format!("unknown service {service}")),
        None => Status::unimplemented(format!("malformed method name: {path:?}")),
    }
}

/// Returns grpc-go's error for an unknown method of an existing service.
fn unknown_method(path: &str) -> Status {
    match service_and_method(path) {
        // For tonic the service name ends at the first slash, for grpc-go at the last.
        Some((service, method)) if !service.contains('/') => {
            Status::unimplemented(format!("unknown method {method} for service {service}"))
        }
        Some(_) | None => unknown_service(path),
    }
}

/// Splits a path into service and method at its last slash, as grpc-go does.
pub(crate) fn service_and_method(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.rsplit_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_methods_get_the_errors_of_grpc_go() {
        for (path, of_service, of_method) in [
            (
                "/etcdserverpb.KV/Nope",
                "unknown service etcdserverpb.KV",
                "unknown method Nope for service etcdserverpb.KV",
            ),
            ("/a.B/c/D", "unknown service a.B/c", "unknown service a.B/c"),
            ("/", "malformed method name: \"/\"", "malformed method name: \"/\""),
            ("/a.B", "malformed method name: \"/a.B\"", "malformed method name: \"/a.B\""),
            ("/a.B/", "unknown service a.B", "unknown method  for service a.B"),
        ] {
            for (status, text) in
                [(unknown_service(path), of_service), (unknown_method(path), of_method)]
            {
                assert_eq!((status.code(), status.message()), (Code::Unimplemented, text));
            }
        }
    }

    #[test]
    fn only_http2_with_grpcs_content_type_is_a_call() {
        let is_taken = |version, content_type| {
            let headers = HeaderMap::from_iter([(
                header::CONTENT_TYPE,
                HeaderValue::from_static(content_type),
            )]);
            is_call(version, &headers)
        };
        for content_type in
            ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"]
        {
            assert!(is_taken(Version::HTTP_2, content_type), "{content_type}");
            assert!(!is_taken(Version::HTTP_11, content_type), "{content_type}");
        }
        for content_type in
            ["text/plain", "text/plain;application/grpc", "application/grpc-web", ""]
        {
            assert!(!is_taken(Version::HTTP_2, content_type), "{content_type}");
        }
        assert!(!is_call(Version::HTTP_2, &HeaderMap::new()));
    }

    #[test]
    fn a_response_is_compressed_exactly_if_the_request_is() {
        let accepted = |encoding: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            headers.insert(GRPC_ACCEPT_ENCODING, HeaderValue::from_static("deflate,gzip"));
            if let Some(encoding) = encoding {
                headers.insert(GRPC_ENCODING, HeaderValue::from_static(encoding));
            }
            match_request_encoding(&mut headers).map(|()| headers.remove(GRPC_ACCEPT_ENCODING))
        };
        assert_eq!(accepted(None).expect("taken"), None);
        assert_eq!(accepted(Some("identity")).expect("taken"), None);
        assert_eq!(accepted(Some("gzip")).expect("taken"), Some(HeaderValue::from_static("gzip")));
        let refused = accepted(Some("snappy")).expect_err("not known");
        let text = "grpc: Decompressor is not installed for grpc-encoding \"snappy\"";
        assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, text));
    }
}
