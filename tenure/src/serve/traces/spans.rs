//! Converts the record of a request into a server span, with a child for each phase.

use std::time::UNIX_EPOCH;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use tenure_server::activity::{Address, Phases, Protocol, Record, escape_key};
use tokio::time::{Duration, Instant};

use super::sampler::TraceContext;

/// The length to which an attribute is cut, in bytes. It keeps a trace below 8 KiB.
const MAX_TEXT_BYTES: usize = 1024;
/// The results that mark a span as failed. By OpenTelemetry's conventions, a client's mistake is no
/// error of the server.
const SERVER_ERRORS: [&str; 6] =
    ["Unknown", "DeadlineExceeded", "Unimplemented", "Internal", "Unavailable", "DataLoss"];

/// Returns the spans of a request, beginning with the server span.
pub(super) fn from_record(record: &Record, ended: Instant, context: TraceContext) -> Vec<Span> {
    let span = |name: &str, parent_id: Vec<u8>, start: Duration, length: Duration| Span {
        trace_id: context.trace_id.to_be_bytes().into(),
        span_id: fastrand::u64(1..).to_be_bytes().into(),
        parent_span_id: parent_id,
        name: name.to_owned(),
        kind: SpanKind::Internal.into(),
        start_time_unix_nano: start.as_nanos() as u64,
        end_time_unix_nano: (start + length).as_nanos() as u64,
        ..Span::default()
    };
    let mut start = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(record.began.elapsed());
    let parent_id = context.parent_id.map(|id| id.to_be_bytes().into()).unwrap_or_default();
    let error = || Status { code: StatusCode::Error.into(), message: cut(&record.error) };
    let mut spans = vec![Span {
        kind: SpanKind::Server.into(),
        attributes: attributes(record),
        status: SERVER_ERRORS.contains(&record.result).then(error),
        ..span(method(record), parent_id, start, ended - record.began)
    }];
    let Phases { receive, admission, consensus, respond } = record.phases(ended);
    let phases = [
        ("receive", receive),
        ("admission", admission),
        ("consensus", consensus),
        ("respond", respond),
    ];
    for (name, length) in phases.into_iter().filter(|(_, length)| !length.is_zero()) {
        spans.push(span(name, spans[0].span_id.clone(), start, length));
        start += length;
    }
    spans
}

fn method(record: &Record) -> &'static str {
    record.call.trim_start_matches('/')
}

fn attributes(record: &Record) -> Vec<KeyValue> {
    let Record { origin, result, .. } = record;
    let is_range = matches!(record.name(), "Range" | "RangeStream" | "DeleteRange");
    let is_zookeeper = origin.protocol == Protocol::ZooKeeper;
    let code = if is_zookeeper { (*result).to_owned() } else { canonical_code(result) };
    let port = if let Address::Connection(_, port) = origin.address { Some(port) } else { None };
    let attributes = [
        text("rpc.system.name", origin.protocol.name()),
        text("rpc.method", method(record)),
        text("rpc.response.status_code", &code),
        text("client.address", &origin.address.host().to_string()),
        port.map(|port| number("client.port", port.into())),
        text("user.name", &record.user()),
        text(if is_range { "range_begin" } else { "key" }, &escape_key(&record.key)),
        text("range_end", &escape_key(&record.range_end)),
        record.lease().and_then(|id| text("lease", &id)),
        record.session().and_then(|id| text("session", &id)),
        (record.revision != 0).then(|| number("revision", record.revision)),
        Some(number("request_bytes", record.request_bytes as i64)),
        Some(number("response_bytes", record.response_bytes as i64)),
    ];
    attributes.into_iter().flatten().collect()
}

/// Converts Go's name of a gRPC code, such as `NotFound`, to the specification's: `NOT_FOUND`.
fn canonical_code(name: &str) -> String {
    if name == "Canceled" {
        return "CANCELLED".to_owned();
    }
    let mut code = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && code.ends_with(char::is_lowercase) {
            code.push('_');
        }
        code.push(letter);
    }
    code.to_uppercase()
}

/// Returns an attribute with a string value, unless the string is empty.
pub(super) fn text(name: &str, value: &str) -> Option<KeyValue> {
    (!value.is_empty()).then(|| attribute(name, Value::StringValue(cut(value))))
}

fn number(name: &str, value: i64) -> KeyValue {
    attribute(name, Value::IntValue(value))
}

fn attribute(name: &str, value: Value) -> KeyValue {
    let value = Some(AnyValue { value: Some(value) });
    KeyValue { key: name.to_owned(), value, ..KeyValue::default() }
}

/// Cuts a long text, and marks that as [`escape_key`] does.
fn cut(text: &str) -> String {
    let (kept, rest) = text.split_at(text.floor_char_boundary(MAX_TEXT_BYTES));
    [kept, if rest.is_empty() { "" } else { "%.." }].concat()
}
