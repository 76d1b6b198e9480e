//! One fetch stream: opens it, receives its responses, and grants credit.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tidelog_proto::v1::fetch_request::Request;
use tidelog_proto::v1::fetch_until::Until as StopAt;
use tidelog_proto::v1::log_service_client::LogServiceClient;
use tidelog_proto::v1::{
    FetchCredit, FetchOpen, FetchRequest, FetchResponse, FetchUntil, OffsetBound, OffsetSpec,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use super::{Failure, Fetcher};
use crate::cluster::{BATCH_MESSAGE_BYTES_MAX, Channel, Leader};
use crate::fetch::Sink;
use crate::fetch::route::Route;
use crate::{Error, Position, Until};

/// The timeout for opening a fetch stream.
const OPEN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The extra time, on top of a fetch request's `max_wait_ms`, that the fetcher waits for the
/// leader's response.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);
/// How many times that timeout may double, which caps it at 48 s.
const DOUBLINGS_MAX: u32 = 5;

impl<O: Sink> Fetcher<O> {
    /// Fetches from one leader, or from the follower that it has named. Returns `Ok` on reaching the stop offset.
    pub(super) async fn read_from(&mut self, leader: &Leader) -> Result<(), Failure> {
        let address = &match self.router.route() {
            Route::Follower(address) => address.clone(),
            _ => leader.address.to_string(),
        };
        let channel = self
            .source
            .connections
            .take(&self.source.cluster, address)
            .map_err(|error| self.client(error))?;
        let outcome = self.run_stream(leader, address, Channel::clone(&channel)).await;
        if let Err(Failure::Interrupted(error)) = &outcome
            && !matches!(error, Error::Refused(_))
        {
            self.source.connections.forget(address, &channel);
        }
        match outcome {
            Err(Failure::Interrupted(_)) if self.router.leave_follower() => Err(Failure::Rerouted),
            outcome => outcome,
        }
    }

    async fn run_stream(
        &mut self,
        leader: &Leader,
        address: &str,
        channel: Channel,
    ) -> Result<(), Failure> {
        let (requests, outgoing) = mpsc::unbounded_channel();
        self.window.read(self.consumed.take());
        let credit_bytes = self.window.open();
        let open = self.open(leader, credit_bytes);
        // The send cannot fail, because the channel's receiver, `outgoing`, is still in scope.
        let _ = requests.send(FetchRequest { request: Some(Request::Open(open)) });
        let mut client = LogServiceClient::new(channel.clone())
            .max_decoding_message_size(BATCH_MESSAGE_BYTES_MAX);
        let opened =
            channel.wait(OPEN_TIMEOUT, client.fetch(UnboundedReceiverStream::new(outgoing)));
        let opened = opened.await.map_err(Failure::Interrupted)?;
        let mut responses = opened.map_err(|status| self.ended(address, &status))?.into_inner();
        let mut opening = true;
        loop {
            let mut response =
                self.next_response(address, &channel, &requests, &mut responses).await?;
            let mut is_rerouted = false;
            // An empty first response only confirms that the stream opened, so it does not count as
            // progress.
            if !std::mem::take(&mut opening) || !response.batches.is_empty() {
                self.last_response = Instant::now();
                self.stall.end(&self.source.reporter, &self.name);
                is_rerouted =
                    self.router.record_response(std::mem::take(&mut response.read_replica));
            }
            if self.take(address, response)? {
                return Ok(());
            } else if is_rerouted {
                return Err(Failure::Rerouted);
            }
        }
    }

    /// Waits for the leader's next response. While waiting, it lets the leader send more bytes
    /// whenever the application frees buffer space by consuming records.
    async fn next_response(
        &mut self,
        address: &str,
        channel: &Channel,
        requests: &mpsc::UnboundedSender<FetchRequest>,
        responses: &mut Streaming<FetchResponse>,
    ) -> Result<FetchResponse, Failure> {
        let consumed = Arc::clone(&self.consumed);
        let (usual, started) = (self.source.config.max_wait + RESPONSE_GRACE, Instant::now());
        let doublings = self.timeout_doublings;
        let mut response = pin!(channel.wait(usual * (1 << doublings), responses.message()));
        loop {
            tokio::select! {
                biased;
                response = &mut response => {
                    let response = response.map_err(|late| {
                        self.timeout_doublings = (doublings + 1).min(DOUBLINGS_MAX);
                        Failure::Interrupted(late)
                    })?;
                    let response = response.map_err(|status| self.ended(address, &status))?;
                    let has_records = response.as_ref().is_some_and(|it| !it.batches.is_empty());
                    if has_records && started.elapsed() < usual {
                        self.timeout_doublings = doublings.saturating_sub(1);
                    }
                    let closed = || Error::unavailable(address, "it closed the fetch stream");
                    return response.ok_or_else(|| Failure::Interrupted(closed()));
                }
                () = consumed.changed.notified() => self.grant(requests),
            }
        }
    }

    /// Allows the broker to send more bytes if the application has freed enough buffer space.
    fn grant(&mut self, requests: &mpsc::UnboundedSender<FetchRequest>) {
        self.window.read(self.consumed.take());
        let Some(bytes) = self.window.grant() else { return };
        let credit = FetchCredit { bytes };
        // If the send fails, the response stream ends too and reports the error.
        let _ = requests.send(FetchRequest { request: Some(Request::Credit(credit)) });
    }

    fn open(&self, leader: &Leader, credit_bytes: u64) -> FetchOpen {
        let start = match (self.next, self.start) {
            (Some(next), _) => OffsetSpec::from(next),
            (None, Position::Timestamp(time)) => OffsetSpec::from(time),
            // With `Position::Offset`, the next offset is unknown only if retention has deleted the
            // requested offset. In that case, start at the log start offset.
            (None, Position::Earliest | Position::Offset(_)) => {
                OffsetSpec::from(OffsetBound::Earliest)
            }
            (None, Position::Latest) => OffsetSpec::from(OffsetBound::Latest),
        };
        let config = &self.source.config;
        let until = match (self.until, config.until) {
            (Some(offset), _) => Some(StopAt::Offset(offset.to_wire())),
            (None, Until::End) => Some(StopAt::End(true)),
            _ => None,
        };
        FetchOpen {
            topic: self.name.topic.to_string(),
            partition: self.name.partition.0,
            topic_id: self.topic_id.clone(),
            start: Some(start),
            until: until.map(|until| FetchUntil { until: Some(until) }),
            max_wait_ms: u32::try_from(config.max_wait.as_millis()).unwrap_or(u32::MAX),
            min_bytes: config.min_bytes,
            // A response may exceed the number of bytes that the client has allowed the broker to
            // send. To bound that excess, limit each response to this partition's share of the
            // fetch buffer.
            max_bytes: self.window.bytes_max().min(config.max_bytes.into()) as u32,
            leader_epoch: Some(leader.epoch),
            credit_bytes,
            start_epoch: self.epoch,
            rack: match self.router.route() {
                Route::LeaderUntil(_) => String::new(),
                _ => self.source.cluster.rack().to_owned(),
            },
            is_redirected: matches!(self.router.route(), Route::Follower(_)),
            isolation: tidelog_proto::v1::Isolation::from(config.isolation).into(),
        }
    }
}
