//! The `Produce` stream: appends batches in arrival order and responds in order per partition. One
//! task polls the whole stream: requests, append results and deadlines.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, FutureExt, select};
use futures_util::stream::{BoxStream, Stream, StreamExt};
use tidelog_listener::{Appender, Error, InTransaction, PartitionRef, Session, limits};
use tidelog_proto::v1::produce_response::Result as ProduceResult;
use tidelog_proto::v1::{ProduceRequest, ProduceResponse};
use tidelog_types::TOPIC_NAME_BYTES_MAX;
use tonic::Status;

use crate::lanes::Lanes;

/// How many requests are read before the stream checks for finished responses again.
const REQUESTS_PER_TURN: usize = 64;

/// The requests that the client sends on a produce stream.
type Requests = BoxStream<'static, Result<ProduceRequest, Status>>;

/// One produce stream.
pub(crate) struct ProduceStream {
    appender: Appender,
    /// `None` once the client has closed the stream or the broker is stopping.
    requests: Option<Requests>,
    lanes: Lanes<ProduceResponse>,
    /// Completes when the stream must stop reading: the broker stops, or the client's credential is
    /// revoked, which is an error.
    stopping: Option<BoxFuture<'static, Option<Error>>>,
    failed: Option<Status>,
}

impl ProduceStream {
    pub(crate) fn new(session: &Session, requests: Requests) -> Self {
        let (stopped, revoked) =
            (session.stopped().map(|()| None).boxed(), session.revoked().map(Some));
        let stopping = Some(select(stopped, revoked).map(|first| first.factor_first().0).boxed());
        let appender = session.appender();
        Self { appender, requests: Some(requests), lanes: Lanes::default(), stopping, failed: None }
    }

    /// Reads and admits the requests that have arrived, up to the stream's limits.
    fn read_requests(&mut self, cx: &mut Context<'_>) {
        if let Some(Poll::Ready(error)) = self.stopping.as_mut().map(|it| it.poll_unpin(cx)) {
            self.failed = self.failed.take().or(error.map(Status::from));
            self.stopping = None;
            self.requests = None;
        }
        for _ in 0..REQUESTS_PER_TURN {
            // Stop reading while too many batches wait. HTTP/2's flow control then slows the producer.
            if self.lanes.waiting() >= limits::PRODUCE_STREAM_BATCHES_MAX
                || self.appender.poll_ready(cx).is_pending()
            {
                return;
            }
            let Some(requests) = &mut self.requests else { return };
            match requests.poll_next_unpin(cx) {
                Poll::Pending => return,
                Poll::Ready(None) => self.requests = None,
                Poll::Ready(Some(Ok(request))) => self.accept(request),
                Poll::Ready(Some(Err(status))) => {
                    self.requests = None;
                    self.failed = Some(status);
                }
            }
        }
        // More requests may be ready, so ask to be polled again.
        cx.waker().wake_by_ref();
    }

    /// Appends a batch, and queues its pending response behind the earlier ones of its partition.
    fn accept(&mut self, request: ProduceRequest) {
        let ProduceRequest {
            correlation_id,
            topic,
            topic_id,
            partition,
            batch,
            timeout_ms,
            transactional_id,
        } = request;
        let at = PartitionRef::new(&topic, partition, &topic_id);
        // `append` takes the batch's place in the order now, and not when its future is polled.
        let appended =
            self.appender.append(at, batch, InTransaction::native(&transactional_id), timeout_ms);
        let response = appended.map(move |appended| {
            let result = Some(appended.map_or_else(ProduceResult::Error, ProduceResult::Appended));
            ProduceResponse { correlation_id, result }
        });
        // The topic name is kept as the key of the partition's response queue. If the name is too
        // long to be valid, use an empty key, so that it doesn't tie up memory.
        let topic = if topic.len() <= TOPIC_NAME_BYTES_MAX { topic } else { String::new() };
        self.lanes.push(topic, partition, response.boxed());
    }
}

impl Stream for ProduceStream {
    type Item = Result<ProduceResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.read_requests(cx);
        match self.lanes.poll_next_unpin(cx) {
            Poll::Ready(Some(response)) => Poll::Ready(Some(Ok(response))),
            Poll::Pending => Poll::Pending,
            // End the stream only after the client is done and every batch has a response.
            Poll::Ready(None) if self.requests.is_some() => Poll::Pending,
            Poll::Ready(None) => Poll::Ready(self.failed.take().map(Err)),
        }
    }
}
