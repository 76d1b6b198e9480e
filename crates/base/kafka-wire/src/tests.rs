//! Tests of the codecs, on every version of every API.

use bytes::{Buf, Bytes};

use crate::messages::create_topics::TaggedResponse;
use crate::messages::metadata::MetadataRequestTopic;
use crate::messages::{
    CreateTopicsResponse, MetadataRequest, MetadataResponse, SaslHandshakeRequest,
};
use crate::sample::Sample;
use crate::{
    ApiKey, Call, DecodeError, ELEMENTS_MAX, Frame, Request, RequestError, decode_request,
    decode_response, encode_request, encode_response,
};

/// A sample request and response of one version of an API, without their size prefixes.
pub(crate) struct Exchange {
    api: ApiKey,
    version: i16,
    request: Bytes,
    response: Bytes,
    /// The response, decoded and encoded again.
    response_again: Bytes,
}

/// The exchanges of all versions of an API.
pub(crate) fn exchanges<C: Call<Response: Sample> + Sample>() -> Vec<Exchange> {
    let exchange = |version| {
        let response = body(encode_response(7, version, &C::Response::sample(&mut 0)));
        let (id, decoded) = decode_response::<C::Response>(version, response.clone()).unwrap();
        let response_again = body(encode_response(id, version, &decoded));
        let request = body(encode_request(7, version, "client", &C::sample(&mut 0)));
        Exchange { api: C::API, version, request, response, response_again }
    };
    C::API.versions().map(exchange).collect()
}

fn body(mut frame: Frame) -> Bytes {
    let size = frame.get_i32();
    assert_eq!(size as usize, frame.remaining());
    frame.copy_to_bytes(frame.remaining())
}

fn problem(frame: Bytes) -> DecodeError {
    match decode_request(frame).unwrap_err() {
        RequestError::Body { problem, .. } => problem,
        other => panic!("{other}"),
    }
}

#[test]
fn every_message_decodes_to_what_was_encoded() {
    for Exchange { api, version, request, response, response_again } in ApiKey::exchanges() {
        let decoded = decode_request(request).unwrap();
        assert_eq!((decoded.request.api(), decoded.header.version), (api, version));
        assert_eq!((decoded.header.correlation_id, &*decoded.header.client_id), (7, "client"));
        assert_eq!(response, response_again, "{api} {version}");
    }
}

#[test]
fn every_truncated_request_is_rejected() {
    for Exchange { api, version, request, .. } in ApiKey::exchanges() {
        for len in (0..request.len()).rev().step_by(7) {
            assert!(decode_request(request.slice(..len)).is_err(), "{api} {version}: {len} bytes");
        }
    }
}

#[test]
fn array_count_that_the_frame_cannot_hold_is_rejected() {
    let header = body(encode_request(7, 1, "", &MetadataRequest::default()));
    let frame = [&header[..header.len() - 4], &i32::MAX.to_be_bytes()].concat();
    assert_eq!(problem(frame.into()), DecodeError::Count { count: i32::MAX as usize, left: 0 });
}

#[test]
fn elements_are_limited_and_count_as_memory() {
    let request = |count| {
        let topic = MetadataRequestTopic { name: Some(String::new()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic; count]), ..Default::default() };
        body(encode_request(7, 1, "", &request))
    };
    let memory = decode_request(request(ELEMENTS_MAX)).unwrap().memory;
    assert!(memory >= ELEMENTS_MAX * size_of::<MetadataRequestTopic>());
    assert_eq!(problem(request(ELEMENTS_MAX + 1)), DecodeError::TooManyElements);
}

#[test]
fn unknown_tags_and_trailing_bytes_are_skipped() {
    let request = MetadataRequest::default();
    let plain = body(encode_request(7, 12, "", &request));
    let tagged = [&plain[..plain.len() - 1], &[1, 99, 2, 0xff, 0xff], b"trailing"].concat();
    assert_eq!(decode_request(tagged.into()).unwrap().request, Request::Metadata(request));
}

#[test]
fn unsupported_apis_and_versions_are_named() {
    let error = |key: i16, version: i16| {
        let frame = [key.to_be_bytes(), version.to_be_bytes(), [0; 2], [0; 2]].concat();
        decode_request(frame.into()).unwrap_err().to_string()
    };
    assert_eq!(error(4, 0), "unsupported API key 4");
    assert_eq!(error(0, 2), "unsupported version 2 of Produce");
}

