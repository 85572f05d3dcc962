//! Metrics of gRPC calls: their number, messages, bytes and status codes, under the names that
//! grpc-go's servers use. etcd's alerts depend on these metrics, and its dashboard computes the
//! open streams as the calls started minus the calls handled.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::http::{HeaderMap, Response};
use bytes::Bytes;
use hashbrown::HashMap;
use http_body::{Body as HttpBody, Frame, SizeHint};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use prost_reflect::MethodDescriptor;
use tenure_service::activity::{Class, Origin, Recorder, SharedRecording, Verdict};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use crate::convert::set_error;
use crate::grpc::compat::DESCRIPTORS;
use crate::grpc::framing::Messages;
use crate::methods::{self, Kind};

/// Prometheus' default histogram buckets, in seconds.
const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

type Labels = Vec<(&'static str, String)>;
type Counters = Family<Labels, Counter>;

/// The metrics of every gRPC method, keyed by the method's path.
pub(crate) struct CallMetrics(HashMap<String, Arc<Method>>);

/// The metrics of one method. The common counters are resolved in advance, so that a successful
/// call needs no lookup by labels.
struct Method {
    path: &'static str,
    class: Class,
    labels: Labels,
    started: Counter,
    succeeded: Counter,
    handled: Counters,
    received: Traffic,
    sent: Traffic,
    seconds: Option<Histogram>,
    /// Whether a call is a stream, or waits for other clients.
    may_last: bool,
}

/// The message and byte counters for one direction: received or sent.
struct Traffic {
    messages: Counter,
    bytes: Counter,
}

impl CallMetrics {
    /// Registers counters for each method of the API, and histograms if the calls `are_timed`.
    pub(super) fn register(registry: &mut Registry, are_timed: bool) -> CallMetrics {
        let started = Counters::default();
        let handled = Counters::default();
        let received = Counters::default();
        let sent = Counters::default();
        let received_bytes = Counter::default();
        let sent_bytes = Counter::default();
        let seconds = Family::<Labels, Histogram>::new_with_constructor(|| Histogram::new(BUCKETS));
        let metrics_of = |method: MethodDescriptor| {
            let service = method.parent_service().full_name().to_owned();
            let path = format!("/{service}/{}", method.name());
            let labels = vec![
                ("grpc_method", method.name().to_owned()),
                ("grpc_service", service),
                ("grpc_type", kind(&method).to_owned()),
            ];
            let row = methods::Method::at(&path);
            let metrics = Method {
                path: row.path,
                class: row.class(),
                started: started.get_or_create_owned(&labels),
                succeeded: handled.get_or_create_owned(&with_code(&labels, "OK")),
                handled: handled.clone(),
                received: Traffic {
                    messages: received.get_or_create_owned(&labels),
                    bytes: received_bytes.clone(),
                },
                sent: Traffic {
                    messages: sent.get_or_create_owned(&labels),
                    bytes: sent_bytes.clone(),
                },
                seconds: are_timed.then(|| seconds.get_or_create_owned(&labels)),
                may_last: method.is_server_streaming() || row.kind == Kind::Waiting,
                labels,
            };
            (path, Arc::new(metrics))
        };
        let methods =
            DESCRIPTORS.services().flat_map(|service| service.methods().collect::<Vec<_>>());
        let methods = methods.map(metrics_of).collect();
        registry.register("grpc_server_started", "RPCs started", started);
        registry.register("grpc_server_handled", "RPCs completed", handled);
        registry.register("grpc_server_msg_received", "Messages from clients", received);
        registry.register("grpc_server_msg_sent", "Messages to clients", sent);
        registry.register(
            "etcd_network_client_grpc_received_bytes",
            "Bytes from clients",
            received_bytes,
        );
        registry.register("etcd_network_client_grpc_sent_bytes", "Bytes to clients", sent_bytes);
        registry.register(
            "grpc_server_handling_seconds",
            "RPC latency (with --metrics=extensive)",
            seconds,
        );
        CallMetrics(methods)
    }

    /// Counts the start of a call, and returns a guard that counts its end. Returns `None` for an
    /// unknown method.
    pub(crate) fn begin(
        &self,
        path: &str,
        recorder: &Arc<Recorder>,
        origin: Origin,
    ) -> Option<Call> {
        let method = self.0.get(path)?.clone();
        method.started.inc();
        let mut recording = recorder.begin(origin, method.path, method.class, Instant::now());
        recording.may_last = method.may_last;
        Some(Call { method, recording: SharedRecording::new(recording) })
    }
}

/// A guard that records the end of a call when it is dropped. A call that has no status by then
/// counts as cancelled by its client.
pub(crate) struct Call {
    method: Arc<Method>,
    pub(crate) recording: SharedRecording,
}

impl Call {
    /// Records the gRPC status in `headers`, if there is one. It is in a response's trailers, or in
    /// its headers if the call fails at once.
    fn look_for_status(&mut self, headers: &HeaderMap) {
        let Some(code) = headers.get(Status::GRPC_STATUS) else { return };
        if code == "0" {
            self.recording.lock().succeed();
        } else if let Some(status) = Status::from_header_map(headers) {
            set_error(&mut self.recording.lock(), &status);
        }
    }

    /// Moves this guard into the response body, so that the call ends when the body is dropped.
    pub(crate) fn respond(mut self, response: Response<Body>) -> Response<Body> {
        self.look_for_status(response.headers());
        response.map(|body| {
            Body::new(Metered { body, side: Side::Response(self), messages: Messages::default() })
        })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let method = &self.method;
        let mut recording = self.recording.lock();
        let ended = Instant::now();
        if recording.verdict == Verdict::Succeeded {
            method.succeeded.inc();
        } else {
            method.handled.get_or_create(&with_code(&method.labels, recording.result)).inc();
        }
        if let Some(seconds) = &method.seconds {
            seconds.observe((ended - recording.began).as_secs_f64());
        }
        recording.finish(ended);
    }
}

/// A request or response body that counts its messages and bytes.
pub(crate) struct Metered<B> {
    body: B,
    side: Side,
    messages: Messages,
}

enum Side {
    /// A request body, with the metrics of its method; `None` if the method does not exist.
    /// The record is `None` for a stream, whose messages have their own.
    Request(Option<Arc<Method>>, Option<SharedRecording>),
    Response(Call),
}

impl<B> Metered<B> {
    pub(crate) fn request(body: B, call: Option<&Call>, is_stream: bool) -> Metered<B> {
        let recording = call.filter(|_| !is_stream).map(|call| call.recording.clone());
        let side = Side::Request(call.map(|call| call.method.clone()), recording);
        Metered { body, side, messages: Messages::default() }
    }

    fn count(&mut self, frame: &Result<Frame<Bytes>, Status>) {
        let bytes = frame.as_ref().ok().and_then(Frame::data_ref).map_or(0, Bytes::len) as u64;
        let traffic = match &mut self.side {
            Side::Request(None, _) => return,
            Side::Request(Some(method), recording) => {
                if let Some(recording) = recording {
                    recording.lock().request_bytes += bytes;
                }
                &method.received
            }
            Side::Response(call) => {
                match frame.as_ref().map(Frame::trailers_ref) {
                    Ok(Some(trailers)) => call.look_for_status(trailers),
                    Ok(None) => call.recording.lock().on_sent(bytes),
                    Err(status) => set_error(&mut call.recording.lock(), status),
                }
                &call.method.sent
            }
        };
        if let Ok(Some(data)) = frame.as_ref().map(Frame::data_ref) {
            traffic.messages.inc_by(self.messages.begun_in(data));
            traffic.bytes.inc_by(bytes);
        }
    }
}

impl<B: HttpBody<Data = Bytes, Error = Status> + Unpin> HttpBody for Metered<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(
            ready!(Pin::new(&mut self.body).poll_frame(cx)).inspect(|frame| self.count(frame)),
        )
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn kind(method: &MethodDescriptor) -> &'static str {
    match (method.is_client_streaming(), method.is_server_streaming()) {
        (false, false) => "unary",
        (false, true) => "server_stream",
        (true, false) => "client_stream",
        (true, true) => "bidi_stream",
    }
}

/// Returns `labels` with the label `grpc_code` added.
fn with_code(labels: &Labels, code: &str) -> Labels {
    let mut labels = labels.clone();
    labels.insert(0, ("grpc_code", code.to_owned()));
    labels
}
