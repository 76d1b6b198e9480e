//! The reading half of a Kafka connection: decodes each request, authenticates the client, and
//! queues a future for the response.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, pending, ready};
use tidelog_kafka_wire::messages::SaslAuthenticateResponse;
use tidelog_kafka_wire::{
    ApiKey, Decoded, Frame, Header, Request, RequestError, client_id, code, decode_request,
    encode_bare, encode_response,
};
use tidelog_listener::{Authenticator, Core, Error, Reservation, limits};
use tidelog_types::user::QuotaKey;
use tokio::io::AsyncRead;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use crate::fetch::FetchSessionSlot;
use crate::pending::{Pending, Response};
use crate::produce::Producer;
use crate::receive::{Closed, Frames, Received, Rejection, reserve, reserve_single};
use crate::sasl::Sasl;
use crate::share::SessionSlot;
use crate::{Context, dispatch, versions};

/// The state of a connection's reading half.
pub(crate) struct Incoming {
    core: Arc<Core>,
    sasl: Sasl,
    /// Completes when the session's credential is revoked or expires. It is created on first use,
    /// and again after each SASL message.
    revoked: Option<BoxFuture<'static, Error>>,
    producer: Option<Producer>,
    /// The client id of the last request.
    pub(crate) client_id: String,
    client_host: Arc<str>,
    authenticate_by: Instant,
    fetch_session: FetchSessionSlot,
    share_session: SessionSlot,
}

/// A request that has been started.
struct Admitted {
    response: BoxFuture<'static, Result<Response, Closed>>,
    /// The memory reserved for the decoded request.
    memory: Option<Reservation>,
    /// Whether the next request may be read before this one has finished. Only `Produce` allows it.
    is_pipelined: bool,
}

impl From<Frame> for Admitted {
    fn from(frame: Frame) -> Self {
        Self { response: ready(Ok(frame.into())).boxed(), memory: None, is_pipelined: false }
    }
}

impl Incoming {
    pub(crate) fn new(
        core: Arc<Core>,
        authenticator: Authenticator,
        client_host: Arc<str>,
    ) -> Self {
        let (sasl, client_id) = (Sasl::new(authenticator), String::new());
        let authenticate_by = Instant::now() + limits::AUTHENTICATION_TIMEOUT;
        let (revoked, producer, share_session) = Default::default();
        Self {
            core,
            sasl,
            revoked,
            producer,
            client_id,
            client_host,
            authenticate_by,
            fetch_session: FetchSessionSlot::default(),
            share_session,
        }
    }

    /// Reads and admits requests until the client has no more or may not send any more, or the
    /// broker stops. The responses that are already queued are still sent.
    pub(crate) async fn read_requests(
        &mut self,
        mut frames: Frames<impl AsyncRead + Unpin>,
        queue: mpsc::Sender<Pending>,
    ) -> Result<(), Closed> {
        let (mut stopped, mut has_produced) = (std::pin::pin!(self.core.stopped()), false);
        while !self.sasl.has_failed() {
            let has_next = tokio::select! {
                biased;
                () = &mut stopped => false,
                has_next = self.has_next(&mut frames, has_produced) => has_next?,
            };
            if !has_next {
                break;
            }
            let bytes_max = if self.sasl.is_required() {
                limits::UNAUTHENTICATED_BYTES_MAX
            } else {
                usize::MAX
            };
            let Received { frame, memory: frame_memory, turn } = frames.next(bytes_max).await?;
            // A produce request can wait long for its partition. While memory is low, it keeps its
            // turn, so that further requests wait instead of failing.
            let turn = turn.filter(|_| self.core.client_memory().is_low());
            let Admitted { response, memory, is_pipelined } = self.admit(frame).await?;
            drop(turn);
            // Release the memory reserved for a produce request's frame now, because its batches
            // count against the separate budget for in-flight batches. For any other request, keep
            // the memory reserved until the request has finished.
            let _frame_memory = (!is_pipelined).then_some(frame_memory);
            let (_sent, is_sent) = oneshot::channel();
            if queue.send(Pending { response, _memory: memory, _sent }).await.is_err() {
                break;
            }
            has_produced = is_pipelined;
            if !is_pipelined {
                // Wait until the response has been sent. The writing half signals that by dropping
                // the sender, so this receiver is expected to return an error.
                let _ = is_sent.await;
            }
        }
        Ok(())
    }

