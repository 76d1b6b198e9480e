//! Sends a request to another broker, once. `route` decides whether a retry is safe.
//!
//! `Produce` is a streaming method, but it is forwarded as a unary call too. On the wire, a stream with
//! one request and one response looks the same.

use std::any::Any;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
pub use tidelog_proto::rpc::Rpc;
use tidelog_proto::unary::{AnyCodec, AnyMessage};
use tidelog_proto::v1::{self, Error};
use tidelog_text::Endpoint;
use tidelog_types::{BrokerId, ErrorCode};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::Cluster;
use super::connections::Peers;
use crate::limits::MESSAGE_BYTES_MAX;

/// Whether the receiver may hold the request for a long time before it responds.
fn is_long_poll(request: &dyn Any) -> bool {
    let is_lease = |dispatch: &v1::DispatchRequest| {
        matches!(dispatch.operation, Some(v1::dispatch_request::Operation::Lease(_)))
    };
    request.is::<v1::CanStopRequest>()
        || request.is::<v1::PromoteMirrorRequest>()
        || request.is::<v1::CheckRemoteRequest>()
        || request.is::<v1::FlushRemoteRequest>()
        || request
            .downcast_ref::<v1::FetchRecordsRequest>()
            .is_some_and(|fetch| fetch.max_wait_ms > 0)
        || request.downcast_ref::<v1::HeartbeatRequest>().is_some_and(|beat| beat.max_wait_ms > 0)
        || request.downcast_ref().is_some_and(is_lease)
}

/// Why a forwarded request has no response.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// The request never left this broker.
    #[error("{0}")]
    NotSent(String),
    /// The other broker responded with an error.
    #[error("{0}")]
    Rejected(Error),
    /// The call timed out or its connection broke. The request may have taken effect.
    #[error("{0}")]
    Lost(String),
}

impl ForwardError {
    /// Returns the error that the other broker responded with. If it did not respond, calls
    /// `unreachable` with the reason to build an error.
    pub fn or_else(self, unreachable: impl FnOnce(String) -> Error) -> Error {
        match self {
            Self::Rejected(error) => error,
            Self::NotSent(reason) => unreachable(reason).with_maybe_written(false),
            Self::Lost(reason) => unreachable(reason),
        }
    }
}

impl Cluster {
    /// Sends `request` to the internal listener of broker `to`.
    pub async fn forward<R: Rpc>(
        &self,
        to: BrokerId,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ForwardError> {
        let unknown = || ForwardError::NotSent(format!("broker {to} has no known address"));
        let address = self.address(to, &Endpoint::Internal.into()).ok_or_else(unknown)?;
        self.peers.call(&address, Some(to), request, timeout).await
    }
}

impl Peers {
    /// Sends `request` to the internal listener at `address`. With TLS, it is sent only to
    /// `broker`, or to any broker of the cluster for `None`.
    pub async fn call<R: Rpc>(
        &self,
        address: &str,
        broker: Option<BrokerId>,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, ForwardError> {
        let channel = self.channel(address, broker, is_long_poll(request));
        let channel = channel.map_err(|err| ForwardError::NotSent(err.to_string()))?;
        let request = Request::from_parts(
            self.headers.clone(),
            Default::default(),
            AnyMessage::encoded(request.encode_to_vec()),
        );
        let response = exchange(channel, R::PATH, request, timeout).await?;
        R::Response::decode(response).map_err(|err| ForwardError::Lost(err.to_string()))
    }
}

/// Makes a unary call with encoded messages, so that tonic's client is compiled once for all
/// methods.
async fn exchange(
    channel: Channel,
    path: &'static str,
    request: Request<AnyMessage>,
    timeout: Duration,
) -> Result<Bytes, ForwardError> {
    let mut grpc = tonic::client::Grpc::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let call = async {
        grpc.ready().await.map_err(|err| Status::unavailable(err.to_string()))?;
        grpc.unary(request, PathAndQuery::from_static(path), AnyCodec::default()).await
    };
    let timed_out = |_| ForwardError::Lost("timed out waiting for the response".to_owned());
    let response = tokio::time::timeout(timeout, call).await.map_err(timed_out)?;
    response.map(tonic::Response::into_inner).map_err(|status| match Error::from_status(&status) {
        // Another cluster has taken over the address, so the broker that we meant is unreachable.
        Some(error) if status.metadata().contains_key(tidelog_proto::CLUSTER_ID_HEADER) => {
            ForwardError::NotSent(error.message)
        }
        Some(error) => ForwardError::Rejected(error),
        // The response was too large, and would be again after a retry.
        None if status.code() == Code::OutOfRange => {
            ForwardError::Rejected(Error::new(ErrorCode::MessageTooLarge, status.message()))
        }
        None => ForwardError::Lost(status.message().to_owned()),
    })
}
