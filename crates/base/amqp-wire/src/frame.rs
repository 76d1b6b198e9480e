//! Splits a byte stream into frames, and writes frames (section 4.2.3).

use bytes::{Buf, Bytes, BytesMut};

use crate::Method;
use crate::wire::{DecodeError, Reader, Wire, Writer};

/// The first bytes that a client sends. A server responds with them to any other protocol.
pub const PROTOCOL_HEADER: [u8; 8] = *b"AMQP\x00\x00\x09\x01";

/// The lowest limit on the size of frames that a peer may negotiate.
pub const FRAME_BYTES_MIN: usize = 4_096;

const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;
const HEARTBEAT: u8 = 8;
const END: u8 = 0xCE;

/// The bytes before a frame's payload, and those together with its end marker.
const HEAD_BYTES: usize = 7;
const OVERHEAD_BYTES: usize = HEAD_BYTES + 1;

/// The bytes of a content header before its properties.
const CONTENT_HEAD_BYTES: usize = 12;

/// The only class whose methods carry content.
const BASIC: u16 = 60;

/// A frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Its channel, or 0 for the connection.
    pub channel: u16,
    /// Its content.
    pub payload: Payload,
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// A method.
    Method(Method),
    /// The size of a message's body, and its encoded [`Properties`](crate::Properties).
    Header(u64, Bytes),
    /// A part of a message's body.
    Body(Bytes),
    /// A heartbeat.
    Heartbeat,
}

impl Frame {
    /// Removes the first frame from `buffer`, or returns `None` if it is incomplete.
    ///
    /// # Errors
    /// If the frame is malformed. One that exceeds `bytes_max` fails before its payload arrives.
    pub fn split_from(
        buffer: &mut BytesMut,
        bytes_max: usize,
    ) -> Result<Option<Self>, DecodeError> {
        let Some(mut head) = buffer.get(..HEAD_BYTES) else { return Ok(None) };
        let (kind, channel, size) = (head.get_u8(), head.get_u16(), head.get_u32());
        if ![METHOD, HEADER, BODY, HEARTBEAT].contains(&kind) {
            return Err(DecodeError::Framing("its type is unknown"));
        }
        // Like RabbitMQ, tolerate clients that don't count the overhead against the limit.
        if u64::from(size) > bytes_max as u64 {
            return Err(DecodeError::TooLarge(u64::from(size) + OVERHEAD_BYTES as u64, bytes_max));
        }
        let end = HEAD_BYTES + size as usize;
        match buffer.get(end) {
            None => return Ok(None),
            Some(&END) => {}
            Some(_) => return Err(DecodeError::Framing("it lacks the end marker")),
        }
        let payload = buffer.split_to(end + 1).freeze().slice(HEAD_BYTES..end);
        Ok(Some(Self { channel, payload: Payload::decode(kind, payload)? }))
    }
}

impl Payload {
    fn decode(kind: u8, bytes: Bytes) -> Result<Self, DecodeError> {
        let mut from = Reader::new(bytes, 0);
        match kind {
            METHOD => from.read().and_then(|method| from.finish(Self::Method(method))),
            HEADER => match (from.read::<u16>()?, from.read::<u16>()?, from.read()?) {
                (BASIC, _, body_bytes) => Ok(Self::Header(body_bytes, from.rest)),
                _ => Err(DecodeError::Syntax("only the class basic has content")),
            },
            BODY => Ok(Self::Body(from.rest)),
            _ => from.finish(Self::Heartbeat),
        }
    }
}

impl Method {
    /// Appends the method's frame to `out`.
    pub fn write_frame(&self, channel: u16, out: &mut BytesMut) {
        write_frame(out, METHOD, channel, |to| self.write(to));
    }
}

/// The most bytes of encoded properties that fit into a frame. Unlike a body, they cannot be split.
#[must_use]
pub fn properties_bytes_max(frame_bytes_max: usize) -> usize {
    frame_bytes_max.max(FRAME_BYTES_MIN) - OVERHEAD_BYTES - CONTENT_HEAD_BYTES
}

/// Appends the frames of a message that follow its method. `properties` are encoded, and should not
/// exceed [`properties_bytes_max`].
pub fn write_content(
    out: &mut BytesMut,
    channel: u16,
    properties: &[u8],
    body: &[u8],
    frame_bytes_max: usize,
) {
    write_frame(out, HEADER, channel, |to| {
        BASIC.write(to);
        0_u16.write(to);
        (body.len() as u64).write(to);
        to.put(properties);
    });
    for part in body.chunks(frame_bytes_max.max(FRAME_BYTES_MIN) - OVERHEAD_BYTES) {
        write_frame(out, BODY, channel, |to| to.put(part));
    }
}

/// Appends a heartbeat frame to `out`.
pub fn write_heartbeat(out: &mut BytesMut) {
    write_frame(out, HEARTBEAT, 0, |_| {});
}

fn write_frame(out: &mut BytesMut, kind: u8, channel: u16, payload: impl FnOnce(&mut Writer<'_>)) {
    let to = &mut Writer::new(out);
    kind.write(to);
    channel.write(to);
    to.sized(payload);
    END.write(to);
}
