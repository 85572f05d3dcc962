//! The request body of a gRPC call: either as it arrives, or converted from JSON.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use bytes::BytesMut;
use http_body::{Frame, SizeHint};
use hyper::body::Incoming;
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use tonic::Status;
use tonic::body::Body;

use super::conversion::{Conversion, Converter, Direction};
use super::object::{Scan, to_message};

/// The factor by which a JSON object may exceed the size limit for a message: base64 takes four
/// bytes for three, and field names add more.
pub(super) const MAX_EXPANSION: usize = 2;

/// Maximum time for which the unneeded rest of a request body is read and discarded.
const LINGER: Duration = Duration::from_millis(500);

/// The request body of a gRPC call.
pub(crate) enum Input {
    /// The body that a gRPC client has sent.
    Grpc(Incoming),
    /// The body of a JSON gateway request, converted to gRPC messages.
    Json(Box<Objects>),
}

impl Input {
    /// Creates a body that converts the JSON objects in `body` to request messages of `method`.
    /// `is_shared` says whether the connection may carry other requests at the same time, as with
    /// HTTP/2.
    pub(super) fn from_json(
        body: Body,
        is_shared: bool,
        method: &MethodDescriptor,
        converter: Converter,
        max_message_bytes: usize,
    ) -> Input {
        let is_stream = method.is_client_streaming();
        Input::Json(Box::new(Objects {
            body: Some(body),
            is_shared,
            input: method.input(),
            is_stream,
            // A keep-alive stream ends once its requests are answered; a watch lasts until the
            // client disconnects.
            stays_open: is_stream && method.name() == "Watch",
            converter,
            max_bytes: max_message_bytes.saturating_mul(MAX_EXPANSION),
            conversion: None,
            text: BytesMut::new(),
            scan: Scan::default(),
            state: State::Reading,
        }))
    }
}

/// A request body of JSON objects, each of which is converted to one gRPC message.
pub(crate) struct Objects {
    body: Option<Body>,
    is_shared: bool,
    input: MessageDescriptor,
    is_stream: bool,
    stays_open: bool,
    converter: Converter,
    /// Maximum size of one JSON object, in bytes.
    max_bytes: usize,
    conversion: Option<Conversion>,
    text: BytesMut,
    scan: Scan,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Reading,
    /// The request body has ended, and the rest of the buffered text has yet to be converted.
    Ended,
    /// No further JSON object of the request will be converted to a gRPC message.
    Done,
}

impl Objects {
    /// Polls for the next converted message. Returns `None` at the end of the request.
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(conversion) = &mut self.conversion {
                let message = ready!(conversion.as_mut().poll(cx));
                self.conversion = None;
                return Poll::Ready(Some(message));
            }
            if self.state == State::Done {
                return if self.stays_open { Poll::Pending } else { Poll::Ready(None) };
            }
            if let Some(length) = self.scan.object_end(&self.text) {
                let object = self.text.split_to(length);
                self.scan = Scan::default();
                if !self.is_stream {
                    // As in etcd, anything after the object is ignored. Release the body, or the
                    // HTTP library would buffer that data as long as the call lasts. (An HTTP/1.1
                    // body is kept: dropping it before its end would close the connection.)
                    self.state = State::Done;
                    self.release_body();
                }
                self.convert(object);
                continue;
            }
            if self.state == State::Ended {
                self.state = State::Done;
                let rest = self.text.split();
                // For a unary call, an empty body counts as an empty object.
                if !self.is_stream || !rest.trim_ascii().is_empty() {
                    self.convert(rest);
                }
                continue;
            }
            let Some(body) = &mut self.body else { return Poll::Ready(None) };
            match ready!(Pin::new(body).poll_frame(cx)) {
                None => self.state = State::Ended,
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                Some(Ok(frame)) => {
                    if let Err(status) = self.add(&frame.into_data().unwrap_or_default()) {
                        self.state = State::Done;
                        return Poll::Ready(Some(Err(status)));
                    }
                }
            }
        }
    }

    /// Stops reading the request body, if the connection is shared (HTTP/2).
    ///
    /// Dropping the body before its end would reset the stream, which curl reports as an error even
    /// after a complete response. So a task discards the remaining data, for at most `LINGER`.
    fn release_body(&mut self) {
        if !self.is_shared {
            return;
        }
        let Some(mut body) = self.body.take().filter(|body| !body.is_end_stream()) else {
            return;
        };
        let discard = async move {
            while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {}
        };
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async { tokio::time::timeout(LINGER, discard).await });
        }
    }

    fn add(&mut self, text: &[u8]) -> Result<(), Status> {
        self.converter.count(text.len())?;
        self.text.extend_from_slice(text);
        if self.text.len() > self.max_bytes {
            return Err(Status::resource_exhausted("the JSON object is too long"));
        }
        Ok(())
    }

    fn convert(&mut self, object: BytesMut) {
        let input = self.input.clone();
        self.conversion = Some(self.converter.convert(
            Direction::Request,
            object.len(),
            move || to_message(input, &object),
        ));
    }
}

impl Drop for Objects {
    fn drop(&mut self) {
        self.release_body();
    }
}

impl HttpBody for Input {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.get_mut() {
            Input::Grpc(body) => {
                Pin::new(body).poll_frame(cx).map_err(|error| Status::from_error(error.into()))
            }
            Input::Json(objects) => objects.poll_message(cx).map_ok(Frame::data),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Input::Grpc(body) => body.is_end_stream(),
            Input::Json(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Input::Grpc(body) => body.size_hint(),
            Input::Json(_) => SizeHint::default(),
        }
    }
}
