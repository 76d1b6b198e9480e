//! Fits a message's properties into one frame, because AMQP cannot split them.
//!
//! A record can have more headers than a consumer's `frame_max` allows: another protocol or a client
//! with larger frames wrote it, or it became a dead letter. A larger frame makes strict clients drop
//! the connection, and refusing the message would block the queue. So the consumer gets the message
//! without its largest headers, and is told how many are missing. The record keeps them all.

use bytes::Bytes;
use tidelog_amqp_wire::{Properties, Table, Value, properties_bytes_max};

pub(crate) const SHORT_STRING_BYTES_MAX: usize = 255;

/// The header with the number of headers that the broker has left out.
const OMITTED: &str = "x-tidelog-omitted-headers";

/// Encodes properties for a frame of `frame_bytes_max`. Without headers, they fit into any frame.
pub(crate) fn encode(mut properties: Properties, frame_bytes_max: usize) -> Bytes {
    let (encoded, bytes_max) = (properties.encode(), properties_bytes_max(frame_bytes_max));
    let headers = properties.headers.take().unwrap_or_default();
    if encoded.len() <= bytes_max && headers.iter().all(|(name, _)| is_encodable(name)) {
        return encoded;
    }
    properties.headers = Some([(OMITTED, Value::I64(0))].into_iter().collect());
    let room = bytes_max.saturating_sub(properties.encode().len());
    let mut kept = smallest_within(&headers, room);
    let omitted = headers.iter().count() - kept.iter().count();
    kept.insert(OMITTED, Value::I64(omitted as i64));
    properties.headers = Some(kept);
    properties.encode()
}

/// The most headers that fit into `room` bytes, in their original order.
fn smallest_within(headers: &Table, room: usize) -> Table {
    let sized = headers.iter().filter(|(name, _)| is_encodable(name)).enumerate();
    let mut sized = Vec::from_iter(sized.map(|(position, (name, value))| {
        (1 + name.len() + value.encode().len(), position, name, value)
    }));
    sized.sort_by_key(|(bytes, ..)| *bytes);
    let mut total = 0;
    sized.retain(|(bytes, ..)| {
        total += bytes;
        total <= room
    });
    sized.sort_unstable_by_key(|(_, position, ..)| *position);
    sized.into_iter().map(|(.., name, value)| (name, value.clone())).collect()
}

const fn is_encodable(name: &str) -> bool {
    name.len() <= SHORT_STRING_BYTES_MAX
}
