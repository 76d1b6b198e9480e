//! The target for Kafka requests. The coverage-guided fuzzer in `tests/fuzz/guided` compiles this
//! file too, so it uses only `tidelog-kafka` and `bytes`.

use bytes::{Buf, Bytes};
use tidelog_kafka_wire::{ApiKey, Decoded, Frame, Request, decode_request, encode_request};

/// The allocation limit: fixed bytes, and bytes per input byte. Each of three nested arrays may
/// claim one struct per remaining byte before the first element fails.
pub(crate) const ALLOCATES: (usize, usize) = (16 * 1024, 384);

/// The size of a header with an empty client id and without tagged fields.
const HEADER_BYTES: usize = 10;

/// The size of a sample's body before it is trimmed. It is below 256, so that only the lowest byte
/// of a length can be set.
const BODY_BYTES: usize = 250;

/// Larger inputs skip the round trip. Replacing invalid UTF-8 can triple a string, and the encoder
/// truncates it at 32 KiB.
const ROUND_TRIP_BYTES_MAX: usize = 10_000;

/// Decodes a frame without its size prefix, and checks that the request survives a round trip.
pub(crate) fn run(input: &[u8]) -> String {
    drop(tidelog_kafka_wire::client_id(Bytes::copy_from_slice(input)));
    let decoded = match decode_request(Bytes::copy_from_slice(input)) {
        Ok(decoded) => decoded,
        Err(err) => return err.to_string(),
    };
    if input.len() <= ROUND_TRIP_BYTES_MAX {
        let mut frame = encode(&decoded);
        assert_eq!(frame.get_u32() as usize, frame.remaining());
        let again = decode_request(frame.copy_to_bytes(frame.remaining()));
        let again = again.expect("an encoded request decodes");
        assert_eq!((&again.header, &again.request), (&decoded.header, &decoded.request));
    }
    decoded.request.api().to_string()
}

/// A valid request for every version of every API, with one element in each array.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let versions = |api: &'static ApiKey| api.versions().map(|version| sample(*api, version));
    ApiKey::ALL.iter().flat_map(versions).collect()
}

/// Derives a request from the decoder itself, so that new APIs and fields need no sample.
fn sample(api: ApiKey, version: i16) -> Vec<u8> {
    let frame = |filler| {
        let mut frame = [api.number().to_be_bytes(), version.to_be_bytes()].concat();
        frame.resize(HEADER_BYTES, 0);
        frame.resize(HEADER_BYTES + BODY_BYTES, filler);
        frame
    };
    // In a flexible version, 2 means a length of one, or two tagged fields. In the others, a body of
    // zeros is valid, and all its strings and arrays are empty.
    let mut frame = if memory(&frame(2)).is_some() { frame(2) } else { grow(frame(0)) };
    let shortest = (0..=frame.len()).find(|len| memory(&frame[..*len]).is_some());
    frame.truncate(shortest.unwrap_or_else(|| panic!("{api} v{version} has no valid sample")));
    frame
}

/// Sets each byte to 1 if that lengthens a string or an array.
fn grow(mut frame: Vec<u8>) -> Vec<u8> {
    for at in HEADER_BYTES..frame.len() {
        let before = memory(&frame);
        frame[at] = 1;
        frame[at] = u8::from(memory(&frame) > before);
    }
    frame
}

/// The memory of a valid request, which grows with its strings and arrays.
fn memory(frame: &[u8]) -> Option<usize> {
    decode_request(Bytes::copy_from_slice(frame)).ok().map(|decoded| decoded.memory)
}

fn encode(Decoded { header, request, .. }: &Decoded) -> Frame {
    let (id, version, client) = (header.correlation_id, header.version, &header.client_id);
    macro_rules! encode {
        ($($api:ident)*) => {
            match request { $(Request::$api(body) => encode_request(id, version, client, body),)* }
        };
    }
    encode! {
        Produce Fetch ListOffsets Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup
        Heartbeat LeaveGroup SyncGroup DescribeGroups ListGroups SaslHandshake ApiVersions
        CreateTopics DeleteTopics DeleteRecords InitProducerId OffsetForLeaderEpoch DescribeAcls
        CreateAcls DeleteAcls DescribeConfigs AlterConfigs DescribeLogDirs SaslAuthenticate
        CreatePartitions DeleteGroups ElectLeaders IncrementalAlterConfigs
        AlterPartitionReassignments ListPartitionReassignments OffsetDelete DescribeQuorum
        DescribeCluster ConsumerGroupHeartbeat ConsumerGroupDescribe DescribeClientQuotas
        AlterClientQuotas DescribeUserScramCredentials AlterUserScramCredentials
        AddPartitionsToTxn AddOffsetsToTxn EndTxn TxnOffsetCommit DescribeProducers
        DescribeTransactions ListTransactions ShareGroupHeartbeat ShareGroupDescribe ShareFetch
        ShareAcknowledge DescribeShareGroupOffsets AlterShareGroupOffsets DeleteShareGroupOffsets
        ListConfigResources DescribeTopicPartitions
    }
}
