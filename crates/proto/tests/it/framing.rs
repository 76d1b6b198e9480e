//! Tests that the custom framing matches gRPC however the bytes are split, and doesn't copy large
//! batches.

use std::collections::VecDeque;
use std::future::ready;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use http_body::{Body as _, Frame};
use prost::Message;
use tidelog_proto::framing::{
    Caller, Carrier, FETCH, Incoming, Method, PRODUCE, SHARED_FETCH, SharedFetchResponse,
};
use tidelog_proto::v1::{FetchRequest, FetchResponse, ProduceRequest, ProduceResponse};
use tidelog_types::Offset;
use tidelog_types::batch::{HEADER_BYTES, STAMP_BYTES, SharedBatch};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::Request;
use tonic::codegen::tokio_stream::{self, StreamExt};
use tonic::{Code, Status};

const BYTES_MAX: usize = 4 << 20;
const LARGE: usize = 128 << 10;

/// Batch sizes: empty, small, and on both sides of the threshold for copying.
const SIZES: [usize; 7] = [0, 1, 70_000, LARGE - 1, LARGE, 300_000, 5];

/// Polls a future to completion. No runtime is needed, because these tests do no I/O.
fn now<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(done) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
    }
}

fn batch(bytes: usize) -> Bytes {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

fn request(bytes: usize) -> ProduceRequest {
    let (topic, topic_id) = ("orders".to_owned(), "an id".to_owned());
    let batch = batch(bytes);
    ProduceRequest {
        correlation_id: 7,
        topic,
        partition: 3,
        batch,
        timeout_ms: 9,
        topic_id,
        transactional_id: String::new(),
    }
}

/// Encodes a message with prost and the standard gRPC prefix.
fn framed(message: &impl Message) -> Vec<u8> {
    let length = message.encoded_len() as u32;
    [&[0][..], &length.to_be_bytes(), &message.encode_to_vec()].concat()
}

struct Frames(VecDeque<Result<Bytes, Status>>);

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.pop_front().map(|frame| frame.map(Frame::data)))
    }
}

fn receive(
    frames: impl IntoIterator<Item = Result<Bytes, Status>>,
) -> Vec<Result<ProduceRequest, Code>> {
    let body = Body::new(Frames(frames.into_iter().collect()));
    let requests = Incoming::new(body, Caller::Anybody, BYTES_MAX);
    now(requests.map(|next| next.map_err(|status| status.code())).collect())
}

/// Sends the requests through the framing, and returns them as the server received them.
fn passed<Q: Carrier, A: Carrier>(method: &Method<Q, A>, requests: Vec<Q>) -> Vec<Q> {
    let (got, all) = std::sync::mpsc::channel();
    let server = method.served_by(BYTES_MAX, move |requests: Incoming<Q>| {
        let got = got.clone();
        async move {
            got.send(requests.collect::<Result<Vec<_>, _>>().await?).unwrap();
            Ok(tokio_stream::empty())
        }
    });
    now(method.call(server, tokio_stream::iter(requests), BYTES_MAX)).unwrap();
    all.recv().unwrap()
}

#[test]
fn messages_are_the_same_however_their_bytes_are_cut() {
    let requests = SIZES.map(request);
    let bytes = Bytes::from(requests.iter().flat_map(framed).collect::<Vec<u8>>());
    for size in [3, 16 << 10, LARGE - 1, LARGE, 200_001, bytes.len()] {
        let frames = bytes.chunks(size).map(|frame| Ok(bytes.slice_ref(frame)));
        let frames = frames.flat_map(|frame| [frame, Ok(Bytes::new())]);
        assert!(receive(frames) == requests.clone().map(Ok), "in frames of {size}");
    }
}

#[test]
fn batches_of_every_size_arrive_as_they_were_sent() {
    let sent = SIZES.map(request).to_vec();
    assert!(passed(&PRODUCE, sent.clone()) == sent);
}

