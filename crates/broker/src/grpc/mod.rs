//! The two gRPC listeners, with their services and limits.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{Stream, unfold};
use tidelog_proto::framing::{EXCHANGE, FETCH, PRODUCE};
use tidelog_proto::v1::admin_service_server::AdminServiceServer;
use tidelog_proto::v1::group_service_server::GroupServiceServer;
use tidelog_proto::v1::log_service_server::LogServiceServer;
use tidelog_proto::v1::metadata_service_server::MetadataServiceServer;
use tidelog_proto::v1::raft_service_server::RaftServiceServer;
use tidelog_proto::v1::topic_admin_service_server::TopicAdminServiceServer;
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic_health::pb::health_server::HealthServer;
use tower::layer::util::{Identity, Stack};
use tower::{Layer, Service};
use tracing::{error, warn};

use crate::closable::Closable;
use crate::controller::ControllerServer;
use crate::core::Core;
use crate::environment::{Listener, ListenerName};
use crate::grpc_health::GrpcHealth;
use crate::guard::Guarded;
use crate::intake::IntakeLayer;
use crate::lifecycle::LifecycleLayer;
use crate::limits;
use crate::services::{Api, ProduceStream, SwitchingRaft, open_fetch};

/// The delay after a failed accept, which usually means that the process is out of file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn pause_after_failed_accept() {
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

fn builder() -> Server {
    Server::builder()
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits::FRAME_BYTES_MAX)
        .max_concurrent_streams(limits::STREAMS_PER_CONNECTION_MAX)
        // Clients of a busy broker cancel calls that it has not started yet. By default, 20 such
        // resets close the connection and fail every batch in flight on it.
        .http2_max_pending_accept_reset_streams(Some(limits::STREAMS_PER_CONNECTION_MAX as usize))
        .http2_max_header_list_size(limits::HEADERS_BYTES_MAX)
        .http2_keepalive_interval(Some(limits::KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(limits::KEEPALIVE_TIMEOUT))
}

macro_rules! limited {
    ($server:expr) => {
        $server
            .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::MESSAGE_BYTES_MAX)
    };
}

/// The services of the client listener.
pub(crate) fn client_router(
    core: &Arc<Core>,
) -> Router<Stack<LifecycleLayer, Stack<IntakeLayer, Identity>>> {
    let api = Arc::new(Api::new(Arc::clone(core), ListenerName::Client));
    builder()
        .layer(IntakeLayer(Arc::clone(core)))
        .layer(LifecycleLayer(Arc::clone(core)))
        .add_routes(batch_streams(&api))
        .add_service(limited!(LogServiceServer::from_arc(Arc::clone(&api))))
        .add_service(limited!(MetadataServiceServer::from_arc(Arc::clone(&api))))
        .add_service(limited!(GroupServiceServer::from_arc(Arc::clone(&api))))
        .add_service(limited!(TopicAdminServiceServer::from_arc(Arc::clone(&api))))
        .add_service(limited!(AdminServiceServer::from_arc(api)))
        .add_service(HealthServer::new(GrpcHealth(Arc::clone(core))))
        .add_service(reflection().build_v1().expect(DESCRIPTORS_ARE_VALID))
        // Many tools, and Python's grpcio-reflection, only know this older version.
        .add_service(reflection().build_v1alpha().expect(DESCRIPTORS_ARE_VALID))
}

const DESCRIPTORS_ARE_VALID: &str = "the descriptors were generated with the code";

fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(tidelog_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// Routes the `LogService` streams that carry batches around the generated service, which would
/// copy the batches.
fn batch_streams(api: &Api) -> Routes {
    let (producing, fetching) = (api.clone(), api.clone());
    let produce = PRODUCE.served_by(limits::MESSAGE_BYTES_MAX, move |requests| {
        std::future::ready(Ok(ProduceStream::new(producing.clone(), requests)))
    });
    let fetch = FETCH.served_by(limits::MESSAGE_BYTES_MAX, move |requests| {
        open_fetch(fetching.clone(), Box::pin(requests))
    });
    let routes = Routes::default().into_axum_router();
    routes.route_service(PRODUCE.path(), produce).route_service(FETCH.path(), fetch).into()
}

/// Adds a zero-copy route for the `RaftService` stream that carries entries.
fn with_entry_streams(routes: Routes, raft: SwitchingRaft) -> Routes {
    let exchange = EXCHANGE.served_by(limits::RAFT_MESSAGE_BYTES_MAX, move |requests| {
        let server = raft.server();
        async move { server.converse(requests).await }
    });
    routes.into_axum_router().route_service(EXCHANGE.path(), exchange).into()
}

/// The services of the internal listener.
pub(crate) fn internal_router(core: &Arc<Core>, raft: SwitchingRaft) -> Router {
    let api = Arc::new(Api::new(Arc::clone(core), ListenerName::Internal));
    let streams = with_entry_streams(batch_streams(&api), raft.clone());
    let raft = RaftServiceServer::new(raft)
        .max_decoding_message_size(limits::RAFT_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::RAFT_MESSAGE_BYTES_MAX);
    builder()
        .max_concurrent_streams(limits::INTERNAL_STREAMS_PER_CONNECTION_MAX)
        .initial_stream_window_size(limits::INTERNAL_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::INTERNAL_CONNECTION_WINDOW_BYTES)
        .add_routes(streams)
        .add_service(raft)
        .add_service(limited!(LogServiceServer::from_arc(Arc::clone(&api))))
        .add_service(limited!(GroupServiceServer::from_arc(Arc::clone(&api))))
        .add_service(limited!(AdminServiceServer::from_arc(api)))
        .add_service(ControllerServer(Arc::clone(core)))
}

/// Serves `router` on `listener` until the broker stops, then waits for open calls to finish.
pub(crate) async fn serve<L>(
    core: Arc<Core>,
    name: ListenerName,
    router: Router<L>,
    listener: Box<dyn Listener>,
) where
    L: Layer<Routes> + Send + 'static,
    L::Service: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    <L::Service as Service<Request<Body>>>::Future: Send,
{
    let most = match name {
        ListenerName::Client => limits::connections_max(&core.config, allowed_files()),
        ListenerName::Internal | ListenerName::Http => limits::INTERNAL_CONNECTIONS_MAX,
    };
    let stop = core.stopped();
    let incoming = connections(core, name, listener, Arc::new(Semaphore::new(most)));
    if let Err(err) = router.serve_with_incoming_shutdown(incoming, stop).await {
        error!(%err, listener = %name, "a listener failed");
    }
}

/// The process's open file limit, or `None` if it is unlimited.
fn allowed_files() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

fn connections(
    core: Arc<Core>,
    name: ListenerName,
    listener: Box<dyn Listener>,
    permits: Arc<Semaphore>,
) -> impl Stream<Item = io::Result<Guarded>> {
    unfold((core, listener, permits), move |(core, mut listener, permits)| async move {
        loop {
            // At the limit, stop accepting. New connections wait in the listen backlog.
            let permit = Arc::clone(&permits).acquire_owned().await.ok()?;
            match listener.accept().await {
                Ok(io) => {
                    let io = Box::new(Closable::new(io, core.closed()));
                    let guarded = Guarded::new(io, permit, limits::HANDSHAKE_TIMEOUT);
                    return Some((Ok(guarded), (core, listener, permits)));
                }
                Err(err) => {
                    warn!(%err, listener = %name, "failed to accept a connection");
                    pause_after_failed_accept().await;
                }
            }
        }
    })
}
