use std::collections::VecDeque;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::future::poll_fn;
use hyper::body::Frame;
use tidelog_listener::Budget;
use tidelog_proto::framing::HEAD_BYTES;
use tidelog_types::ErrorCode;

use super::response::CHUNK_BYTES_MAX;
use super::*;

/// A body that yields these chunks and then stays pending.
struct Pieces(VecDeque<Vec<u8>>);

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.0.pop_front() {
            Some(piece) => Poll::Ready(Some(Ok(Frame::data(piece.into())))),
            None => Poll::Pending,
        }
    }
}

fn message(length: u32) -> Vec<u8> {
    let mut bytes = vec![0];
    bytes.extend(length.to_be_bytes());
    bytes.resize(HEAD_BYTES + length as usize, 7);
    bytes
}

fn request_body(pieces: &[&[u8]], budget: &Arc<Budget>) -> RequestBody {
    let pieces = pieces.iter().map(|piece| piece.to_vec()).collect();
    RequestBody::new(
        Body::new(Pieces(pieces)),
        budget.empty(),
        true,
        ListGuard::new(""),
        Arc::default(),
    )
}

async fn next(body: &mut RequestBody) -> Result<usize, Status> {
    let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await;
    Ok(frame.expect("a frame")?.data_ref().expect("data").len())
}

#[tokio::test(start_paused = true)]
async fn partial_messages_reserve_memory_and_time_out() {
    let budget = Budget::new(100);
    let stream = [message(20), message(0), message(30)].concat();
    let mut body = request_body(&[&stream[..3], &stream[3..35], &stream[35..]], &budget);
    next(&mut body).await.unwrap();
    assert_eq!(budget.used(), 3);
    // The first two messages are now complete, and five bytes of the third have arrived.
    next(&mut body).await.unwrap();
    assert_eq!(budget.used(), 35);
    next(&mut body).await.unwrap();
    assert_eq!(budget.used(), 5 + 30);
    let nothing = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await;
    assert!(nothing.is_pending());
    assert_eq!(budget.used(), 0);
    drop(body);

    let mut body = request_body(&[&stream[..24]], &budget);
    next(&mut body).await.unwrap();
    let late = next(&mut body).await.unwrap_err();
    let code = Error::from_status(&late).unwrap().error_code();
    assert_eq!(code, Ok(ErrorCode::RequestTimedOut));
    drop(body);
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn unary_request_holds_memory_until_it_ends_or_times_out() {
    let budget = Budget::new(100);
    let mut body = RequestBody::new(
        Body::new(Pieces([message(20)].into())),
        budget.empty(),
        false,
        ListGuard::new(""),
        Arc::default(),
    );
    next(&mut body).await.unwrap();
    let late = next(&mut body).await.unwrap_err();
    assert_eq!(budget.used(), 25);
    assert_eq!(Error::from_status(&late).unwrap().error_code(), Ok(ErrorCode::RequestTimedOut));
    drop(body);
    assert_eq!(budget.used(), 0);
}

#[tokio::test]
async fn unsent_response_reserves_memory_or_is_rejected() {
    let budget = Budget::new(2 * CHUNK_BYTES_MAX);
    let response_body = || {
        let body = Body::new(Pieces([vec![0; 3 * CHUNK_BYTES_MAX]].into()));
        ResponseBody::new(
            body,
            Some(budget.empty()),
            ClientMemory::new(1 << 20, Budget::new(0), Arc::default()),
            false,
            (),
        )
    };
    let mut first = response_body();
    for left in [2, 1, 0] {
        let frame = poll_fn(|cx| Pin::new(&mut first).poll_frame(cx)).await;
        assert_eq!(frame.unwrap().unwrap().into_data().unwrap().len(), CHUNK_BYTES_MAX);
        assert_eq!(budget.used(), left * CHUNK_BYTES_MAX);
        if left == 1 {
            let mut second = response_body();
            let frame = poll_fn(|cx| Pin::new(&mut second).poll_frame(cx)).await;
            let trailers = frame.unwrap().unwrap().into_trailers().unwrap();
            let rejected = Status::from_header_map(&trailers).unwrap();
            let rejected = Error::from_status(&rejected).unwrap();
            let found = (rejected.error_code(), rejected.maybe_written);
            assert_eq!(found, (Ok(ErrorCode::ResourceExhausted), true));
            assert!(poll_fn(|cx| Pin::new(&mut second).poll_frame(cx)).await.is_none());
        }
    }
}

#[tokio::test]
async fn partial_messages_over_the_budget_are_rejected() {
    let budget = Budget::new(50);
    let half = &message(100)[..40];
    let mut first = request_body(&[half], &budget);
    next(&mut first).await.unwrap();
    let mut second = request_body(&[half, half], &budget);
    let rejected = Error::from_status(&next(&mut second).await.unwrap_err()).unwrap();
    assert_eq!(rejected.error_code(), Ok(ErrorCode::ResourceExhausted));
    assert!(rejected.retry_after().is_some());
    assert!(poll_fn(|cx| Pin::new(&mut second).poll_frame(cx)).await.is_none());
    drop(first);
    next(&mut request_body(&[half], &budget)).await.unwrap();
}