/// Otherwise a batch in the broker's cache could pin far more memory than the budget counts.
#[test]
fn a_client_batch_does_not_pin_its_receive_buffer() {
    for (bytes, padding) in [(100, 1 << 20), (LARGE, 0), (LARGE, 1 << 20)] {
        let padded = ProduceRequest { topic_id: "x".repeat(padding), ..request(bytes) };
        let frame = Bytes::from(framed(&padded));
        let got = receive([Ok(frame.clone())]).remove(0).unwrap();
        assert!(got == padded && frame.is_unique(), "{bytes} beside {padding}");
        let room = BytesMut::from(got.batch).capacity();
        assert!(room <= bytes + bytes / 64, "{bytes} beside {padding} keep {room}");
    }
}

#[cfg(feature = "raft")]
#[test]
fn entries_keep_their_order_and_large_parts_are_not_copied() {
    use tidelog_proto::framing::EXCHANGE;
    use tidelog_proto::v1::raft_request::Body as Ask;
    use tidelog_proto::v1::{self, AppendRequest, ExchangeRequest, RaftEntry, RaftRequest};

    let entry = |index| RaftEntry {
        index,
        chain: Some(0),
        parts: SIZES.map(batch).to_vec(),
        original: vec![v1::RaftPart { bytes: 1, crc: 2 }],
        ..RaftEntry::default()
    };
    let append = AppendRequest {
        entries: vec![entry(1), RaftEntry::default(), entry(3)],
        acked: Some(v1::RaftLogId { term: 1, index: 2 }),
        ..AppendRequest::default()
    };
    let asks = [Ask::Append(append), Ask::Probe(v1::Probe::default()), Ask::Append(<_>::default())];
    let request = |body| RaftRequest { group: batch(20), stream: 5, body };
    let requests = asks.map(Some).into_iter().chain([None]).map(request).collect();
    let sent = vec![ExchangeRequest { hello: Some(<_>::default()), requests }, <_>::default()];
    let got = passed(&EXCHANGE, sent.clone());
    assert!(got == sent);

    let parts = |messages: &[ExchangeRequest]| match &messages[0].requests[0].body {
        Some(Ask::Append(append)) => append.entries[0].parts.clone(),
        _ => unreachable!("the first request is an append"),
    };
    for (sent, got) in parts(&sent).iter().zip(parts(&got)).filter(|(sent, _)| !sent.is_empty()) {
        assert_eq!(got.as_ptr() == sent.as_ptr(), sent.len() >= LARGE, "{} bytes", sent.len());
    }
}

#[test]
fn shared_batches_arrive_with_their_offsets_and_large_ones_are_not_copied() {
    let sizes = [HEADER_BYTES, LARGE, LARGE + STAMP_BYTES, 300_000, 70_000];
    let stored = sizes.map(batch);
    let shared = stored.clone().map(|bytes| SharedBatch::new(bytes, Offset(40), 3)).to_vec();
    let fields = FetchResponse { next_offset: 4, ..FetchResponse::default() };
    let response = SharedFetchResponse::new(fields.clone(), shared.clone());
    let mut server = SHARED_FETCH
        .served_by(BYTES_MAX, move |_| ready(Ok(tokio_stream::once(Ok(response.clone())))));

    let mut received = now(FETCH.call(server.clone(), tokio_stream::empty(), BYTES_MAX)).unwrap();
    let batches = shared.into_iter().map(SharedBatch::into_bytes).collect();
    assert!(now(received.message()).unwrap() == Some(FetchResponse { batches, ..fields }));

    let mut body = now(server.call(Request::new(Body::empty()))).unwrap().into_body();
    let mut frames = Vec::new();
    while let Some(frame) = now(std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx))) {
        frames.extend(frame.unwrap().into_data());
    }
    for bytes in stored {
        let rest = &bytes[STAMP_BYTES..];
        let is_shared = frames.iter().any(|frame| frame.as_ptr() == rest.as_ptr());
        assert_eq!(is_shared, rest.len() >= LARGE, "{} bytes", bytes.len());
    }
}

