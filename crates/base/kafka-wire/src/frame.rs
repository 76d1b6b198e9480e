//! Whole requests and responses: their headers, and the choice of a decoder by API and version.

use bytes::Bytes;

use crate::decoder::{DecodeError, Decoder, ELEMENTS_MAX};
use crate::encoder::{Encoder, Frame};
use crate::wire::Wire;
use crate::{ApiKey, Call, Message, Request};

/// The header of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The version of the API.
    pub version: i16,
    /// The id that the broker copies into the response, so the client can match it to the request.
    pub correlation_id: i32,
    /// The name that the client gives itself. Null is read as empty.
    pub client_id: String,
}

/// A decoded request.
#[derive(Debug)]
pub struct Decoded {
    /// The header.
    pub header: Header,
    /// The body.
    pub request: Request,
    /// An estimate of the memory that serving the request needs, apart from its frame, in bytes.
    pub memory: usize,
}

/// Why a frame is not a request that the broker can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The header is malformed.
    #[error("malformed request header: {0}")]
    Header(#[from] DecodeError),
    /// The broker does not implement the API.
    #[error("unsupported API key {0}")]
    UnsupportedApi(i16),
    /// The broker does not implement this version of the API.
    #[error("unsupported version {version} of {api}")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// The requested version.
        version: i16,
        /// The request's correlation id. It is needed because the broker responds to `ApiVersions`
        /// even if the version is unsupported.
        correlation_id: i32,
    },
    /// The body is malformed.
    #[error("malformed {api} request of version {version}: {problem}")]
    Body {
        /// The API.
        api: ApiKey,
        /// The requested version.
        version: i16,
        /// What is wrong.
        problem: DecodeError,
    },
}

/// Decodes a request from a frame without its size prefix. Like Kafka, it ignores bytes after the
/// body, which some releases of librdkafka send.
///
/// # Errors
/// See [`RequestError`].
pub fn decode_request(frame: Bytes) -> Result<Decoded, RequestError> {
    let mut from = Decoder::new(frame, ELEMENTS_MAX);
    let (key, version) = (i16::read(&mut from)?, i16::read(&mut from)?);
    let correlation_id = i32::read(&mut from)?;
    let api = ApiKey::from_number(key).ok_or(RequestError::UnsupportedApi(key))?;
    if !api.versions().contains(&version) {
        return Err(RequestError::UnsupportedVersion { api, version, correlation_id });
    }
    // The client id has an `i16` length prefix even in flexible versions, so read it before
    // switching the decoder to the request's version.
    let client_id = Option::<String>::read(&mut from)?.unwrap_or_default();
    (from.version, from.is_flexible) = (version, api.is_flexible(version));
    from.tagged_fields(&mut |_, _| Ok(()))?;
    let request = Request::read(api, &mut from);
    let request = request.map_err(|problem| RequestError::Body { api, version, problem })?;
    let header = Header { version, correlation_id, client_id };
    Ok(Decoded { header, request, memory: from.memory() })
}

/// The client id in the header of a request, also of one that cannot be decoded.
#[must_use]
pub fn client_id(frame: Bytes) -> Option<String> {
    let mut from = Decoder::new(frame, 0);
    // Skip the API key, the version and the correlation id.
    i64::read(&mut from).and_then(|_| Wire::read(&mut from)).ok()?
}

/// Encodes a response.
pub fn encode_response<M: Message>(correlation_id: i32, version: i16, response: &M) -> Frame {
    let mut to = Encoder::default();
    correlation_id.write(&mut to);
    (to.version, to.is_flexible) = (version, M::API.is_flexible(version));
    if has_header_tags(M::API) {
        to.tagged_fields(&[]);
    }
    response.write(&mut to);
    to.finish()
}

/// Encodes a SASL message without a header, as it is sent after version 0 of `SaslHandshake`.
#[must_use]
pub fn encode_bare(message: &[u8]) -> Frame {
    let mut to = Encoder::default();
    to.put(message);
    to.finish()
}

/// Encodes a request, as a client does.
pub fn encode_request<C: Call>(
    correlation_id: i32,
    version: i16,
    client_id: &str,
    request: &C,
) -> Frame {
    let mut to = Encoder::default();
    C::API.number().write(&mut to);
    version.write(&mut to);
    correlation_id.write(&mut to);
    client_id.to_owned().write(&mut to);
    (to.version, to.is_flexible) = (version, C::API.is_flexible(version));
    to.tagged_fields(&[]);
    request.write(&mut to);
    to.finish()
}

/// Decodes the correlation id and the response in a frame without its size prefix, as a client
/// does.
///
/// # Errors
/// If the frame is malformed.
pub fn decode_response<M: Message>(version: i16, frame: Bytes) -> Result<(i32, M), DecodeError> {
    decode_response_within(version, frame, usize::MAX)
}

/// Like [`decode_response`], for a broker that is not trusted.
///
/// # Errors
/// If the response is malformed, or has more than `elements_max` array elements in all.
pub fn decode_response_within<M: Message>(
    version: i16,
    frame: Bytes,
    elements_max: usize,
) -> Result<(i32, M), DecodeError> {
    let mut from = Decoder::new(frame, elements_max);
    let correlation_id = i32::read(&mut from)?;
    (from.version, from.is_flexible) = (version, M::API.is_flexible(version));
    if has_header_tags(M::API) {
        from.tagged_fields(&mut |_, _| Ok(()))?;
    }
    Ok((correlation_id, M::read(&mut from)?))
}

/// Whether the API's response header has tagged fields in flexible versions (KIP-482). The
/// `ApiVersions` response header never has them, because a client must read it before it knows
/// which versions the broker supports (KIP-511).
fn has_header_tags(api: ApiKey) -> bool {
    api != ApiKey::ApiVersions
}
