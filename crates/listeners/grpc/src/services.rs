//! The public gRPC services. Each RPC calls the corresponding method of its [`Session`].

use std::future::ready;

use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use tidelog_causes::CauseCalls;
use tidelog_keys::KeyCalls;
use tidelog_listener::{Error, Session, invalid, limits};
use tidelog_mirrors::MirrorCalls;
use tidelog_preview::PreviewCalls;
use tidelog_proto::v1::subscribe_request::Request::Open;
use tidelog_proto::{v1, with_unary_rpcs};
use tidelog_queues::{QueueAccess, QueueCalls};
use tidelog_registry::RegistryCalls;
use tidelog_tiering::TieringCalls;
use tidelog_types::ErrorCode;
use tokio::time::timeout;
use tonic::{Extensions, Request, Response, Status, Streaming};

use crate::admission::ResponseGuard;

type Reply<T> = Result<Response<T>, Status>;
type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// Implements the public gRPC services.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Services;

/// The session that the listener has attached to a call.
pub(crate) fn session_of(extensions: &Extensions) -> Session {
    extensions.get::<Session>().expect("both listeners attach a session to each call").clone()
}

/// Implements a service from the generated list of its unary RPCs, followed by any other items.
macro_rules! service {
    ($module:ident::$service:ident {
        $($name:ident($request:ident) -> $response:ident;)*
    } $($other:tt)*) => {
        #[tonic::async_trait]
        impl v1::$module::$service for Services {
            $(async fn $name(&self, request: Request<v1::$request>) -> Reply<v1::$response> {
                let session = session_of(request.extensions());
                Ok(respond!($name)(method!($name)(&session, request.into_inner()).await?))
            })*
            $($other)*
        }
    };
}

/// The session's method for an RPC. Most have the RPC's name.
#[rustfmt::skip]
macro_rules! method {
    (append) => { Session::append_conditionally };
    (get) => { Session::get_key };
    (history) => { Session::key_history };
    (scan) => { Session::scan_keys };
    ($name:ident) => { Session::$name };
}

/// Builds the response of an RPC. Fetched records keep their memory until they are sent.
macro_rules! respond {
    (fetch_records) => {
        |(response, memory)| {
            let mut response = Response::new(response);
            response.extensions_mut().insert(ResponseGuard::new(memory));
            response
        }
    };
    ($name:ident) => {
        Response::new
    };
}

with_unary_rpcs!(MetadataService, service);
with_unary_rpcs!(TopicAdminService, service);
with_unary_rpcs!(BrokerAdminService, service);
with_unary_rpcs!(AdminService, service);
with_unary_rpcs!(SecurityService, service);
with_unary_rpcs!(TransactionService, service);
with_unary_rpcs!(QueueBackupService, service);
with_unary_rpcs!(SchemaService, service);
with_unary_rpcs!(MirrorService, service);
with_unary_rpcs!(BackupService, service);
with_unary_rpcs!(RemoteService, service);
with_unary_rpcs!(TopologyService, service);
with_unary_rpcs!(RouteService, service);
with_unary_rpcs!(PreviewService, service);
with_unary_rpcs!(ConnectionService, service);
with_unary_rpcs!(CauseService, service);

with_unary_rpcs! {
    LogService, service

    async fn produce(&self, _: Request<Streaming<v1::ProduceRequest>>) -> Reply<Responses<v1::ProduceResponse>> {
        unreachable!("`forwardable` routes this call past the generated service")
    }

    async fn fetch(&self, _: Request<Streaming<v1::FetchRequest>>) -> Reply<Responses<v1::FetchResponse>> {
        unreachable!("`forwardable` routes this call past the generated service")
    }
}

with_unary_rpcs! {
    GroupService, service

    async fn subscribe(
        &self,
        request: Request<Streaming<v1::SubscribeRequest>>,
    ) -> Reply<Responses<v1::SubscribeResponse>> {
        let session = session_of(request.extensions());
        subscribe(session, request.into_inner()).await.map(Response::new)
    }
}

with_unary_rpcs! {
    QueueService, service

    async fn work(&self, request: Request<Streaming<v1::WorkRequest>>) -> Reply<Responses<v1::WorkResponse>> {
        let session = session_of(request.extensions());
        let (first, requests) = split_first(request.into_inner()).await?;
        let responses = session.queues().work(first.unwrap_or_default(), requests).await?;
        Ok(Response::new(responses.map_err(Status::from).boxed()))
    }
}

with_unary_rpcs! {
    KeyService, service

    async fn watch(&self, request: Request<v1::KeyWatchRequest>) -> Reply<Responses<v1::KeyWatchResponse>> {
        let session = session_of(request.extensions());
        let responses = tidelog_keys::watch_keys(&session, request.into_inner()).await?;
        Ok(Response::new(responses.map_err(Status::from).boxed()))
    }
}

/// Opens a subscription. The first request must name the group and the topics.
async fn subscribe(
    session: Session,
    requests: Streaming<v1::SubscribeRequest>,
) -> Result<Responses<v1::SubscribeResponse>, Status> {
    let (first, requests) = split_first(requests).await?;
    let Some(Open(open)) = first.and_then(|first| first.request) else {
        return Err(invalid("the first request of a subscription must be an `open` request").into());
    };
    Ok(session.subscribe(open, requests).await?.map_err(Status::from).boxed())
}

/// Waits for the first request of a stream. The remaining ones end when the stream breaks, as they
/// do when it is closed.
async fn split_first<T: Send + 'static>(
    mut requests: Streaming<T>,
) -> Result<(Option<T>, BoxStream<'static, T>), Status> {
    let first =
        timeout(limits::SUBSCRIBE_OPEN_TIMEOUT, requests.message()).await.map_err(|_| {
            let message = "timed out waiting for the first request of the subscription";
            Error::new(ErrorCode::RequestTimedOut, message)
        })?;
    Ok((first?, requests.scan((), |(), request| ready(request.ok())).boxed()))
}
