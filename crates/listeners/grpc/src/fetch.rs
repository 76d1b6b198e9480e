//! The `Fetch` stream, which sends the batches of one partition as they become readable. For flow
//! control, the client grants *credit*: the number of bytes that the broker may send.
//!
//! The broker reads from the log only when HTTP/2 asks for the next response. So it holds at most
//! one response in memory, even for a slow consumer. That response counts against the broker's
//! memory budget for fetches until HTTP/2 has sent it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use tidelog_listener::{
    Error, PartitionRef, READ_BYTES_MIN, Reader, Reservation, Session, Start, invalid, isolation,
    limits, size, time,
};
use tidelog_proto::framing::SharedFetchResponse;
use tidelog_proto::v1::fetch_request::Request as ClientRequest;
use tidelog_proto::v1::fetch_until::Until;
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{FetchOpen, FetchRequest, FetchResponse};
use tidelog_types::Offset;
use tidelog_types::batch::SharedBatch;
use tokio::time::Instant;
use tonic::Status;

/// The requests that the client sends on a fetch stream.
type Requests = BoxStream<'static, Result<FetchRequest, Status>>;

/// Opens a fetch stream. The first request must name the partition and the start position.
pub(crate) async fn open(
    session: Session,
    mut requests: Requests,
) -> Result<BoxStream<'static, Result<SharedFetchResponse, Status>>, Status> {
    let first = requests.next().await.transpose()?;
    let Some(ClientRequest::Open(open)) = first.and_then(|first| first.request) else {
        return Err(invalid("the first request of a fetch stream must be an `open` request").into());
    };
    let fetch = Fetch::open(&session, requests, open).await;
    let fetch = fetch.map_err(|error| session.fetch_failed(error))?;
    // The first response has no batches. It tells the client the start offset and the watermarks.
    let first = stream::iter([Ok(fetch.response(Vec::new()))]);
    let rest = stream::try_unfold(fetch, |mut fetch| async {
        if fetch.reader.is_at_end() || fetch.has_redirected {
            return Ok(None);
        }
        fetch.respond().await.map(|response| Some((response, fetch)))
    });
    Ok(first
        .chain(rest)
        .map(move |response| Ok(response.map_err(|error| session.fetch_failed(error))?))
        .boxed())
}

/// One fetch stream.
struct Fetch {
    reader: Reader,
    requests: Requests,
    /// The client's rack, or an empty string.
    rack: Arc<str>,
    /// Whether the client was sent to a follower, which ends the stream.
    has_redirected: bool,
    wait: Duration,
    bytes_min: usize,
    bytes_max: usize,
    /// How many more bytes the client has allowed the broker to send (flow control). It is negative
    /// after a response that was larger than the remaining allowance.
    credit: i64,
    /// The memory reserved for the response that HTTP/2 is currently sending.
    memory: Option<Reservation>,
}

