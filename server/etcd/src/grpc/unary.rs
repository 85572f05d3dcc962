//! A fast path for unary calls, which bypasses tonic's streams.
//!
//! tonic treats every call as a stream in both directions, with a buffer of 8 KiB for each. For a
//! small put or get, that costs more than the request itself. So uncompressed Range, Put and Txn
//! calls take this path. Both paths use the same handlers.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::http::{HeaderMap, HeaderValue, Request, Response, header};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body::{Body as HttpBody, Frame};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataMap};

use crate::grpc::oversize;
use crate::grpc::request_body::PREFIX_BYTES;
use crate::grpc::response_body::Call;

/// Reads a request of at most `max_bytes`, passes it to `handler`, and encodes the response.
pub(crate) fn call<B, In, Out, F>(
    request: Request<B>,
    max_bytes: usize,
    handler: impl FnOnce(tonic::Request<In>) -> F + Send + 'static,
) -> Call
where
    B: HttpBody<Data = Bytes, Error = Status> + Unpin + Send + 'static,
    In: Message + Default,
    Out: Message,
    F: Future<Output = Result<tonic::Response<Out>, Status>> + Send,
{
    let (head, mut body) = request.into_parts();
    let metadata = MetadataMap::from_headers(head.headers);
    let extensions = head.extensions;
    Box::pin(async move {
        let message = match read(&mut body, max_bytes).await {
            Ok(message) => message,
            Err(status) => return Ok(status.into_http()),
        };
        let response = handler(tonic::Request::from_parts(metadata, extensions, message)).await;
        Ok(response.map_or_else(Status::into_http, encode))
    })
}

/// Reads a body to its end, and returns its first message.
async fn read<B, In>(body: &mut B, max_bytes: usize) -> Result<In, Status>
where
    B: HttpBody<Data = Bytes, Error = Status> + Unpin,
    In: Message + Default,
{
    let mut bytes = BytesMut::new();
    let mut length = None;
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await {
        if let Ok(data) = frame?.into_data()
            && length.is_none()
        {
            bytes.extend_from_slice(&data);
            length = whole_length(&bytes, max_bytes)?;
        }
    }
    let length = length
        .ok_or_else(|| Status::internal("the request body ends in the middle of a message"))?;
    bytes.advance(PREFIX_BYTES);
    bytes.truncate(length);
    In::decode(bytes.freeze()).map_err(|error| Status::internal(error.to_string()))
}

/// Returns the length of the first message in `bytes`, or `None` if the message is still
/// incomplete. Fails if the message is compressed, or too long.
fn whole_length(bytes: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
    let Some((&[compression, length @ ..], rest)) = bytes.split_first_chunk::<PREFIX_BYTES>()
    else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(length) as usize;
    if compression != 0 {
        return Err(Status::internal(
            "the message is compressed, but the request has no grpc-encoding",
        ));
    }
    oversize::check(length, max_bytes)?;
    Ok((rest.len() >= length).then_some(length))
}

fn encode(reply: tonic::Response<impl Message>) -> Response<Body> {
    let (metadata, message, extensions) = reply.into_parts();
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    put_prefix(length, &mut bytes);
    message.encode(&mut bytes).expect("a vector takes everything");
    let mut response = Response::new(Body::new(UnaryBody::Message(bytes.into())));
    *response.extensions_mut() = extensions;
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// Appends the gRPC prefix of an uncompressed message: a zero flag, and the length.
pub(crate) fn put_prefix(message_bytes: usize, out: &mut Vec<u8>) {
    out.put_u8(0);
    out.put_u32(u32::try_from(message_bytes).expect("no longer message is made"));
}

/// Returns the trailers of a successful call.
pub(crate) fn ok_trailers() -> HeaderMap {
    HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))])
}

/// The state of a unary response body: the frame that it yields next.
enum UnaryBody {
    Message(Bytes),
    Trailers,
    Nothing,
}

impl HttpBody for UnaryBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (frame, next) = match &mut *self {
            UnaryBody::Message(bytes) => (Frame::data(std::mem::take(bytes)), UnaryBody::Trailers),
            UnaryBody::Trailers => (Frame::trailers(ok_trailers()), UnaryBody::Nothing),
            UnaryBody::Nothing => return Poll::Ready(None),
        };
        *self = next;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, UnaryBody::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use tenure_api::pb::etcdserverpb::PutRequest;
    use tonic::codegen::tokio_stream;
    use tonic::{Code, Streaming};
    use tonic_prost::ProstDecoder;

    use super::*;

    const MAX_BYTES: usize = 8;

    fn in_chunks(bytes: &'static [u8], chunk_bytes: usize) -> Body {
        let chunks = tokio_stream::iter(bytes.chunks(chunk_bytes).map(Ok::<_, Status>));
        Body::new(axum::body::Body::from_stream(chunks))
    }

    #[tokio::test]
    async fn request_decoding_matches_tonic_for_any_chunk_size() {
        for (what, bytes) in [
            ("a put", &b"\0\0\0\0\x06\x0a\x01k\x12\x01v"[..]),
            ("an empty message", b"\0\0\0\0\0"),
            ("two messages", b"\0\0\0\0\x03\x0a\x01k\0\0\0\0\x03\x0a\x01l"),
            ("nothing", b""),
            ("half a prefix", b"\0\0\0"),
            ("half a message", b"\0\0\0\0\x06\x0a\x01k"),
            ("no protobuf", b"\0\0\0\0\x01\x0a"),
            ("compressed", b"\x01\0\0\0\0"),
            ("too long", b"\0\0\0\0\x09"),
        ] {
            let decoder = ProstDecoder::<PutRequest>::default();
            let mut library =
                Streaming::new_request(decoder, in_chunks(bytes, 99), None, Some(MAX_BYTES));
            let expected = match library.message().await {
                Ok(message) => message.ok_or(Code::Internal),
                Err(status) => Err(oversize::to_etcd_status(&status).unwrap_or(status).code()),
            };
            for chunk_bytes in 1..20 {
                let found = read(&mut in_chunks(bytes, chunk_bytes), MAX_BYTES).await;
                assert_eq!(
                    found.map_err(|status| status.code()),
                    expected,
                    "{what} in {chunk_bytes}s"
                );
            }
        }
    }
}
