//! The AMQP 0-9-1 front end. `docs/amqp.md` lists its differences from RabbitMQ.
//!
//! One task serves each connection. After the `handshake`, `connection` handles one event at a time:
//! a frame, the records of a consumer, or the result of a publish. It passes each to its `channel`,
//! which calls [`tidelog_queues`]. `transport` reads and writes the socket, `message` converts
//! between messages and records, and `arguments` between declarations and settings.
//!
//! # Invariants
//!
//! - A publish is confirmed only when all its copies are on disk at a quorum. Without confirms, a
//!   failed publish closes its channel, and closing waits for the pending ones.
//! - A transaction has no effect before its commit. The commit is confirmed only when its messages,
//!   and after them its acks, are on disk at a quorum.
//! - A channel's messages enter each queue in the order in which they were published.
//! - A method that reports on a queue sees the connection's earlier publishes and the channel's acks.
//! - A message is acked automatically only after it has been written to the socket.
//! - No frame exceeds the negotiated `frame_max` (`header_frame`).

mod arguments;
mod bindings;
mod channel;
mod connection;
mod extra_keys;
mod fault;
mod handshake;
mod header_frame;
mod message;
mod transaction_memory;
mod transport;

pub use connection::serve;
pub use message::text_record;
