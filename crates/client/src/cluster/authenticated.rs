//! Adds the client's credentials and its cluster's id to every call on a connection.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_proto::CLUSTER_ID_HEADER;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{Request, Response};
use tonic::transport;
use tower::{BoxError, Service, ServiceExt};

use super::binding::Binding;
use super::traffic::Traffic;
use crate::Error;
use crate::credentials::Authorization;

/// A connection to one broker. All calls and streams go through this type.
#[derive(Clone, derive_more::Debug)]
#[debug("Channel {{ .. }}")]
pub(crate) struct Channel {
    pub(super) transport: transport::Channel,
    pub(super) traffic: Arc<Traffic>,
    pub(super) authorization: Option<Arc<Authorization>>,
    /// `None` for the call that asks a bootstrap address for its cluster.
    pub(super) binding: Option<Arc<Binding>>,
}

impl Channel {
    /// Awaits a response on this channel for `base`, plus the time that the network takes.
    pub(crate) async fn wait<F: Future>(
        &self,
        base: Duration,
        response: F,
    ) -> Result<F::Output, Error> {
        let timed_out =
            |after| Error::TimedOut { address: self.traffic.peer.address.clone(), after };
        self.traffic.wait(base, response).await.map_err(timed_out)
    }

    /// Returns whether a large request may still be on its way over a slow link.
    pub(crate) fn is_uploading(&self) -> bool {
        self.traffic.is_uploading()
    }

    /// Records that the caller closes the connection, because responses are overdue.
    pub(crate) fn give_up(&self) {
        self.traffic.give_up();
    }

    async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let Self { transport, traffic, authorization, binding } = self;
        if let Some(id) = binding.as_ref().and_then(|binding| binding.header()) {
            request.headers_mut().insert(CLUSTER_ID_HEADER, id);
        }
        let mut sent = None;
        if let Some(authorization) = &authorization {
            let header = authorization.header().await?;
            if let Some(rejection) = authorization.repeat_rejection(&header) {
                return Ok(rejection);
            }
            request.headers_mut().insert(AUTHORIZATION, header.clone());
            sent = Some((authorization, header));
        }
        let started = Instant::now();
        let response = transport.oneshot(request).await?;
        if let Some(binding) =
            binding.filter(|_| response.headers().contains_key(CLUSTER_ID_HEADER))
        {
            return Err(binding.on_refusal(&traffic.peer).into());
        }
        traffic.peer.note_response(started.elapsed());
        match sent {
            Some((authorization, sent)) => Ok(authorization.review(&sent, response).await?),
            None => Ok(response),
        }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        // Each call waits until its own clone of the transport is ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.clone().send(request).boxed()
    }
}

/// Returns whether the host in `address` is `localhost` or a loopback IP address. Other names don't
/// count, whatever they resolve to now: the next lookup may return another address.
pub(super) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    host.eq_ignore_ascii_case("localhost")
        || bare.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_localhost_and_loopback_literals_are_loopback() {
        for host in ["localhost", "LocalHost", "127.0.0.1", "127.8.9.1", "[::1]", "[::ffff:7f00:1]"]
        {
            assert!(is_loopback(&format!("{host}:7071")), "{host}");
        }
        for host in ["localhost.example", "127.0.0.1.example", "0.0.0.0", "[::]", "localhost:1@b"] {
            assert!(!is_loopback(&format!("{host}:7071")), "{host}");
        }
    }
}