    /// Waits for the first byte of the next request. Returns `false` if the connection should end.
    async fn has_next(
        &mut self,
        frames: &mut Frames<impl AsyncRead + Unpin>,
        has_produced: bool,
    ) -> Result<bool, Closed> {
        let session = self.sasl.current();
        let revoked = async {
            match session {
                Some(session) => drop(self.revoked.get_or_insert_with(|| session.revoked()).await),
                None if self.sasl.is_required() => sleep_until(self.authenticate_by).await,
                None => pending().await,
            }
        };
        let next = async {
            // As in Kafka, don't read from a producer that is above its quota (KIP-219). Its next
            // request would hold memory while it waits.
            let delay =
                || session.filter(|_| has_produced).map(|it| it.quota_delay(QuotaKey::ProduceRate));
            while let Some(delay) = delay().filter(|delay| !delay.is_zero()) {
                // The quota may be raised meanwhile.
                sleep(delay.min(limits::QUOTA_WAIT_MAX)).await;
            }
            frames.has_next().await
        };
        tokio::select! {
            biased;
            () = revoked => Ok(false),
            has_next = next => Ok(has_next?),
        }
    }

    /// Decodes a request and creates the future for its response. For a produce request, also queues
    /// the batches.
    async fn admit(&mut self, frame: Bytes) -> Result<Admitted, Closed> {
        if self.sasl.expects_bare_message() {
            let response = self.authenticate(&frame).await?;
            return match response.error_code {
                code::NONE => Ok(encode_bare(&response.auth_bytes).into()),
                _ => Err(Closed::Failed(response.error_message.unwrap_or_default())),
            };
        }
        let frame_bytes = frame.len();
        let Decoded { header, request, memory, .. } = match decode_request(frame.clone()) {
            Ok(decoded) => decoded,
            Err(RequestError::UnsupportedVersion {
                api: ApiKey::ApiVersions,
                correlation_id,
                ..
            }) => {
                return Ok(encode_response(correlation_id, 0, &versions::unsupported()).into());
            }
            Err(err) => {
                // The warning must name the client, also if this is its first request.
                self.client_id = client_id(frame).unwrap_or(std::mem::take(&mut self.client_id));
                return Err(Rejection::from(err).into());
            }
        };
        drop(frame);
        self.core.kafka_counters().count_request(request.api().name());
        let Header { version, correlation_id: id, client_id, .. } = header;
        self.client_id = client_id;
        Ok(match request {
            Request::ApiVersions(request) => {
                encode_response(id, version, &versions::check_address(&self.core, &request)).into()
            }
            Request::SaslHandshake(request) => {
                encode_response(id, version, &self.sasl.handshake(version, &request.mechanism))
                    .into()
            }
            Request::SaslAuthenticate(request) => {
                encode_response(id, version, &self.authenticate(&request.auth_bytes).await?).into()
            }
            Request::Produce(request) => {
                let cx = self.context(version).await?;
                let memory = Some(reserve(&cx.core, cx.session.client_memory(), memory).await?);
                let producer = self.producer.get_or_insert_with(|| Producer::new(&cx.session));
                let response = producer.admit(cx, id, request, frame_bytes).await;
                Admitted { response, memory, is_pipelined: true }
            }
            request => {
                let cx = self.context(version).await?;
                let memory =
                    Some(reserve_single(&cx.core, cx.session.client_memory(), memory).await?);
                Admitted {
                    response: dispatch::handle(cx, id, request),
                    memory,
                    is_pipelined: false,
                }
            }
        })
    }

    async fn authenticate(&mut self, message: &[u8]) -> Result<SaslAuthenticateResponse, Closed> {
        // Both belong to the session that this message may replace.
        (self.revoked, self.producer) = (None, None);
        self.sasl.authenticate(message, &self.client_id).await
    }

    async fn context(&mut self, version: i16) -> Result<Context, Closed> {
        let session = self.sasl.session(&self.client_id).await?.clone();
        Ok(Context {
            core: Arc::clone(&self.core),
            session,
            version,
            client_host: Arc::clone(&self.client_host),
            fetch_session: self.fetch_session.clone(),
            share_session: self.share_session.clone(),
        })
    }
}
