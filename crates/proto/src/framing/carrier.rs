//! Encodes messages as a sequence of buffers. Small fields are copied into a shared buffer, and
//! each large batch is passed on without a copy.
//!
//! Protobuf allows fields in any order, so prost encodes the other fields first and the batches
//! follow. The field numbers in this file must match the `.proto` files.

use std::collections::VecDeque;
use std::mem::take;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tidelog_types::batch::SharedBatch;

use super::LARGE_BYTES;
use crate::v1;

/// A protobuf message on a gRPC stream that carries record batches, such as `Produce` or `Fetch`.
pub trait Carrier: Message + Default + 'static {
    /// Encodes the message into `out`. This must add exactly [`Message::encoded_len`] bytes.
    fn scatter(self, out: &mut Pieces) {
        out.fields(&self);
    }
}

/// A message that can be sent: a [`Carrier`], or another form of one.
pub trait Outbound: 'static {
    /// The number of bytes that [`Outbound::send_into`] adds.
    fn encoded_bytes(&self) -> usize;

    /// Encodes the message into `out`.
    fn send_into(self, out: &mut Pieces);
}

impl<M: Carrier> Outbound for M {
    fn encoded_bytes(&self) -> usize {
        self.encoded_len()
    }

    fn send_into(self, out: &mut Pieces) {
        self.scatter(out);
    }
}

/// A `FetchResponse` whose batches are as the log holds them. A cached batch lacks its base offset
/// and leader epoch, so the protobuf message would need a copy of it.
#[derive(Clone, Debug)]
pub struct SharedFetchResponse {
    fields: v1::FetchResponse,
    batches: Vec<SharedBatch>,
}

impl SharedFetchResponse {
    /// A response that has `batches` after those of `fields`.
    #[must_use]
    pub const fn new(fields: v1::FetchResponse, batches: Vec<SharedBatch>) -> Self {
        Self { fields, batches }
    }
}

impl Outbound for SharedFetchResponse {
    fn encoded_bytes(&self) -> usize {
        let field_bytes = |batch: &SharedBatch| {
            key_len(FETCHED_BATCH) + encoded_len_varint(batch.size() as u64) + batch.size()
        };
        self.fields.encoded_len() + self.batches.iter().map(field_bytes).sum::<usize>()
    }

    fn send_into(self, out: &mut Pieces) {
        self.fields.scatter(out);
        for batch in self.batches {
            let (stamp, rest) = batch.into_stamp_and_rest();
            out.batch_in_parts(FETCHED_BATCH, &stamp, rest);
        }
    }
}

/// The number of the field `FetchResponse.batches`.
const FETCHED_BATCH: u32 = 1;

/// A queue of encoded buffers that are waiting to be sent.
#[derive(Debug, Default)]
pub struct Pieces {
    closed: VecDeque<Bytes>,
    /// The buffer that small fields are still being appended to. It is sent after the finished
    /// buffers in `closed`.
    open: BytesMut,
    /// How many bytes to reserve in `open` when a message's first small batch is copied into it.
    /// Reserving once avoids reallocations, which would copy the earlier batches again.
    capacity: usize,
}

impl Pieces {
    /// Appends the gRPC message prefix, followed by a message whose encoded length is `bytes`.
    pub(super) fn push(&mut self, message: impl Outbound, bytes: u32) {
        const UNCOMPRESSED: u8 = 0;
        self.capacity = bytes as usize;
        self.open.put_u8(UNCOMPRESSED);
        self.open.put_u32(bytes);
        message.send_into(self);
    }

    /// Whether enough is buffered that it should be sent before more messages are encoded.
    pub(super) fn is_due(&self) -> bool {
        /// The buffered size at which to send. A lower value means more system calls. A higher one
        /// buffers more responses for a client that has stopped reading.
        const DUE_BYTES: usize = 32 * 1024;
        !self.closed.is_empty() || self.open.len() >= DUE_BYTES
    }

    /// Removes and returns the next buffer to send.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        // Replace `open` with a new buffer even if it holds no bytes, so that an idle stream frees
        // the memory allocated for it.
        let open = || Some(take(&mut self.open).freeze()).filter(|open| !open.is_empty());
        self.closed.pop_front().or_else(open)
    }

    fn fields(&mut self, message: &impl Message) {
        message.encode(&mut self.open).expect("the buffer grows");
    }

    fn batch(&mut self, field: u32, batch: Bytes) {
        self.batch_in_parts(field, &[], batch);
    }

    /// Appends a batch that consists of a short `head` and `rest`.
    fn batch_in_parts(&mut self, field: u32, head: &[u8], rest: Bytes) {
        self.begin(field, head.len() + rest.len());
        self.open.extend_from_slice(head);
        if rest.len() < LARGE_BYTES {
            self.open.reserve(take(&mut self.capacity));
            return self.open.extend_from_slice(&rest);
        }
        self.closed.extend([self.open.split().freeze(), rest]);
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
        // Skip an empty batch, because proto3 does not encode an empty field unless it is an
        // element of a repeated field.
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
        batches.into_iter().for_each(|batch| out.batch(FETCHED_BATCH, batch));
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
