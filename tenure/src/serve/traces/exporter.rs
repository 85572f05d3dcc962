//! The queue of traces, and the thread that sends them to the collector.
//!
//! No request waits for the collector: a trace is dropped if the queue is full, and a batch if its
//! export fails.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{self, Arc};
use std::thread;

use anyhow::Context;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use tenure_connection::Dialer;
use tenure_net::LogThrottle;
use tenure_server::Config;
use tenure_server::activity::{Record, Tracer};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Duration, Instant, timeout};
use tonic::transport::{Channel, Endpoint};

use super::sampler::Sampler;
use super::{TraceArguments, spans};

const MAX_QUEUED_TRACES: usize = 4096;
/// The number of traces in one export. They stay below a collector's default limit of 4 MiB.
const MAX_BATCH_TRACES: usize = 256;
/// The pause after the queue was emptied, in which further traces gather.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a failed export.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit of an export, including its connection attempt. It is OTLP's default.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time that a stopping member waits for the collector.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the exporter's thread and sets the tracer of `config`, if tracing is enabled.
pub(in crate::serve) fn start(
    arguments: &TraceArguments,
    config: &mut Config,
) -> anyhow::Result<Option<ExporterThread>> {
    let Some(endpoint) = arguments.collector().map_err(anyhow::Error::msg)? else {
        return Ok(None);
    };
    let instance_id = arguments.instance_id.as_deref().filter(|id| !id.is_empty());
    let attributes = [
        spans::text("service.name", &arguments.service_name),
        spans::text("service.instance.id", instance_id.unwrap_or(&config.name)),
    ];
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_TRACES);
    let queue = Arc::new(Queue {
        sampler: Sampler::new(arguments.sampling_rate, Instant::now()),
        sender,
        overflowed: AtomicUsize::new(0),
        stop: Notify::new(),
    });
    let exporter = Exporter {
        endpoint,
        channel: None,
        resource: Resource {
            attributes: attributes.into_iter().flatten().collect(),
            ..Resource::default()
        },
        queue: queue.clone(),
        receiver,
        warnings: LogThrottle::default(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (running, ended) = sync::mpsc::channel();
    thread::Builder::new().name("traces".to_owned()).spawn(move || {
        runtime.block_on(exporter.run());
        drop(running);
    })?;
    config.records.tracer = Some(queue.clone());
    Ok(Some(ExporterThread { queue, ended }))
}

/// The handle of the thread. Dropping it sends the remaining traces.
pub(in crate::serve) struct ExporterThread {
    queue: Arc<Queue>,
    ended: sync::mpsc::Receiver<()>,
}

impl Drop for ExporterThread {
    fn drop(&mut self) {
        self.queue.stop.notify_one();
        if self.ended.recv_timeout(STOP_TIMEOUT) == Err(sync::mpsc::RecvTimeoutError::Timeout) {
            tracing::warn!("dropped the last traces: the collector has not responded in time");
        }
    }
}

/// The member's side of the queue.
#[derive(Debug)]
struct Queue {
    sampler: Sampler,
    sender: mpsc::Sender<Vec<Span>>,
    /// The number of traces that have found the queue full since the last export.
    overflowed: AtomicUsize,
    stop: Notify,
}

impl Tracer for Queue {
    fn on_request(&self, record: &Record, ended: Instant) {
        let Some(context) = self.sampler.sample(record.trace_parent.as_deref(), ended) else {
            return;
        };
        if let Ok(slot) = self.sender.try_reserve() {
            slot.send(spans::from_record(record, ended, context));
        } else {
            self.overflowed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

struct Exporter {
    endpoint: Endpoint,
    /// The connection of the last export, unless that has failed: a silent one is not used again.
    channel: Option<Channel>,
    resource: Resource,
    queue: Arc<Queue>,
    receiver: mpsc::Receiver<Vec<Span>>,
    warnings: LogThrottle,
}

impl Exporter {
    async fn run(mut self) {
        let mut pause = BATCH_INTERVAL;
        while timeout(pause, self.queue.stop.notified()).await.is_err() {
            pause = self.flush().await;
        }
        self.flush().await;
    }

    /// Exports the traces that are queued now, until an export fails. Returns the pause before the
    /// next call.
    async fn flush(&mut self) -> Duration {
        for _ in 0..self.receiver.len().div_ceil(MAX_BATCH_TRACES) {
            let mut traces = Vec::new();
            self.receiver.recv_many(&mut traces, MAX_BATCH_TRACES).await;
            let result = timeout(EXPORT_TIMEOUT, self.export(traces)).await;
            if let Err(error) = result.context("no response").flatten() {
                self.warn(&format!("{error}: {}", error.root_cause()));
                return RETRY_INTERVAL;
            }
        }
        let overflowed = self.queue.overflowed.swap(0, Ordering::Relaxed);
        if overflowed > 0 {
            self.warn(&format!("the queue was full for {overflowed} traces"));
        }
        if self.receiver.len() < MAX_BATCH_TRACES { BATCH_INTERVAL } else { Duration::ZERO }
    }

    async fn export(&mut self, traces: Vec<Vec<Span>>) -> anyhow::Result<()> {
        let dial = || Dialer::new(self.endpoint.clone()).with_happy_eyeballs().dial();
        let channel = match self.channel.take() {
            Some(channel) => channel,
            None => dial().await.context("cannot connect")?,
        };
        let scope = InstrumentationScope {
            name: "tenure".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..InstrumentationScope::default()
        };
        let spans = traces.into_iter().flatten().collect();
        let resource_spans = vec![ResourceSpans {
            resource: Some(self.resource.clone()),
            scope_spans: vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }],
            ..ResourceSpans::default()
        }];
        let mut client = TraceServiceClient::new(channel.clone());
        let response = client.export(ExportTraceServiceRequest { resource_spans }).await;
        let response = response.context("the export has failed")?.into_inner();
        self.channel = Some(channel);
        if let Some(it) = response.partial_success.filter(|it| it.rejected_spans > 0) {
            self.warn(&format!("{} spans were rejected: {}", it.rejected_spans, it.error_message));
        }
        Ok(())
    }

    fn warn(&mut self, reason: &str) {
        if let Some(times) = self.warnings.record() {
            tracing::warn!(collector = %self.endpoint.uri(), reason, times, "dropped traces");
        }
    }
}
