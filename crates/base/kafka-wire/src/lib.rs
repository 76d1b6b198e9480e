//! Kafka's wire protocol: frames, API versions and messages. This crate does no I/O.
//!
//! ```text
//! request   size i32 | api key i16 | version i16 | correlation id i32 | client id | [tags] | body
//! response  size i32 | correlation id i32 | [tags] | body
//! ```
//!
//! From an API's first *flexible* version on (KIP-482), lengths are varints, and headers and structs
//! end with tagged fields. Each file in [`messages`] declares the fields of one API and the versions
//! that have them. One macro derives the struct, its decoder and its encoder from that declaration.
//! Fields have the names that the [protocol guide](https://kafka.apache.org/protocol) gives them.
//!
//! # Invariants
//!
//! - Decoding never panics, and never allocates for an array that the frame cannot hold. A request
//!   has at most [`ELEMENTS_MAX`] array elements in all.
//! - Encoding never fails. A field that the version lacks is left out.
//! - Record batches are not copied in either direction.

mod api;
pub mod code;
mod decoder;
mod encoder;
mod frame;
pub mod messages;
mod old_fields;
#[cfg(test)]
mod sample;
mod schema;
#[cfg(test)]
mod tests;
mod wire;

pub use api::{ApiKey, Call, Message, Request};
pub use decoder::{DecodeError, ELEMENTS_MAX};
pub use encoder::Frame;
pub use frame::client_id;
pub use frame::{
    Decoded, Header, RequestError, decode_request, decode_response, decode_response_within,
    encode_bare, encode_request, encode_response,
};
pub use wire::{Float, Records, Uuid};
