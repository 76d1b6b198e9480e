//! Encodes messages as pieces: what is small is copied together, and each large batch stays where it is.
//!
//! Protobuf takes the fields of a message in any order, so the batches follow what prost encodes of the rest.

use std::collections::VecDeque;
use std::mem::take;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::LARGE_BYTES;
use crate::v1;

/// A message of a stream that carries record batches.
pub trait Carrier: Message + Default + 'static {
    /// Adds the [`Message::encoded_len`] bytes of this message to `out`.
    fn scatter(self, out: &mut Pieces) {
        out.fields(&self);
    }
}

/// Encoded messages, in the pieces in which they are sent.
#[derive(Debug, Default)]
pub struct Pieces {
    closed: VecDeque<Bytes>,
    /// Behind those, and takes what is small.
    open: BytesMut,
    /// Room to make at the first small batch of a message: growing step by step would copy the others again.
    room: usize,
}

impl Pieces {
    /// Adds a message of `bytes` bytes, and gRPC's head before it.
    pub(super) fn push(&mut self, message: impl Carrier, bytes: u32) {
        const UNCOMPRESSED: u8 = 0;
        self.room = bytes as usize;
        self.open.put_u8(UNCOMPRESSED);
        self.open.put_u32(bytes);
        message.scatter(self);
    }

    /// Whether there is a piece that should not wait for more.
    pub(super) fn is_due(&self) -> bool {
        /// Smaller: more system calls. Larger: more answers are held for a client that reads none.
        const DUE_BYTES: usize = 32 * 1024;
        !self.closed.is_empty() || self.open.len() >= DUE_BYTES
    }

    /// Takes the first piece out.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        // Also when it is empty: a stream that rests holds no room.
        let open = || Some(take(&mut self.open).freeze()).filter(|open| !open.is_empty());
        self.closed.pop_front().or_else(open)
    }

    fn fields(&mut self, message: &impl Message) {
        message.encode(&mut self.open).expect("the buffer grows");
    }

    fn batch(&mut self, field: u32, batch: Bytes) {
        self.begin(field, batch.len());
        if batch.len() < LARGE_BYTES {
            self.open.reserve(take(&mut self.room));
            return self.open.extend_from_slice(&batch);
        }
        self.closed.extend([self.open.split().freeze(), batch]);
    }

    #[cfg(feature = "raft")]
    fn message(&mut self, field: u32, message: impl Carrier) {
        self.begin(field, message.encoded_len());
        message.scatter(self);
    }

    fn begin(&mut self, field: u32, bytes: usize) {
        encode_key(field, WireType::LengthDelimited, &mut self.open);
        encode_varint(bytes as u64, &mut self.open);
    }
}

impl Carrier for v1::ProduceRequest {
    fn scatter(mut self, out: &mut Pieces) {
        let batch = take(&mut self.batch);
        out.fields(&self);
        // What is empty is not encoded, unless it is repeated.
        if !batch.is_empty() {
            out.batch(4, batch);
        }
    }
}

impl Carrier for v1::ProduceResponse {}

impl Carrier for v1::FetchRequest {}

impl Carrier for v1::FetchResponse {
    fn scatter(mut self, out: &mut Pieces) {
        let batches = take(&mut self.batches);
        out.fields(&self);
        batches.into_iter().for_each(|batch| out.batch(1, batch));
    }
}

#[cfg(feature = "raft")]
mod between_brokers {
    use super::{Carrier, Pieces, take, v1};

    impl Carrier for v1::ExchangeRequest {
        fn scatter(mut self, out: &mut Pieces) {
            let requests = take(&mut self.requests);
            out.fields(&self);
            requests.into_iter().for_each(|request| out.message(2, request));
        }
    }

    impl Carrier for v1::RaftRequest {
        fn scatter(mut self, out: &mut Pieces) {
            match self.body.take() {
                Some(v1::raft_request::Body::Append(append)) => {
                    out.fields(&self);
                    out.message(3, append);
                }
                body => out.fields(&Self { body, ..self }),
            }
        }
    }

    impl Carrier for v1::AppendRequest {
        fn scatter(mut self, out: &mut Pieces) {
            let entries = take(&mut self.entries);
            out.fields(&self);
            entries.into_iter().for_each(|entry| out.message(4, entry));
        }
    }

    impl Carrier for v1::RaftEntry {
        fn scatter(mut self, out: &mut Pieces) {
            let parts = take(&mut self.parts);
            out.fields(&self);
            parts.into_iter().for_each(|part| out.batch(7, part));
        }
    }

    impl Carrier for v1::ExchangeResponse {}
}
