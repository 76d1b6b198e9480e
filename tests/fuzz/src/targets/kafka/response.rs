//! The target for the responses that a mirror reads. An input is an index into [`APIS`], a version,
//! and a frame without its size prefix.

use bytes::{Buf, Bytes};
use tidelog_kafka_wire::{
    ApiKey, DecodeError, Message, decode_response_within, encode_response, messages,
};

use crate::targets::verdict;

/// Low, so that short inputs reach it.
const ELEMENTS_MAX: usize = 64;
/// The size of a sample before it is trimmed.
const SAMPLE_BYTES: usize = 250;

/// Decodes a frame, and returns its encoding.
type Recode = fn(i16, Bytes) -> Result<Bytes, DecodeError>;

const APIS: [(ApiKey, Recode); 11] = [
    api::<messages::ApiVersionsResponse>(),
    api::<messages::SaslHandshakeResponse>(),
    api::<messages::SaslAuthenticateResponse>(),
    api::<messages::MetadataResponse>(),
    api::<messages::FetchResponse>(),
    api::<messages::ListOffsetsResponse>(),
    api::<messages::DescribeConfigsResponse>(),
    api::<messages::ListGroupsResponse>(),
    api::<messages::FindCoordinatorResponse>(),
    api::<messages::OffsetFetchResponse>(),
    api::<messages::DescribeAclsResponse>(),
];

pub(super) fn run(input: &[u8]) -> String {
    let [index, version, frame @ ..] = input else { return "too short".into() };
    let (api, recode) = APIS[usize::from(*index) % APIS.len()];
    let version = i16::from(*version).clamp(*api.versions().start(), *api.versions().end());
    verdict(recode(version, Bytes::copy_from_slice(frame)), |encoded| {
        assert_eq!(recode(version, encoded.clone()).expect("an encoded response decodes"), encoded);
        api.to_string()
    })
}

pub(super) fn samples() -> Vec<Vec<u8>> {
    let versions = |(index, (api, recode)): (u8, (ApiKey, Recode))| {
        api.versions()
            .map(move |version| [&[index, version as u8], &sample(recode, version)[..]].concat())
    };
    (0..).zip(APIS).flat_map(versions).collect()
}

/// Derives a response with one element in each array, like the samples of requests.
fn sample(recode: Recode, version: i16) -> Bytes {
    let encoded = |frame: &[u8]| recode(version, Bytes::copy_from_slice(frame));
    let size = |frame: &[u8]| encoded(frame).map_or(0, |bytes| bytes.len());
    encoded(&[2; SAMPLE_BYTES]).unwrap_or_else(|_| {
        let mut frame = [0; SAMPLE_BYTES];
        for at in 0..SAMPLE_BYTES {
            let before = size(&frame);
            frame[at] = 1;
            frame[at] = u8::from(size(&frame) > before);
        }
        encoded(&frame).expect("a body of zeros is valid")
    })
}

const fn api<M: Message>() -> (ApiKey, Recode) {
    (M::API, |version, frame| {
        let (id, response) = decode_response_within::<M>(version, frame, ELEMENTS_MAX)?;
        let mut frame = encode_response(id, version, &response);
        let size = frame.get_u32() as usize;
        Ok(frame.copy_to_bytes(size))
    })
}
