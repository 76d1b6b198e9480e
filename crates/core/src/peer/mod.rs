//! The services that only brokers call: `RaftService`, `controller`, `propagation`, `transactions`,
//! `health`, `keys` and `replacement`. Features add their own.
//!
//! A broker sends its requests through `cluster::forward`. A forwarded client request arrives at the
//! ordinary public service on the internal listener.

mod admission;
mod controller;
mod health;
mod keys;
mod propagation;
mod replacement;
mod transactions;

use std::sync::Arc;

use tidelog_proto::framing::EXCHANGE;
use tidelog_proto::v1::controller_service_server::ControllerServiceServer;
use tidelog_proto::v1::health_peer_service_server::HealthPeerServiceServer;
use tidelog_proto::v1::key_peer_service_server::KeyPeerServiceServer;
use tidelog_proto::v1::propagation_service_server::PropagationServiceServer;
use tidelog_proto::v1::raft_service_server::{RaftServiceServer, SERVICE_NAME};
use tidelog_proto::v1::replacement_peer_service_server::ReplacementPeerServiceServer;
use tidelog_proto::v1::transaction_peer_service_server::TransactionPeerServiceServer;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::service::Routes;
use tower::ServiceExt;

use crate::Core;
use crate::limits::{MESSAGE_BYTES_MAX, RAFT_MESSAGE_BYTES_MAX};

/// Adds the services that only brokers may call. Serve them on the internal listener alone:
/// they authorize nothing.
pub fn add_services(core: &Arc<Core>, routes: Routes) -> Routes {
    // The Raft service is replaced when the Raft node starts, so each call looks up the current
    // one.
    let current = core.raft.subscribe();
    let server = move |request: &Request<_>| {
        current.borrow().clone().for_caller(admission::caller(request.extensions()))
    };
    let for_exchange = server.clone();
    let exchange = tower::service_fn(move |request: Request<_>| {
        let server = for_exchange(&request);
        let serve = move |requests| {
            let server = server.clone();
            async move { server.serve_exchange(requests).await }
        };
        EXCHANGE.served_by(RAFT_MESSAGE_BYTES_MAX, serve).oneshot(request)
    });
    let raft = tower::service_fn(move |request: Request<_>| {
        RaftServiceServer::new(server(&request))
            .max_decoding_message_size(RAFT_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RAFT_MESSAGE_BYTES_MAX)
            .oneshot(request.map(Body::new))
    });
    let controller = ControllerServiceServer::new(controller::Controller(Arc::clone(core)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    // Route the stream of Raft messages to our own handler, which avoids copying log entries.
    // This route takes precedence over the same method of the generated service.
    let router = routes
        .into_axum_router()
        .route_service(EXCHANGE.path(), exchange)
        .route_service(&format!("/{SERVICE_NAME}/{{*method}}"), raft);
    let propagation = PropagationServiceServer::new(propagation::Propagation(Arc::clone(core)));
    let transactions =
        TransactionPeerServiceServer::new(transactions::TransactionPeer(Arc::clone(core)));
    Routes::from(router)
        .add_service(KeyPeerServiceServer::new(keys::KeyPeer(Arc::clone(core))))
        .add_service(HealthPeerServiceServer::new(health::HealthPeer(Arc::clone(core))))
        .add_service(ReplacementPeerServiceServer::new(replacement::ReplacementPeer(Arc::clone(
            core,
        ))))
        .add_service(controller)
        .add_service(propagation)
        .add_service(transactions)
}
