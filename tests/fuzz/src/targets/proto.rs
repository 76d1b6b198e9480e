//! Protobuf messages, gRPC framing, and error details in statuses.

use std::time::Duration;

use bytes::Bytes;
use crc32c::crc32c;
use futures_util::{FutureExt, StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use tidelog_proto::framing::{Caller, Incoming};
use tidelog_proto::v1;
use tidelog_types::ErrorCode;
use tonic::body::Body;
use tonic::{Code, Status};

use super::verdict;
use crate::engine::Target;

/// Decodes one message type and checks that it survives a round trip.
type Decode = fn(&[u8]) -> String;

fn decode<M: Message + Default + PartialEq>(bytes: &[u8]) -> String {
    verdict(M::decode(bytes), |message| {
        let again = M::decode(&*message.encode_to_vec()).expect("what was encoded is decoded");
        // NaN would break this comparison, but no message contains one.
        assert!(again == message, "another message came out");
        format!("ok {}", message.encoded_len().min(64) / 4)
    })
}

macro_rules! messages {
    ($($message:ident)*) => {
        /// Every message, by name.
        static ALL: &[(&str, Decode)] = &[$((stringify!($message), decode::<v1::$message>)),*];
    };
}

tidelog_proto::with_messages!(messages);

/// The first four input bytes select the message type, and the rest is the message. They are the
/// checksum of its name, or just below it. So a new message type changes few saved inputs.
pub(super) const MESSAGES: Target = Target {
    name: "messages",
    samples: || ALL.iter().map(|(name, _)| crc32c(name.as_bytes()).to_be_bytes().into()).collect(),
    run: |input| {
        let Some((selector, rest)) = input.split_first_chunk() else { return "short".into() };
        let distance =
            |name: &str| crc32c(name.as_bytes()).wrapping_sub(u32::from_be_bytes(*selector));
        let (name, decode) =
            ALL.iter().min_by_key(|(name, _)| distance(name)).expect("there are some");
        format!("{name}: {}", decode(rest))
    },
    fix_up: None,
    allocates: (16 * 1024, 1024),
};

/// The first input byte selects the frame size, and the rest is the body of a produce stream.
pub(super) const FRAMING: Target = Target {
    name: "framing",
    samples: || {
        let request = v1::ProduceRequest { batch: "a batch".into(), ..<_>::default() };
        let head = [0, 0, 0, 0, request.encoded_len() as u8];
        let message = [&head[..], &request.encode_to_vec()].concat();
        vec![[&[2], &message[..], &message[..]].concat()]
    },
    run: |input| {
        let Some((size, body)) = input.split_first() else { return "empty".into() };
        let requests = requests_in(body, usize::from(*size) + 1);
        assert_eq!(requests, requests_in(body, body.len() + 1), "it depends on the frames");
        format!("{} {:?}", requests.len().min(4), requests.last().and_then(|it| it.as_ref().err()))
    },
    fix_up: None,
    allocates: (16 * 1024, 1024),
};

fn requests_in(body: &[u8], frame_bytes: usize) -> Vec<Result<v1::ProduceRequest, Code>> {
    let frame = |bytes| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(bytes)));
    let frames: Vec<_> = body.chunks(frame_bytes).map(frame).collect();
    let body = Body::new(StreamBody::new(stream::iter(frames)));
    let requests = Incoming::new(body, Caller::Anybody, 16 << 20);
    let requests = requests.map(|next| next.map_err(|status| status.code()));
    requests.collect().now_or_never().expect("all frames are there")
}

pub(super) const STATUS: Target = Target {
    name: "status",
    samples: || {
        let error = v1::Error::new(ErrorCode::NotLeader, "broker 2 leads")
            .with_leader(Some(v1::LeaderHint { broker_id: 2, ..v1::LeaderHint::default() }))
            .with_retry_after(Duration::from_millis(20))
            .with_maybe_written(true);
        vec![Status::from(error).details().to_vec()]
    },
    run: |input| {
        let status = Status::with_details(Code::Unavailable, "x", input.to_vec().into());
        match v1::Error::from_status(&status) {
            None => "no error of ours".into(),
            Some(error) => {
                let (code, pause) = (error.error_code().is_ok(), error.retry_after().is_some());
                let status = Status::from(error.clone());
                assert_eq!(v1::Error::from_status(&status), Some(error));
                format!("{code} {pause}")
            }
        }
    },
    fix_up: None,
    allocates: (16 * 1024, 64),
};
