//! The wire protocol of AMQP 0-9-1, with RabbitMQ's extensions. This crate does no I/O.
//!
//! ```text
//! frame      type u8 | channel u16 | size u32 | payload | 0xCE
//! method     class u16 | method u16 | arguments
//! header     class u16 | 0 u16 | body size u64 | property flags u16 | properties
//! body       bytes
//! ```
//!
//! Field tables use RabbitMQ's type codes, as all clients do, and not those of the specification.
//!
//! # Invariants
//!
//! - Decoding never panics. It allocates in proportion to the frame, and tables nest at most
//!   [`DEPTH_MAX`] deep.
//! - Encoding never fails. A short string is cut at 255 bytes.

mod frame;
mod method;
mod properties;
mod reply_code;
mod table;
#[cfg(test)]
mod tests;
mod wire;

pub use frame::{
    FRAME_BYTES_MIN, Frame, PROTOCOL_HEADER, Payload, properties_bytes_max, write_content,
    write_heartbeat,
};
pub use method::Method;
pub use properties::Properties;
pub use reply_code::ReplyCode;
pub use table::{DEPTH_MAX, Table, Value};
pub use wire::DecodeError;
