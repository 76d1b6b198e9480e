//! The gRPC front end, on the client listener and the internal listener.
//!
//! `services` maps each RPC to a [`Session`](tidelog_listener::Session) method. `produce` and `fetch`
//! implement the two streams that carry record batches. A client's call first passes
//! `cluster_check`, `authentication`, which opens its session, `admission`, which bounds memory, and
//! `lifecycle`, which handles a starting or stopping broker.
//!
//! The internal listener serves the [`forwardable`] services too, with a trusted session.
//!
//! # Invariants
//!
//! - Every call has a session before it reaches a service.
//! - Memory for a client's message is reserved before the message is decoded.
//! - The batches of one produce stream enter each partition in their order of arrival.

mod admission;
mod authentication;
mod cluster_check;
mod connection;
mod fetch;
mod health;
mod intake;
mod lanes;
mod lifecycle;
mod lists;
mod produce;
mod services;

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::{BoxFuture, Either, FutureExt, select};
use futures_util::stream::StreamExt;
use tidelog_listener::{Acceptor, Core, Endpoint, Session, limits};
use tidelog_proto::framing::{Incoming, PRODUCE, SHARED_FETCH};
use tidelog_proto::v1::admin_service_server::AdminServiceServer;
use tidelog_proto::v1::backup_service_server::BackupServiceServer;
use tidelog_proto::v1::broker_admin_service_server::BrokerAdminServiceServer;
use tidelog_proto::v1::cause_service_server::CauseServiceServer;
use tidelog_proto::v1::connection_service_server::ConnectionServiceServer;
use tidelog_proto::v1::group_service_server::GroupServiceServer;
use tidelog_proto::v1::key_service_server::KeyServiceServer;
use tidelog_proto::v1::log_service_server::LogServiceServer;
use tidelog_proto::v1::metadata_service_server::MetadataServiceServer;
use tidelog_proto::v1::mirror_service_server::MirrorServiceServer;
use tidelog_proto::v1::preview_service_server::PreviewServiceServer;
use tidelog_proto::v1::queue_backup_service_server::QueueBackupServiceServer;
use tidelog_proto::v1::queue_service_server::QueueServiceServer;
use tidelog_proto::v1::remote_service_server::RemoteServiceServer;
use tidelog_proto::v1::route_service_server::RouteServiceServer;
use tidelog_proto::v1::schema_service_server::SchemaServiceServer;
use tidelog_proto::v1::security_service_server::SecurityServiceServer;
use tidelog_proto::v1::topic_admin_service_server::TopicAdminServiceServer;
use tidelog_proto::v1::topology_service_server::TopologyServiceServer;
use tidelog_proto::v1::transaction_service_server::TransactionServiceServer;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic_health::pb::health_server::HealthServer;
use tower::ServiceExt;
use tracing::error;

use self::admission::Admission;
use self::authentication::Authentication;
use self::cluster_check::AnyService;
use self::health::GrpcHealth;
use self::lifecycle::Lifecycle;
use self::produce::ProduceStream;
use self::services::{Services, session_of};
use crate::connection::{Client, Connection, Remote};
use crate::intake::Unread;

macro_rules! limited {
    ($server:expr) => {
        $server
            .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::MESSAGE_BYTES_MAX)
    };
}

/// Serves the client listener until the broker stops.
pub fn serve_clients(core: Arc<Core>, acceptor: Acceptor) -> BoxFuture<'static, ()> {
    let inner = forwardable()
        .add_service(limited!(MetadataServiceServer::new(Services)))
        .add_service(limited!(BrokerAdminServiceServer::new(Services)))
        .add_service(limited!(TopicAdminServiceServer::new(Services)))
        .add_service(limited!(SecurityServiceServer::new(Services)))
        .add_service(limited!(QueueServiceServer::new(Services)))
        .add_service(limited!(QueueBackupServiceServer::new(Services)))
        .add_service(limited!(TopologyServiceServer::new(Services)))
        .add_service(limited!(RouteServiceServer::new(Services)))
        .add_service(limited!(PreviewServiceServer::new(Services)))
        .add_service(limited!(BackupServiceServer::new(Services)))
        .add_service(limited!(SchemaServiceServer::new(Services)))
        .add_service(limited!(CauseServiceServer::new(Services)))
        .add_service(HealthServer::new(GrpcHealth(Arc::clone(&core))))
        .add_service(reflection().build_v1().expect(DESCRIPTORS_ARE_VALID))
        // Many tools, and Python's grpcio-reflection, support only this older version of gRPC
        // reflection.
        .add_service(reflection().build_v1alpha().expect(DESCRIPTORS_ARE_VALID));
    let inner = Lifecycle { core: Arc::clone(&core), inner: inner.prepare() };
    let service = Authentication(Admission { core: Arc::clone(&core), inner }).boxed_clone();
    serve(core, builder(), service, acceptor).boxed()
}

