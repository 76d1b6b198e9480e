//! How client calls behave while the broker starts, catches up or stops.
//!
//! - Calls that describe the cluster fail with `BROKER_NOT_AVAILABLE` while a restarted broker
//!   loads its metadata. An empty response would wrongly tell the client that the cluster has not
//!   been bootstrapped.
//! - Once the metadata is loaded, the broker answers those calls even if it is not ready, because
//!   operators need an answer when the cluster has no quorum. It adds a "not ready" header, so that
//!   clients can prefer another broker's response.
//! - Long polls and idle streams end as soon as the broker stops.

use std::convert::{Infallible, identity};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use tidelog_listener::Core;
use tidelog_proto::NOT_READY_HEADER;
use tidelog_proto::v1::Error;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tower::Service;

/// Middleware that changes how the calls of the inner service behave while the broker starts,
/// catches up or stops. The module documentation lists the rules.
#[derive(Clone, Debug)]
pub(crate) struct Lifecycle<S> {
    pub(crate) core: Arc<Core>,
    pub(crate) inner: S,
}

type Call = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl<S> Service<Request<Body>> for Lifecycle<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Call;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Call {
        let core = Arc::clone(&self.core);
        match request.uri().path().rsplit('/').next().unwrap_or_default() {
            "DescribeCluster" | "DescribeTopics" | "ListTopics" | "ClusterHealth" | "CanStop" => {
                Box::pin(describe(core, self.inner.call(request)))
            }
            // These calls can wait a long time for their first response, so interrupt them when the
            // broker stops. A stream that has already responded notices the stop by itself.
            "Fetch" | "FetchRecords" | "ScrubPartition" => {
                Box::pin(interrupt_on_stop(core, self.inner.call(request), identity))
            }
            // Interrupt these long polls too when the broker stops. The consumer may have joined
            // its group by then, so mark the error as "may have taken effect".
            "Heartbeat" | "Subscribe" => {
                let in_doubt = |error: Error| error.with_maybe_written(true);
                Box::pin(interrupt_on_stop(core, self.inner.call(request), in_doubt))
            }
            // Interactive gRPC tools keep the reflection stream open, which would block a shutdown.
            // End the request stream when the broker stops, which also ends the response stream.
            "ServerReflectionInfo" => {
                let until_stop = |body| BodyStream::new(body).take_until(core.stopped());
                let request = request.map(|body| Body::new(StreamBody::new(until_stop(body))));
                Box::pin(self.inner.call(request))
            }
            _ => Box::pin(self.inner.call(request)),
        }
    }
}

async fn describe(
    core: Arc<Core>,
    call: impl Future<Output = Result<Response<Body>, Infallible>>,
) -> Result<Response<Body>, Infallible> {
    if core.is_restarting() {
        return Ok(Status::from(core.unavailable("starting")).into_http());
    }
    let was_ready = core.not_ready().is_none();
    let mut response = call.await?;
    if !was_ready || core.not_ready().is_some() {
        response.headers_mut().insert(NOT_READY_HEADER, HeaderValue::from_static("true"));
    }
    Ok(response)
}

async fn interrupt_on_stop(
    core: Arc<Core>,
    call: impl Future<Output = Result<Response<Body>, Infallible>>,
    amend: fn(Error) -> Error,
) -> Result<Response<Body>, Infallible> {
    tokio::select! {
        biased;
        response = call => response,
        () = core.stopped() => Ok(Status::from(amend(core.unavailable("stopping"))).into_http()),
    }
}
