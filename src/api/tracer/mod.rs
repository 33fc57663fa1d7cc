//! Exports the spans of distributed tracing to an OTLP/gRPC collector.
//!
//! Finished spans go into a bounded queue, and one supervised task sends them in batches. A slow or
//! absent collector therefore costs spans, which are counted, and never delays a request. The SDK's
//! `BatchSpanProcessor` is not used: it exports outside tokio's runtime, reports losses only to its
//! own log, and blocks for seconds when it is dropped.

mod partial_success;

use std::io;
use std::time::Duration;

use opentelemetry::trace::TracerProvider;
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    Sampler, SdkTracer, SdkTracerProvider, Span, SpanData, SpanExporter as _, SpanProcessor,
};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

use etcd_base::tasks::{Stage, Stop, Supervisor};
use etcd_base::telemetry::metrics::{IntCounter, Registry};
use etcd_config as config;
use partial_success::Listener;

/// The instrumentation scope of etcd's spans.
const SCOPE: &str = "go.etcd.io/etcd";
/// Finished spans that may wait for export; further ones are dropped.
const MAX_QUEUED: usize = 2048;
/// Spans per export request.
const MAX_BATCH: usize = 512;
/// The pause after exporting less than a full batch of spans, so that the next batch accumulates.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of one export, including the connection and retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping member waits for its last spans to be exported.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates the spans of a member with `--enable-distributed-tracing`.
pub struct Tracer(pub(super) SdkTracer);

impl Tracer {
    /// Starts the export task. It connects to the collector only when there are spans to send.
    pub fn start(
        settings: &config::Tracing,
        supervisor: &Supervisor,
        registry: &Registry,
    ) -> io::Result<Self> {
        let mut exporter = exporter(&settings.address)?;
        exporter.set_resource(&resource(settings));
        let help = "Spans of distributed tracing, by whether the collector has accepted them.";
        let spans = registry.counter_vec("etcd_rs_tracing_spans_total", help, &["result"]);
        let [exported, dropped] = ["exported", "dropped"].map(|it| spans.with_label_values(&[it]));
        let (sender, queue) = mpsc::channel(MAX_QUEUED);
        // As in etcd, the sampling decision in the caller's trace context overrides the rate.
        let ratio = Sampler::TraceIdRatioBased(f64::from(settings.sampling_rate) / 1e6);
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::ParentBased(Box::new(ratio)))
            .with_span_processor(Enqueue { sender, dropped: dropped.clone() })
            .build();
        let address = settings.address.clone();
        let mut export = Export { exporter, queue, address, exported, dropped };
        // The span exporter stops after the client connections, so their last spans are queued.
        let stop = supervisor.stop_token(Stage::Watching);
        supervisor.spawn("tracing-export", Stage::Watching, async move {
            let flush_deadline = async {
                stop.stopped().await;
                sleep(FLUSH_TIMEOUT).await;
            };
            tokio::select! {
                () = export.run(&stop) => {}
                () = flush_deadline => {}
            }
        });
        tracing::info!(
            address = settings.address,
            "service-name" = settings.service_name,
            "service-instance-id" = settings.instance_id,
            "sampling-rate" = settings.sampling_rate,
            "distributed tracing enabled"
        );
        Ok(Self(provider.tracer(SCOPE)))
    }
}

fn exporter(address: &str) -> io::Result<SpanExporter> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok().filter(|endpoint| {
        let uri = endpoint.uri();
        uri.port().is_some() && uri.path() == "/" && uri.host().is_some_and(|host| !host.is_empty())
    });
    let endpoint = endpoint.ok_or_else(|| {
        io::Error::other(format!(
            "--distributed-tracing-address {address:?} is not HOST:PORT, such as localhost:4317"
        ))
    })?;
    let endpoint = endpoint.connect_timeout(EXPORT_TIMEOUT).timeout(EXPORT_TIMEOUT);
    // TCP keepalive detects a collector that has vanished without closing its connection.
    let channel = endpoint.tcp_keepalive(Some(EXPORT_TIMEOUT)).connect_lazy();
    SpanExporter::builder().with_tonic().with_channel(channel).build().map_err(|error| {
        io::Error::other(format!("cannot set up tracing; check the OTEL_* variables: {error}"))
    })
}

fn resource(settings: &config::Tracing) -> Resource {
    let instance = Some(settings.instance_id.clone()).filter(|id| !id.is_empty());
    Resource::builder()
        .with_service_name(settings.service_name.clone())
        .with_attributes(instance.map(|id| KeyValue::new("service.instance.id", id)))
        .build()
}

/// Puts finished spans into the export queue without ever blocking.
#[derive(Debug)]
struct Enqueue {
    sender: mpsc::Sender<SpanData>,
    dropped: IntCounter,
}

impl SpanProcessor for Enqueue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if self.sender.try_send(span).is_err() {
            self.dropped.inc();
        }
    }

    // The export task flushes the queue when the supervisor stops it.
    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

struct Export {
    exporter: SpanExporter,
    queue: mpsc::Receiver<SpanData>,
    address: String,
    exported: IntCounter,
    dropped: IntCounter,
}

impl Export {
    /// Exports batches until the member stops and the queue is empty.
    async fn run(&mut self, stop: &Stop) {
        let mut was_failing = false;
        let mut was_partial = false;
        let listener = Listener::default();
        let log = Dispatch::new(listener.clone());
        loop {
            let mut batch = Vec::new();
            tokio::select! {
                biased;
                1.. = self.queue.recv_many(&mut batch, MAX_BATCH) => {}
                () = stop.stopped() => return,
            }
            let count = batch.len();
            let export = self.exporter.export(batch).with_subscriber(log.clone());
            let error = match timeout(EXPORT_TIMEOUT, export).await {
                Ok(result) => result.err().map(|error| error.to_string()),
                Err(elapsed) => Some(elapsed.to_string()),
            };
            let partial = listener.take();
            let all = count as u64;
            let rejected = partial.as_ref().map_or(0, |it| it.rejected_spans.min(all));
            let lost = if error.is_some() { all } else { rejected };
            self.dropped.inc_by(lost);
            self.exported.inc_by(all - lost);
            let address = self.address.as_str();
            if let Some(partial) = partial.as_ref().filter(|_| !was_partial) {
                let reason = partial.message.as_str();
                tracing::warn!(
                    address,
                    rejected,
                    reason,
                    "the collector reported a problem with exported spans"
                );
            }
            was_partial = partial.is_some();
            match (&error, was_failing) {
                (Some(error), false) => tracing::warn!(
                    address,
                    error,
                    "cannot export spans; they are dropped until the collector responds"
                ),
                (None, true) => tracing::info!(address, "exporting spans again"),
                _ => {}
            }
            was_failing = error.is_some();
            if count < MAX_BATCH {
                stop.sleep(BATCH_INTERVAL).await;
            }
        }
    }
}
