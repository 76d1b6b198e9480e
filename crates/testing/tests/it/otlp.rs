//! Checks that spans are exported to an OTLP collector.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use tidelog_client::{Client, OtlpExport, Record};
use tidelog_testing::Cluster;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};
use tracing_subscriber::layer::SubscriberExt;

use crate::create;

/// A collector that stores the service name and span name of each span that it receives.
#[derive(Clone, Debug, Default)]
struct Collector(Arc<Mutex<Vec<(String, String)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for resource in request.into_inner().resource_spans {
            let attributes = resource.resource.unwrap_or_default().attributes;
            let service = attributes.iter().find(|one| one.key == "service.name").unwrap();
            let service = format!("{:?}", service.value);
            for span in resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                self.0.lock().unwrap().push((service.clone(), span.name));
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

async fn collect() -> (Collector, SocketAddr) {
    let collector = Collector::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = TraceServiceServer::new(collector.clone());
    let server = tonic::transport::Server::builder().add_service(service);
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    (collector, address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_of_a_producer_reach_the_collector() {
    let (collector, address) = collect().await;
    let export = OtlpExport::to("till", &format!("http://{address}")).unwrap();
    let subscriber = tracing_subscriber::registry().with(export.layer());
    let cluster = Cluster::start(1).await.unwrap();
    let client = Client::builder(cluster.bootstrap()).connect().await.unwrap();
    create(&client, "orders").await;
    let producer = client.producer().build().await.unwrap();
    let sent = producer.send(Record::to("orders").value("an order"));
    tracing::instrument::WithSubscriber::with_subscriber(sent, subscriber).await.unwrap();
    tokio::task::spawn_blocking(move || export.shutdown()).await.unwrap().unwrap();

    let spans = collector.0.lock().unwrap().clone();
    let [(service, name)] = &spans[..] else { panic!("{spans:?}") };
    assert!(service.contains("till"), "{service}");
    assert_eq!(name, "send orders");
    cluster.stop().await;
}