/// Serves `services` on the internal listener until the broker stops. Each call runs in `session`.
pub fn serve_peers(
    session: Session,
    services: Routes,
    acceptor: Acceptor,
) -> BoxFuture<'static, ()> {
    let (routes, core) = (services.prepare(), Arc::clone(&session.core));
    let admitting = Arc::clone(&core);
    let service = tower::service_fn(move |mut request: Request<Body>| {
        let Some(Remote::Broker(certificate)) = request.extensions_mut().remove() else {
            unreachable!("the internal listener accepts only brokers");
        };
        request.extensions_mut().insert(certificate);
        request.extensions_mut().insert(session.clone());
        match admitting.admit_peer(request.uri().path(), request.extensions()) {
            Ok(()) => Either::Left(routes.clone().oneshot(request)),
            Err(status) => Either::Right(std::future::ready(Ok(status.into_http()))),
        }
    });
    let server = builder()
        .max_concurrent_streams(limits::INTERNAL_STREAMS_PER_CONNECTION_MAX)
        .initial_stream_window_size(limits::INTERNAL_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::INTERNAL_CONNECTION_WINDOW_BYTES);
    serve(core, server, service.boxed_clone(), acceptor).boxed()
}

/// The services that the client listener and the internal listener both offer, because brokers
/// forward client calls to each other.
pub fn forwardable() -> Routes {
    let produce = PRODUCE.served_by(limits::MESSAGE_BYTES_MAX, |requests: Incoming<_>| {
        let session = session_of(requests.extensions());
        std::future::ready(Ok(ProduceStream::new(&session, requests.boxed())))
    });
    let fetch = SHARED_FETCH.served_by(limits::MESSAGE_BYTES_MAX, |requests: Incoming<_>| {
        fetch::open(session_of(requests.extensions()), requests.boxed())
    });
    // Route `Produce` and `Fetch` to our own handlers, which avoid copying record batches. These
    // routes take precedence over the same methods of the generated `LogService`.
    let streams = Routes::default()
        .into_axum_router()
        .route_service(PRODUCE.path(), produce)
        .route_service(SHARED_FETCH.path(), fetch);
    Routes::from(streams)
        .add_service(limited!(LogServiceServer::new(Services)))
        .add_service(limited!(GroupServiceServer::new(Services)))
        .add_service(limited!(KeyServiceServer::new(Services)))
        .add_service(limited!(TransactionServiceServer::new(Services)))
        .add_service(limited!(AdminServiceServer::new(Services)))
        .add_service(limited!(ConnectionServiceServer::new(Services)))
        .add_service(limited!(MirrorServiceServer::new(Services)))
        .add_service(limited!(RemoteServiceServer::new(Services)))
}

fn builder() -> Server {
    Server::builder()
        .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .max_frame_size(limits::FRAME_BYTES_MAX)
        .max_concurrent_streams(limits::STREAMS_PER_CONNECTION_MAX)
        // Raise the limit on HTTP/2 streams that a client resets before the broker has accepted
        // them. Clients cause such resets by cancelling calls while the broker is busy. By default,
        // 20 resets close the connection, which fails every batch in flight on it.
        .http2_max_pending_accept_reset_streams(Some(limits::STREAMS_PER_CONNECTION_MAX as usize))
        .http2_max_header_list_size(limits::HEADERS_BYTES_MAX)
        .http2_keepalive_interval(Some(limits::KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(limits::KEEPALIVE_TIMEOUT))
}

const DESCRIPTORS_ARE_VALID: &str = "the descriptors were generated with the code";

fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(tidelog_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

async fn serve(core: Arc<Core>, server: Server, service: AnyService, acceptor: Acceptor) {
    let service = cluster_check::wrap(Arc::clone(&core), service);
    let name = acceptor.id().clone();
    let connections = acceptor.into_stream().map(|accepted| {
        let mut closed = core.closed().boxed();
        let (remote, accepted) = if name.endpoint == Endpoint::Internal {
            let certificate = accepted.tls.clone().unwrap_or_default();
            closed = select(closed, core.peer_revoked(&certificate)).map(drop).boxed();
            (Remote::Broker(certificate), accepted)
        } else {
            let (authenticator, accepted) = accepted.register(&core);
            let slot = Arc::clone(&accepted.permit.slot);
            closed = select(closed, slot.evicted().boxed()).map(drop).boxed();
            let unread = Unread::new(slot.memory());
            (
                Remote::Client(Arc::new(Client {
                    authenticator,
                    slot,
                    unread,
                    calls: Arc::default(),
                })),
                accepted,
            )
        };
        Ok::<_, Infallible>(Connection::new(accepted, remote, closed))
    });
    if let Err(err) =
        server.serve_with_incoming_shutdown(service, connections, core.stopped()).await
    {
        error!(%err, listener = %name, "a listener failed");
    }
}
