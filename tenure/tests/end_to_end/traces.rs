//! The export of traces. `tests/traces` tests it with kube-apiserver and a real collector.

use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use serde_json::json;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::cluster::Cluster;
use crate::eventually;
use crate::gateway::send;

struct Collector(watch::Sender<Vec<ResourceSpans>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.0.send_modify(|all| all.extend(request.into_inner().resource_spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// Starts a collector, and returns all that it receives.
fn collect(listener: TcpListener) -> watch::Receiver<Vec<ResourceSpans>> {
    let (sender, received) = watch::channel(Vec::new());
    let service = TraceServiceServer::new(Collector(sender));
    tokio::spawn(
        axum::serve(listener, axum::Router::new().fallback_service(service)).into_future(),
    );
    received
}

async fn traced_member(collector: SocketAddr, rate: u32) -> Cluster {
    let address = format!("--distributed-tracing-address={collector}");
    let rate = format!("--experimental-distributed-tracing-sampling-rate={rate}");
    Cluster::with_flags(1, &["--enable-distributed-tracing", &address, &rate]).await
}

fn text<'a>(attributes: &'a [KeyValue], name: &str) -> &'a str {
    let value = attributes.iter().find(|it| it.key == name).and_then(|it| it.value.as_ref());
    match value.and_then(|it| it.value.as_ref()) {
        Some(Value::StringValue(text)) => text,
        _ => panic!("no text {name} in {attributes:?}"),
    }
}

#[tokio::test]
async fn at_rate_zero_only_sampled_traces_are_continued() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut cluster = traced_member(listener.local_addr().expect("an address"), 0).await;
    let received = collect(listener);
    let member = &mut cluster.members[0];
    let put = json!({"key": BASE64_STANDARD.encode(b"k\xff\n")});
    let range = json!({"key": BASE64_STANDARD.encode("k".repeat(5000)), "revision": 99});
    member.client().put("untraced", "").await.expect("a put");
    for (call, body, flags) in [("put", &put, "00"), ("put", &put, "01"), ("range", &range, "01")] {
        let header = format!("traceparent: 00-{:032x}-{:016x}-{flags}\r\n", 7, 9);
        let path = format!("/v3/kv/{call}");
        send(member.client_port, "POST", &path, &header, &body.to_string()).await;
    }
    let spans = eventually("both requests are exported", async || {
        let batches = received.borrow().clone();
        let spans: Vec<Span> =
            batches.into_iter().flat_map(|it| it.scope_spans).flat_map(|it| it.spans).collect();
        spans.iter().any(|it| it.name == "etcdserverpb.KV/Range").then_some(spans)
    })
    .await;

    let resource = received.borrow()[0].resource.clone().expect("a resource");
    assert_eq!(text(&resource.attributes, "service.name"), "etcd");
    assert_eq!(text(&resource.attributes, "service.instance.id"), member.name);
    assert!(spans.iter().all(|it| it.trace_id == 7_u128.to_be_bytes()), "{spans:?}");
    let children =
        |id: &[u8]| spans.iter().filter(|it| it.parent_span_id == id).collect::<Vec<_>>();
    let [put, range] = children(&9_u64.to_be_bytes())[..] else { panic!("{spans:?}") };
    assert_eq!(text(&put.attributes, "key"), "k%FF%0A");
    assert_eq!(text(&put.attributes, "rpc.response.status_code"), "OK");
    assert_eq!(text(&range.attributes, "range_begin"), "k".repeat(1024) + "%..");
    assert_eq!(text(&range.attributes, "rpc.response.status_code"), "OUT_OF_RANGE");
    let phases = children(&put.span_id);
    assert!(phases.iter().any(|it| it.name == "consensus"), "{phases:?}");
    let mut time = put.start_time_unix_nano;
    for phase in phases {
        assert_eq!(phase.start_time_unix_nano, time);
        time = phase.end_time_unix_nano;
    }
    assert_eq!(time, put.end_time_unix_nano);
}

#[tokio::test]
async fn the_export_resumes_when_the_collector_is_up() {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let cluster = traced_member(socket.local_addr().expect("an address"), 1_000_000).await;
    let member = &cluster.members[0];
    member.client().put("k", "").await.expect("a put");
    member.await_log("dropped traces").await;
    let received = collect(socket.listen(8).expect("a listener"));
    eventually("a trace is exported", async || {
        member.client().put("k", "").await.expect("a put");
        (!received.borrow().is_empty()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_silent_collector_blocks_neither_requests_nor_a_stop() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut cluster = traced_member(listener.local_addr().expect("an address"), 1_000_000).await;
    let member = &mut cluster.members[0];
    // These take several batches, so one is still pending at the stop.
    let client = member.client();
    for _ in 0..600 {
        client.status().await.expect("a status");
    }
    assert!(member.terminate().await.success());
    assert!(member.log().contains("dropped the last traces"));
}
