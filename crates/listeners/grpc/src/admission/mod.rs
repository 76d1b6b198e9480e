//! Admission control for the client listener: limits concurrent calls and the memory held by
//! partially received messages.
//!
//! HTTP/2 delivers a message in frames, which are buffered until the last one arrives. A client
//! that starts many messages and never finishes them could exhaust the broker's memory. So the
//! buffered bytes count against the memory budget `limits.receive_bytes`. A call fails if the
//! budget is exhausted or if its message takes too long to arrive.
//!
//! A large response also holds memory until the client has read it. It counts against the same
//! budget, unless the gRPC service that built it has already reserved memory for it.

mod request;
mod response;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper::body::Body as HttpBody;
use tidelog_listener::{
    ClientMemory, Core, Error, GaugeGuard, Limit, Reservation, Session, limits,
};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::Service;

use self::request::RequestBody;
use self::response::ResponseBody;
use crate::connection::Remote;
use crate::lists::ListGuard;

/// The gRPC methods that take a stream of requests. Their clients may stay idle between messages.
/// For all other methods, the client must send one message and then end the request.
const STREAMS: [&str; 5] = ["Produce", "Fetch", "Subscribe", "Work", "ServerReflectionInfo"];

/// The calls of applications, as prefixes of `Service/Method`. All others are administration, which
/// stays available when connections, calls or the clients' memory are used up.
const OF_APPLICATIONS: [&str; 18] = [
    "CauseService/",
    "GroupService/CommitOffsets",
    "GroupService/Heartbeat",
    "GroupService/Subscribe",
    "KeyService/",
    "LogService/Fetch",
    "LogService/InitProducer",
    "LogService/Produce",
    "QueueBackupService/",
    "QueueService/Receive",
    "QueueService/Send",
    "QueueService/Settle",
    "QueueService/Work",
    "MirrorService/ExportToMirror",
    "SchemaService/RegisterSchema",
    "TransactionService/CommitTransactionOffsets",
    "TransactionService/EndTransaction",
    "TransactionService/InitTransactions",
];

/// Middleware that limits the number of concurrent gRPC calls to `limits.calls`.
#[derive(Clone, Debug)]
pub(crate) struct Admission<S> {
    pub(crate) core: Arc<Core>,
    pub(crate) inner: S,
}

/// Memory reservations and permits that must be held until a response has been sent. A gRPC service
/// attaches them to its response as an HTTP extension.
#[derive(Clone, Debug)]
pub(crate) struct ResponseGuard {
    _held: Arc<dyn Send + Sync + std::fmt::Debug>,
}

impl ResponseGuard {
    pub(crate) fn new(held: impl Send + Sync + std::fmt::Debug + 'static) -> Self {
        Self { _held: Arc::new(held) }
    }
}

impl<S> Service<Request<Body>> for Admission<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let streams = STREAMS.contains(&method);
        let (permit, received, shared) = match admit(&self.core, &request, streams) {
            Ok(admitted) => admitted,
            Err(error) => return Box::pin(async move { Ok(Status::from(error).into_http()) }),
        };
        let memory = (!streams).then(|| received.sibling());
        let lists = ListGuard::new(request.uri().path());
        let request = request.map(|body| {
            Body::new(RequestBody::new(
                body,
                received,
                streams,
                lists,
                Arc::clone(self.core.limits()),
            ))
        });
        let response = self.inner.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            // Don't wrap an empty body. A call that fails before its first response sends its
            // status in the HTTP/2 headers frame ("trailers-only"). gRPC requires the END_STREAM
            // flag on that frame, and hyper sets the flag only if the body reports that it has
            // ended.
            if response.body().is_end_stream() {
                return Ok(response);
            }
            let held = response.extensions_mut().remove::<ResponseGuard>();
            let memory = memory.filter(|_| held.is_none());
            let is_administration = permit.is_administration;
            let guards = (held, permit);
            Ok(response.map(|body| {
                Body::new(ResponseBody::new(body, memory, shared, is_administration, guards))
            }))
        })
    }
}

/// What an open call holds.
struct Permit {
    is_administration: bool,
    _count: GaugeGuard,
    _count_of_connection: Arc<()>,
    _memory: Reservation,
}

/// Admits a call. Also returns an empty reservation for its messages, and its connection's memory.
fn admit(
    core: &Core,
    request: &Request<Body>,
    streams: bool,
) -> Result<(Permit, Reservation, Arc<ClientMemory>), Error> {
    let Some(Remote::Client(client)) = request.extensions().get() else {
        unreachable!("the client listener accepts only clients");
    };
    let method = request.uri().path().strip_prefix("/tidelog.v1.");
    let is_administration = method
        .is_some_and(|method| !OF_APPLICATIONS.iter().any(|prefix| method.starts_with(prefix)));
    let (memory, account) = (client.slot.memory(), client.slot.memory().account());
    let (_count, received) = match request.extensions().get::<Session>() {
        None => core.count_open_call(account)?,
        Some(_) if is_administration => {
            (core.count_admin_call(account)?, core.receive_memory(account))
        }
        Some(_) => {
            client.slot.admit_application()?;
            (core.count(account, Limit::Calls)?, core.receive_memory(account))
        }
    };
    let bytes = ClientMemory::call_bytes(
        request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum(),
    );
    let _memory = if streams {
        memory.hold_stream(bytes)
    } else {
        memory.hold_for(bytes, is_administration)
    }?;
    if Arc::strong_count(&client.calls) >= limits::STREAMS_PER_CONNECTION_MAX as usize {
        core.limits().report(Limit::CallsPerConnection, None);
    }
    Ok((
        Permit {
            is_administration,
            _count,
            _count_of_connection: Arc::clone(&client.calls),
            _memory,
        },
        received,
        Arc::clone(memory),
    ))
}