impl Fetch {
    async fn open(session: &Session, requests: Requests, open: FetchOpen) -> Result<Self, Error> {
        let wait = time(
            open.max_wait_ms,
            limits::FETCH_WAIT_DEFAULT,
            limits::FETCH_WAIT_MAX,
            "max_wait_ms",
        )?;
        let bytes_min = size(open.min_bytes, 1, limits::FETCH_MIN_BYTES_MAX, "min_bytes")?;
        let (default, max) =
            (limits::FETCH_RESPONSE_BYTES_DEFAULT, limits::FETCH_RESPONSE_BYTES_MAX);
        let bytes_max = size(open.max_bytes, default, max, "max_bytes")?;
        let mut start = Start::default();
        start.position = open.start.and_then(|start| start.spec);
        (start.previous_epoch, start.leader_epoch) = (open.start_epoch, open.leader_epoch);
        start.isolation = isolation(open.isolation)?;
        let at = PartitionRef::new(&open.topic, open.partition, &open.topic_id);
        if open.rack.len() > limits::RACK_BYTES_MAX {
            return Err(invalid(format!(
                "`rack` must have at most {} bytes",
                limits::RACK_BYTES_MAX
            )));
        }
        let rack = open.rack.as_str().into();
        let until = open.until.and_then(|until| until.until);
        let mut reader = match start.position {
            _ if !open.is_redirected => session.reader(at, start).await?,
            Some(Spec::Offset(offset)) if until != Some(Until::End(true)) => {
                session.follower_reader(at, &rack, offset, start.isolation)?
            }
            _ => return Err(invalid("with `is_redirected`, `start` and `until` must be offsets")),
        };
        match until {
            Some(Until::Offset(offset)) => {
                let negative = || {
                    invalid(format!("the end offset `until` is {offset}, but must not be negative"))
                };
                reader.stop_at(Offset::from_wire(offset).ok_or_else(negative)?);
            }
            Some(Until::End(true)) => reader.stop_at(reader.retained().end),
            Some(Until::End(false)) | None => {}
        }
        // A client that has closed its half of the stream still reads responses.
        let requests = requests
            .take_while(|request| std::future::ready(request.is_ok()))
            .chain(stream::pending())
            .boxed();
        let (wait, bytes_min) = (wait.max(limits::FETCH_WAIT_MIN), bytes_min.min(bytes_max));
        let credit = open.credit_bytes.min(limits::FETCH_CREDIT_BYTES_MAX) as i64;
        Ok(Self {
            reader,
            requests,
            rack,
            has_redirected: false,
            wait,
            bytes_min,
            bytes_max,
            credit,
            memory: None,
        })
    }

    /// Returns the next response. It has no batches if nothing could be sent within the client's
    /// `max_wait_ms`.
    async fn respond(&mut self) -> Result<SharedFetchResponse, Error> {
        // HTTP/2 asks for a response only after it has sent the previous one, so the memory
        // reserved for the previous response can be released.
        self.memory = None;
        if let Some((_, read_replica)) = self.reader.read_replica(&self.rack) {
            self.has_redirected = true;
            let fields = FetchResponse { read_replica, ..self.fields() };
            return Ok(SharedFetchResponse::new(fields, Vec::new()));
        }
        let deadline = Instant::now() + self.wait;
        loop {
            let is_due = Instant::now() >= deadline;
            let bytes_min = if is_due { 0 } else { self.bytes_min };
            let bytes_max = match usize::try_from(self.credit) {
                Ok(credit @ 1..) => self.bytes_max.min(credit.max(READ_BYTES_MIN)),
                _ => 0,
            };
            if let Some(fetched) = self.reader.read(bytes_min, bytes_max).await? {
                self.credit -= fetched.bytes() as i64;
                self.memory = Some(fetched.memory);
                return Ok(self.response(fetched.batches));
            }
            if is_due {
                return Ok(self.response(Vec::new()));
            }
            tokio::select! {
            biased;
            Some(Ok(request)) = self.requests.next() => self.grant(&request)?,
            changed = self.reader.changed(deadline) => changed?,
            }
        }
    }

    fn response(&self, batches: Vec<SharedBatch>) -> SharedFetchResponse {
        SharedFetchResponse::new(self.fields(), batches)
    }

    fn fields(&self) -> FetchResponse {
        let retained = self.reader.retained();
        FetchResponse {
            batches: Vec::new(),
            high_watermark: retained.end.to_wire(),
            log_start: retained.start.to_wire(),
            next_offset: self.reader.next_offset().to_wire(),
            end_of_range: self.reader.is_at_end(),
            leader_epoch: self.reader.leader_epoch(),
            read_replica: String::new(),
        }
    }

    fn grant(&mut self, request: &FetchRequest) -> Result<(), Error> {
        let Some(ClientRequest::Credit(credit)) = &request.request else {
            return Err(invalid(
                "the fetch stream is already open: later requests may only grant credit",
            ));
        };
        let max = limits::FETCH_CREDIT_BYTES_MAX;
        self.credit = (self.credit + credit.bytes.min(max) as i64).min(max as i64);
        Ok(())
    }
}
