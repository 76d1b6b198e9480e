//! The front end for Amazon SQS clients: AWS's JSON 1.0 and query protocols over HTTP/1.1.
//! `docs/sqs.md` lists its differences from SQS.
//!
//! This module reads a request, authenticates its client and passes it to the handler of its
//! action. `queues`, `messages` and `move_tasks` have the handlers, `attributes` maps a queue's
//! attributes to its settings, `protection` checks its policies and its encryption, and `record`
//! maps a message to a record. The handlers speak JSON: `protocol` has the query protocol translated
//! by `query` and `xml`.
//!
//! Unknown members of a request are ignored, because newer SDKs add them.
//!
//! A message's visibility timeout is a lease without a connection, and its receipt handle names
//! that lease.
//!
//! # Invariants
//!
//! - A send or a delete succeeds only after a quorum has it on disk.
//! - Both protocols reach the same handlers, so they differ only in their encoding.

mod attributes;
mod body;
mod failure;
mod messages;
mod move_tasks;
mod protection;
mod protocol;
mod query;
mod queues;
mod record;
mod xml;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::HOST;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tidelog_auth::Credentials;
use tidelog_listener::{Accepted, Acceptor, Authenticator, BoxedIo, Core, http1};
use tidelog_queues::{Access, QualifiedName, QueueAccess, QueueHandle, Queues};
use tracing::debug;

use self::failure::Failure;
pub(crate) use self::move_tasks::MoveTasks;
use self::protocol::{Parameters, Protocol};
use self::record::MessageIds;

/// The account and the region in queue URLs and ARNs. Clients expect both, but Tidelog has neither.
const ACCOUNT: &str = "000000000000";
const REGION: &str = "us-east-1";

/// What a handler knows about a request apart from its body.
struct Context {
    core: Arc<Core>,
    queues: Queues,
    move_tasks: MoveTasks,
    protocol: Protocol,
    /// The scheme and the authority by which the client has reached the broker.
    origin: String,
    /// The header `X-Amzn-Trace-Id`, in which an instrumented SDK sends its trace context.
    trace: Option<String>,
}

/// The state of one connection.
struct Connection {
    core: Arc<Core>,
    authenticator: Authenticator,
    move_tasks: MoveTasks,
    scheme: &'static str,
}

/// Serves the SQS listener until the broker stops.
pub fn serve(core: Arc<Core>, acceptor: Acceptor) -> BoxFuture<'static, ()> {
    let tasks = MoveTasks::default();
    let serve = move |core, accepted| serve_connection(core, tasks.clone(), accepted);
    let acceptor = acceptor.rejecting_plaintext(|io, reason| reject(io, reason).boxed());
    acceptor.serve_each(core, serve).boxed()
}

/// Serves a connection until the client or the broker ends it.
async fn serve_connection(core: Arc<Core>, move_tasks: MoveTasks, accepted: Accepted) {
    let (authenticator, accepted) = accepted.register(&core);
    let _open = core.sqs_counters().open_connection();
    let scheme = if accepted.tls.is_some() { "https" } else { "http" };
    let Accepted { io, permit: _permit, .. } = accepted;
    let state = &Connection { core, authenticator, move_tasks, scheme };
    let service =
        hyper::service::service_fn(|request| state.respond(request).map(Ok::<_, Infallible>));
    let connection = pin!(http1::builder().serve_connection(TokioIo::new(io), service));
    let ended = http1::run(&state.core, connection, |it| it.graceful_shutdown()).await;
    if let Err(err) = ended {
        debug!(%err, "an SQS connection failed");
    }
}

/// Refuses one request on a connection that is not secure enough, in the request's protocol.
async fn reject(io: BoxedIo, reason: &str) {
    let service = hyper::service::service_fn(|request: Request<Incoming>| async {
        let (head, mut incoming) = request.into_parts();
        http1::discard(&mut incoming).await;
        let failure = Failure::new("InvalidSecurity", reason);
        Ok::<_, Infallible>(Protocol::of(&head).respond(Err(failure), "0"))
    });
    let _ = http1::builder().keep_alive(false).serve_connection(TokioIo::new(io), service).await;
}

