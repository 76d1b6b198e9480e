//! Fuzzing entry points for the formats that this crate reads from disk and from the network.
//!
//! Each function decodes its input, encodes the result, and panics if that doesn't round-trip.

use bytes::Bytes;
use prost::Message;
use tidelog_proto::v1;
use tidelog_proto::v1::raft_request::Body;

use super::fence::Recoveries;
use super::wire;
use crate::store::membership_codec;

/// Decodes the `recoveries` file, which lists the nodes that were declared lost.
///
/// # Errors
/// The input is malformed.
pub fn recoveries(bytes: &[u8]) -> Result<(), String> {
    let held = Recoveries::decode(bytes)?;
    assert_eq!(Recoveries::decode(held.encode().as_bytes()), Ok(held));
    Ok(())
}

/// Decodes a Raft group's membership, as stored in a log entry or a checkpoint.
///
/// # Errors
/// The input is malformed.
pub fn membership(mut bytes: &[u8]) -> Result<(), String> {
    let stored = membership_codec::decode_stored(&mut bytes).map_err(|err| err.to_string())?;
    let again = membership_codec::encode_stored(&stored);
    assert_eq!(membership_codec::decode_stored(&mut &again[..]), Ok(stored));
    Ok(())
}

/// Decodes a Raft request between brokers and returns its kind.
///
/// # Errors
/// The input is malformed.
pub fn request(bytes: &[u8]) -> Result<&'static str, String> {
    let request = v1::RaftRequest::decode(Bytes::copy_from_slice(bytes));
    match request.map_err(|err| err.to_string())?.body {
        Some(Body::Append(append)) => {
            let taken = wire::append_in(append).map_err(|err| err.to_string())?;
            let (sent_on, _) = wire::append_out(taken);
            assert!(wire::append_in(sent_on).is_ok(), "an accepted request must round-trip");
            Ok("append")
        }
        Some(Body::Vote(vote)) => {
            let taken = wire::vote_request_in(vote).map_err(|err| err.to_string())?;
            let sent_on = wire::vote_request_out(&taken);
            assert!(wire::vote_request_in(sent_on).is_ok(), "an accepted request must round-trip");
            Ok("vote")
        }
        Some(_) => Ok("another"),
        None => Ok("nothing"),
    }
}