#[test]
fn tonic_reads_the_responses_and_then_the_error() {
    let batches = SIZES.map(batch).to_vec();
    let answer = FetchResponse { batches, next_offset: 4, ..FetchResponse::default() };
    let answers = [Ok(answer.clone()), Ok(<_>::default()), Err(Status::aborted("no more"))];
    let server =
        FETCH.served_by(BYTES_MAX, move |_| ready(Ok(tokio_stream::iter(answers.clone()))));
    let mut got = now(FETCH.call(server, tokio_stream::empty(), BYTES_MAX)).unwrap();
    assert!(now(got.message()).unwrap() == Some(answer));
    assert_eq!(now(got.message()).unwrap(), Some(FetchResponse::default()));
    let ended = now(got.message()).unwrap_err();
    assert_eq!((ended.code(), ended.message()), (Code::Aborted, "no more"));
}

#[test]
fn a_rejected_call_or_an_oversized_response_fails() {
    let refuses = |_| ready(Err::<tokio_stream::Empty<_>, _>(Status::not_found("no such topic")));
    let call = FETCH.call(FETCH.served_by(10, refuses), tokio_stream::empty(), 10);
    assert_eq!(now(call).unwrap_err().code(), Code::NotFound);

    let long = FetchResponse { batches: vec![batch(9)], ..FetchResponse::default() };
    let server = FETCH.served_by(10, move |_| ready(Ok(tokio_stream::once(Ok(long.clone())))));
    let requests = tokio_stream::empty::<FetchRequest>();
    let mut answers = now(FETCH.call(server, requests, BYTES_MAX)).unwrap();
    assert_eq!(now(answers.message()).unwrap_err().code(), Code::OutOfRange);
}

#[test]
fn invalid_framing_ends_the_requests() {
    let good = framed(&request(5));
    let too_long = [&[0][..], &(BYTES_MAX as u32 + 1).to_be_bytes()].concat();
    let cases: [(&str, &[u8], Code); 5] = [
        ("compressed", &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0], Code::Internal),
        ("too long", &too_long, Code::OutOfRange),
        ("no message", &[0, 0, 0, 0, 1, 0xff, 0, 0, 0, 0, 0], Code::Internal),
        ("ends in a head", &good[..4], Code::Internal),
        ("ends after a head", &good[..5], Code::Internal),
    ];
    for (name, bad, code) in cases {
        let got = receive([Ok([&good, bad].concat().into())]);
        assert_eq!(got, [Ok(request(5)), Err(code)], "{name}");
    }
    let half = || Ok(Bytes::copy_from_slice(&good[..9]));
    assert_eq!(receive([half(), Err(Status::cancelled(""))]), []);
    assert_eq!(receive([half(), Err(Status::unavailable("")), half()]), [Err(Code::Unavailable)]);
}

#[test]
fn grpc_compression_is_rejected() {
    let silent = |_| ready(Ok(tokio_stream::empty::<Result<ProduceResponse, Status>>()));
    let mut server = PRODUCE.served_by(BYTES_MAX, silent);
    let mut call = |encoding| {
        let request = Request::builder().header("grpc-encoding", encoding);
        now(server.call(request.body(Body::empty()).unwrap())).unwrap()
    };
    let refusal = call("gzip");
    assert_eq!(Status::from_header_map(refusal.headers()).unwrap().code(), Code::Unimplemented);
    assert_eq!(refusal.headers()["grpc-accept-encoding"], "identity");

    let mut taken = call("identity").into_body();
    let end = now(std::future::poll_fn(|cx| Pin::new(&mut taken).poll_frame(cx)));
    assert_eq!(end.unwrap().unwrap().into_trailers().unwrap()["grpc-status"], "0");
}
