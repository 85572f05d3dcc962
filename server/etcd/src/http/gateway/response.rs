//! Converts the response of a gRPC call to JSON.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Bytes, HttpBody};
use axum::http::{HeaderName, HeaderValue, Response, header};
use bytes::BytesMut;
use http_body::Frame;
use prost_reflect::MethodDescriptor;
use serde_json::json;
use tonic::body::Body;
use tonic::{Code, Status};

use super::conversion::{Conversion, Converter, Direction};
use super::splitter::Splitter;
use super::{copy_confirmation, failed, http_status};

/// The header in which etcd's gateway exposes the content type of the underlying gRPC response.
const METADATA_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

/// Converts a gRPC response to JSON: a single object, or for a stream one line per message.
pub(super) async fn convert(
    response: Response<Body>,
    method: &MethodDescriptor,
    converter: Converter,
) -> Response<Body> {
    let refusal = Status::from_header_map(response.headers());
    if let Some(status) = refusal.filter(|status| status.code() != Code::Ok) {
        return failed(&status);
    }
    let (head, body) = response.into_parts();
    let mut messages = Messages {
        body,
        splitter: Splitter::new(method.output(), method.is_server_streaming()),
        is_stream: method.is_server_streaming(),
        converter,
        conversion: None,
        data: BytesMut::new(),
        is_over: false,
    };
    let body = if messages.is_stream {
        Body::new(Chunked { first: None, messages })
    } else {
        match poll_fn(|cx| messages.poll_next(cx)).await {
            Some(Ok(first)) if messages.splitter.is_within_message() => {
                Body::new(Chunked { first: Some(first), messages })
            }
            // The call ends, and is recorded, only with its trailers.
            Some(Ok(object)) => match poll_fn(|cx| messages.poll_next(cx)).await {
                Some(Err(status)) => return failed(&status),
                Some(Ok(_)) | None => Body::new(axum::body::Body::from(object)),
            },
            Some(Err(status)) => return failed(&status),
            None => return failed(&Status::internal("the call has no response")),
        }
    };
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    copy_confirmation(&head.headers, headers);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(METADATA_CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// Reads the messages of a gRPC response body, and yields their JSON text in parts.
struct Messages {
    body: Body,
    splitter: Splitter,
    is_stream: bool,
    converter: Converter,
    conversion: Option<Conversion>,
    data: BytesMut,
    is_over: bool,
}

impl Messages {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(conversion) = &mut self.conversion {
                let object = ready!(conversion.as_mut().poll(cx));
                self.conversion = None;
                return Poll::Ready(Some(object));
            }
            if self.is_over {
                return Poll::Ready(None);
            }
            if let Some(part) = self.splitter.next(&mut self.data) {
                self.conversion = Some(self.converter.convert(
                    Direction::Response,
                    part.source_bytes,
                    move || part.render(),
                ));
                continue;
            }
            let error = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                None => None,
                Some(Err(error)) => Some(error),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => match self.converter.count(data.len()) {
                        Ok(()) => {
                            self.data.extend_from_slice(&data);
                            continue;
                        }
                        Err(error) => Some(error),
                    },
                    Err(frame) => {
                        let status = frame.trailers_ref().and_then(Status::from_header_map);
                        status.filter(|status| status.code() != Code::Ok)
                    }
                },
            };
            self.is_over = true;
            return Poll::Ready(error.map(Err));
        }
    }
}

/// A JSON response body that is sent while it is still being converted from protobuf. Used for
/// streaming calls and for large messages.
struct Chunked {
    first: Option<Bytes>,
    messages: Messages,
}

impl HttpBody for Chunked {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Chunked { first, messages } = self.get_mut();
        if let Some(first) = first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let text = ready!(messages.poll_next(cx)).map(|text| {
            text.or_else(|status| {
                messages.is_over = true;
                // Within an object there is no way to report an error, except to abort the
                // response.
                if messages.splitter.is_within_message() || !messages.is_stream {
                    return Err(status);
                }
                Ok(error_line(&status))
            })
        });
        Poll::Ready(text.map(|text| text.map(Frame::data)))
    }
}

/// Formats the error that ends a stream, with the fields of both etcd 3.5 and later versions.
fn error_line(status: &Status) -> Bytes {
    let http = http_status(status.code());
    let error = json!({
        "code": status.code() as i32,
        "grpc_code": status.code() as i32,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason().unwrap_or_default(),
        "message": status.message(),
    });
    format!("{}\n", json!({ "error": error })).into()
}