impl Connection {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (head, mut incoming) = request.into_parts();
        let outcome = self.call(&head, &mut incoming).await;
        if outcome.is_err() {
            http1::discard(&mut incoming).await;
        }
        Protocol::of(&head).respond(outcome, &self.request_id())
    }

    /// Applications log this id, and some fail without it.
    fn request_id(&self) -> String {
        static REQUESTS: AtomicU64 = AtomicU64::new(0);
        let broker = self.core.config().broker_id.unwrap_or_default();
        format!("{broker}-{}-{}", self.core.now().0, REQUESTS.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the action and its result.
    async fn call(&self, head: &Parts, body: &mut Incoming) -> Result<(String, Value), Failure> {
        let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        let protocol = Protocol::of(head);
        let action = protocol.check(head)?;
        let session = self
            .authenticator
            .login(credentials(&head.headers), text("user-agent").unwrap_or_default())
            .await?;
        let _call = self.core.count(session.account(), tidelog_listener::Limit::Calls)?;
        let (action, parameters, _memory) =
            body::read(&self.core, &session, head, action, body).await?;
        let cx = Context {
            core: Arc::clone(&self.core),
            queues: session.queues(),
            move_tasks: self.move_tasks.clone(),
            protocol,
            origin: format!("{}://{}", self.scheme, text(HOST.as_str()).unwrap_or("localhost")),
            trace: text("x-amzn-trace-id").filter(|trace| !trace.is_empty()).map(str::to_owned),
        };
        let result = dispatch(&cx, &action, parameters)?.await?;
        Ok((action, result))
    }
}

/// The session token is an API token or a JWT. The request's signature is not checked: that would
/// need the secret itself, and the cluster stores only hashes.
fn credentials(headers: &HeaderMap) -> Option<Result<Credentials, tidelog_auth::Rejected>> {
    let token = headers.get("x-amz-security-token")?;
    Some(Credentials::from_header(&[b"Bearer ", token.as_bytes()].concat()))
}

fn dispatch<'a>(
    cx: &'a Context,
    action: &str,
    parameters: Parameters,
) -> Result<BoxFuture<'a, Result<Value, Failure>>, Failure> {
    macro_rules! handlers {
        ($($action:literal => $handler:path,)*) => {
            match action {
                $($action => {
                    cx.core.sqs_counters().count_request($action);
                    Ok($handler(cx, parameters.parse()?).boxed())
                })*
                "AddPermission" | "RemovePermission" => {
                    Err(Failure::unsupported(&format!("{action}: use ACLs")))
                }
                _ => Err(Failure::new("InvalidAction", format!("unknown action {action:.100}"))),
            }
        };
    }
    handlers! {
        "CreateQueue" => queues::create,
        "GetQueueUrl" => queues::get_url,
        "ListQueues" => queues::list,
        "ListDeadLetterSourceQueues" => queues::list_sources,
        "DeleteQueue" => queues::delete,
        "PurgeQueue" => queues::purge,
        "GetQueueAttributes" => queues::get_attributes,
        "SetQueueAttributes" => queues::set_attributes,
        "ListQueueTags" => queues::list_tags,
        "TagQueue" => queues::tag,
        "UntagQueue" => queues::untag,
        "SendMessage" => messages::send,
        "SendMessageBatch" => messages::send_batch,
        "ReceiveMessage" => messages::receive,
        "DeleteMessage" => messages::delete,
        "DeleteMessageBatch" => messages::delete_batch,
        "ChangeMessageVisibility" => messages::change_visibility,
        "ChangeMessageVisibilityBatch" => messages::change_visibility_batch,
        "StartMessageMoveTask" => move_tasks::start,
        "ListMessageMoveTasks" => move_tasks::list,
        "CancelMessageMoveTask" => move_tasks::cancel,
    }
}

impl Context {
    /// Opens the queue that a URL or a name stands for.
    async fn open(&self, url: &str, access: Access) -> Result<QueueHandle, Failure> {
        let name = url.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        Ok(self.queues.open(&QualifiedName::new("", &format!("{name:.256}")), access).await?)
    }

    fn message_ids(&self) -> Result<MessageIds, Failure> {
        Ok(MessageIds::new(&self.queues.session().cluster_id()?))
    }

    fn url(&self, queue: &QueueHandle) -> String {
        format!("{}/{ACCOUNT}/{}", self.origin, queue.queue().name.name)
    }
}

/// Translates a request of the query protocol to JSON, and that back to XML, for the fuzz tests.
///
/// # Errors
/// With the XML of the refusal, if the form is malformed.
#[doc(hidden)]
pub fn echo_sqs_query(form: &[u8]) -> Result<String, String> {
    let (_, parameters) = query::parse("/", form).map_err(|failure| xml::error(&failure, ""))?;
    Ok(xml::response("Echo", &serde_json::json!({"Body": parameters.to_string()}), ""))
}

fn arn(name: &str) -> String {
    format!("arn:aws:sqs:{REGION}:{ACCOUNT}:{name}")
}

/// The queue's name in an ARN of any region and account.
fn name_in_arn(arn: &str) -> Result<&str, Failure> {
    match arn.splitn(7, ':').collect::<Vec<_>>()[..] {
        ["arn", _, "sqs", _, _, name] if !name.contains('/') => Ok(name),
        _ => {
            Err(Failure::invalid(format!("{:?} is not the ARN of a queue", format!("{arn:.200}"))))
        }
    }
}

/// Checks a number of a request, if it is there.
fn within(what: &str, value: Option<i64>, min: u64, max: u64) -> Result<Option<u64>, Failure> {
    let check = |value: i64| {
        let valid = u64::try_from(value).ok().filter(|value| (min..=max).contains(value));
        valid.ok_or_else(|| {
            Failure::invalid(format!("{what} is {value}, but must be from {min} to {max}"))
        })
    };
    value.map(check).transpose()
}
