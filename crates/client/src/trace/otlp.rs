//! Exports spans to an OpenTelemetry collector with OTLP over gRPC.

use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::registry::LookupSpan;

/// The instrumentation scope of the exported spans.
const SCOPE: &str = "tidelog-client";

/// Exports spans to a collector in batches, in the background. Requires the `otlp` feature.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use tidelog_client::OtlpExport;
/// use tracing_subscriber::layer::SubscriberExt;
/// use tracing_subscriber::util::SubscriberInitExt;
///
/// let export = OtlpExport::new("billing")?;
/// tracing_subscriber::registry().with(export.layer()).init();
/// // Later, at shutdown:
/// export.shutdown()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct OtlpExport {
    provider: SdkTracerProvider,
}

/// A failure to export spans.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OtlpError {
    /// The exporter could not be created, usually because an `OTEL_*` environment variable is
    /// invalid.
    #[error("cannot create the OTLP exporter")]
    Build(#[source] ExporterBuildError),
    /// The remaining spans could not be exported at shutdown.
    #[error("cannot export the remaining spans")]
    Shutdown(#[source] OTelSdkError),
}

impl OtlpExport {
    /// Exports spans under the name `service` to `OTEL_EXPORTER_OTLP_ENDPOINT`, which defaults to
    /// `http://localhost:4317`. Must be called within a Tokio runtime. An unreachable collector is
    /// not an error: spans are dropped until it is reachable.
    ///
    /// # Errors
    /// See [`OtlpError::Build`].
    pub fn new(service: impl Into<String>) -> Result<Self, OtlpError> {
        let exporter = SpanExporter::builder().with_tonic().build().map_err(OtlpError::Build)?;
        Ok(Self::around(service.into(), exporter))
    }

    /// Like [`OtlpExport::new`], with an explicit endpoint such as `http://otel:4317`.
    ///
    /// # Errors
    /// See [`OtlpError::Build`].
    pub fn to(service: impl Into<String>, endpoint: &str) -> Result<Self, OtlpError> {
        let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build();
        Ok(Self::around(service.into(), exporter.map_err(OtlpError::Build)?))
    }

    fn around(service: String, exporter: SpanExporter) -> Self {
        let resource = Resource::builder().with_service_name(service).build();
        let provider = SdkTracerProvider::builder().with_resource(resource);
        Self { provider: provider.with_batch_exporter(exporter).build() }
    }

    /// Returns the `tracing` layer that feeds the exporter. It ignores spans below INFO, because
    /// the HTTP/2 library emits many of those.
    pub fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        let tracer = self.provider.tracer(SCOPE);
        tracing_opentelemetry::layer().with_tracer(tracer).with_filter(LevelFilter::INFO)
    }

    /// Exports the remaining spans. Blocks for up to 5 s.
    ///
    /// # Errors
    /// See [`OtlpError::Shutdown`].
    pub fn shutdown(self) -> Result<(), OtlpError> {
        self.provider.shutdown().map_err(OtlpError::Shutdown)
    }
}