#[test]
fn the_client_id_of_an_unsupported_version_is_readable() {
    let frame = body(encode_request(7, 99, "telegraf", &SaslHandshakeRequest::default()));
    assert!(decode_request(frame.clone()).is_err());
    assert_eq!(crate::client_id(frame.clone()).as_deref(), Some("telegraf"));
    assert_eq!(crate::client_id(frame.slice(..12)), None);
}

#[test]
fn apis_are_listed_once_each_by_ascending_key() {
    assert!(ApiKey::ALL.windows(2).all(|pair| pair[0].number() < pair[1].number()));
}

#[test]
fn tagged_create_topics_response_differs_only_in_its_tag() {
    for version in ApiKey::CreateTopics.versions() {
        let plain = body(encode_response(7, version, &CreateTopicsResponse::sample(&mut 0)));
        let (_, mut tagged) = decode_response::<TaggedResponse>(version, plain.clone()).unwrap();
        assert_eq!(body(encode_response(7, version, &tagged)), plain);
        tagged.topics[0].topic_config_error_code = 29;
        let with_tag = body(encode_response(7, version, &tagged));
        assert_eq!(with_tag.len() - plain.len(), if version >= 5 { 4 } else { 0 });
    }
}

#[test]
fn invalid_utf8_is_replaced() {
    let request = SaslHandshakeRequest { mechanism: "x".to_owned() };
    let mut frame = body(encode_request(7, 0, "", &request)).to_vec();
    *frame.last_mut().unwrap() = 0xff;
    let replaced = SaslHandshakeRequest { mechanism: "\u{fffd}".to_owned() };
    assert_eq!(decode_request(frame.into()).unwrap().request, Request::SaslHandshake(replaced));
}

#[test]
fn overlong_string_is_truncated_at_a_character() {
    let response = MetadataResponse { cluster_id: Some("é".repeat(20_000)), ..Default::default() };
    let frame = body(encode_response(7, 2, &response));
    let (_, decoded) = decode_response::<MetadataResponse>(2, frame).unwrap();
    assert_eq!(decoded.cluster_id, Some("é".repeat(16_383)));
}

/// The crate `kafka-protocol` is generated from Kafka's own message definitions.
#[cfg(feature = "compare")]
#[test]
fn kafka_protocol_reads_and_writes_the_same_bytes() {
    use bytes::BytesMut;
    use kafka_protocol::messages::{
        self as theirs, RequestHeader, RequestKind, ResponseHeader, ResponseKind,
    };
    use kafka_protocol::protocol::Decodable;

    const NEWER: [(ApiKey, i16); 3] = [
        (ApiKey::ShareFetch, 2),
        (ApiKey::ShareAcknowledge, 2),
        (ApiKey::DescribeShareGroupOffsets, 1),
    ];

    for Exchange { api, version, mut request, mut response, .. } in ApiKey::exchanges() {
        let key = theirs::ApiKey::try_from(api.number()).unwrap();
        // The crate's definitions are those of Kafka 4.1. tests/compat covers the later versions.
        if version > key.valid_versions().max {
            assert!(NEWER.contains(&(api, version)), "{api} {version} is not compared");
            continue;
        } else if version < key.valid_versions().min {
            // Kafka 4 has removed it. tests/compat compares it with Kafka 3.9.
            continue;
        }
        let header =
            RequestHeader::decode(&mut request, key.request_header_version(version)).unwrap();
        assert_eq!(header.client_id.as_deref(), Some("client"), "{api} {version}");
        let mut again = BytesMut::new();
        let decoded = RequestKind::decode(key, &mut request.clone(), version).unwrap();
        decoded.encode(&mut again, version).unwrap();
        assert_eq!(again, request, "{api} {version} request");

        ResponseHeader::decode(&mut response, key.response_header_version(version)).unwrap();
        again.clear();
        let decoded = ResponseKind::decode(key, &mut response.clone(), version).unwrap();
        decoded.encode(&mut again, version).unwrap();
        assert_eq!(again, response, "{api} {version} response");
    }
}
