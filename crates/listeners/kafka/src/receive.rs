//! Reads request frames from a connection, within the broker's memory budget.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tidelog_kafka_wire::RequestError;
use tidelog_listener::limits::{self, Backoff};
use tidelog_listener::{ClientMemory, Core, FrameMemory, Limit, Reservation};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::time::{Instant, timeout, timeout_at};

/// The start of a request up to this size is part of a connection's own cost.
const FREE_BYTES: usize = 4 << 10;

/// An allocation up to this size comes from `limits.client_bytes`, so that it never waits behind the
/// larger ones in `limits.receive_bytes`.
const SMALL_BYTES: usize = 512 << 10;

/// Thousands of connections can wait for memory at once, so they must not all keep polling quickly.
const MEMORY_BACKOFF: Backoff =
    Backoff::between(Duration::from_millis(1), Duration::from_millis(256));

/// Why the broker closes a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Closed {
    /// The connection broke.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The client sent something that the broker cannot serve.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// A request failed, and its response cannot carry the error, so the broker disconnects.
    #[error("{0}")]
    Failed(String),
}

/// What is wrong with a client's request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the request claims {size} bytes, but the limit is {max}{}", guess_protocol(*size))]
    Size { size: u32, max: usize },
    #[error("the connection ended after {received} bytes of a request")]
    Truncated { received: usize },
    #[error("the request did not arrive completely within {:?}", limits::MESSAGE_TIMEOUT)]
    Slow,
    #[error("timed out waiting for {0} bytes of memory for a request (limits.receive_bytes)")]
    Memory(usize),
    #[error("{0}{advice}", advice = advise(.0))]
    Request(#[from] RequestError),
}

/// Says what to change in a client that is set up for a Kafka older than 0.11.
fn advise(err: &RequestError) -> &'static str {
    match err {
        RequestError::UnsupportedVersion { api, version, .. }
            if version < api.versions().start() =>
        {
            ": upgrade the client, or set its protocol version to that of Kafka 0.11 or newer"
        }
        _ => "",
    }
}

/// Names the protocol that a client speaks if it connected to the wrong port.
fn guess_protocol(size: u32) -> &'static str {
    match &size.to_be_bytes() {
        [0x16, 0x03, ..] => ": the client seems to use TLS, but this listener is plaintext",
        b"PRI " => ": the client seems to use gRPC, but this is the Kafka listener",
        b"GET " | b"POST" | b"HEAD" => {
            ": the client seems to use HTTP, but this is the Kafka listener"
        }
        _ => "",
    }
}

/// A complete request.
pub(crate) struct Received {
    pub(crate) frame: Bytes,
    /// Keep this while the frame is in memory.
    pub(crate) memory: Reservation,
    /// While this is held, other connections wait before they read their requests.
    pub(crate) turn: Option<FrameMemory>,
}

/// The incoming half of a connection.
pub(crate) struct Frames<R> {
    core: Arc<Core>,
    memory: Arc<ClientMemory>,
    io: BufReader<R>,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(crate) fn new(core: Arc<Core>, memory: Arc<ClientMemory>, io: R) -> Self {
        Self { core, memory, io: BufReader::new(io) }
    }

    /// Waits for the first byte of the next request. Returns `false` if the client has closed the
    /// connection or left it idle for too long. Cancel safe.
    pub(crate) async fn has_next(&mut self) -> io::Result<bool> {
        match timeout(limits::KAFKA_IDLE_TIMEOUT, self.io.fill_buf()).await {
            Ok(buffered) => Ok(!buffered?.is_empty()),
            Err(_) => Ok(false),
        }
    }

    /// Reads a frame of at most `bytes_max` bytes, without its size prefix.
    pub(crate) async fn next(&mut self, bytes_max: usize) -> Result<Received, Closed> {
        let deadline = Instant::now() + limits::MESSAGE_TIMEOUT;
        let mut prefix = BytesMut::new();
        self.fill(&mut prefix, size_of::<u32>(), deadline).await?;
        let size = u32::from_be_bytes(*prefix.first_chunk().expect("the prefix is complete"));
        let budget = self.core.config().limits.receive_bytes.bytes();
        let max = limits::KAFKA_REQUEST_BYTES_MAX.min(budget).min(bytes_max);
        if size as usize > max {
            return Err(Rejection::Size { size, max }.into());
        }
        // Reserve the memory in steps. Otherwise a client could tie up a whole budget by sending only
        // size prefixes.
        let (size, mut frame) = (size as usize, BytesMut::new());
        self.fill(&mut frame, size.min(FREE_BYTES), deadline).await?;
        let mut start = None;
        if size > FREE_BYTES {
            let bytes = size.min(SMALL_BYTES);
            let permit = timeout(limits::MESSAGE_TIMEOUT, self.memory.frame(bytes as u32)).await;
            start = Some(permit.map_err(|_| {
                Closed::Failed("no memory for a request (limits.client_bytes)".to_owned())
            })?);
            self.fill(&mut frame, bytes, Instant::now() + limits::MESSAGE_TIMEOUT).await?;
        }
        let memory = reserve_single(&self.core, &self.memory, size).await?;
        let turn = start.map(FrameMemory::into_turn);
        self.fill(&mut frame, size, Instant::now() + limits::MESSAGE_TIMEOUT).await?;
        Ok(Received { frame: frame.freeze(), memory, turn })
    }

    /// Reads until `buffer` has `len` bytes.
    async fn fill(
        &mut self,
        buffer: &mut BytesMut,
        len: usize,
        deadline: Instant,
    ) -> Result<(), Closed> {
        buffer.reserve(len - buffer.len());
        while buffer.len() < len {
            let missing = len - buffer.len();
            let read = timeout_at(deadline, self.io.read_buf(&mut buffer.limit(missing))).await;
            if read.map_err(|_| Rejection::Slow)?? == 0 {
                return Err(Rejection::Truncated { received: buffer.len() }.into());
            }
        }
        Ok(())
    }
}

/// Like [`reserve`], for a buffer that a connection has only one of. A small one is part of the
/// connection's own cost, so heartbeats continue when the memory is used up.
pub(crate) async fn reserve_single(
    core: &Core,
    own: &ClientMemory,
    bytes: usize,
) -> Result<Reservation, Closed> {
    if bytes <= FREE_BYTES {
        Ok(core.receive_memory(own.account()))
    } else {
        reserve(core, own, bytes).await
    }
}

/// Reserves `bytes`. If `limits.receive_bytes` is exhausted, a large reservation waits, and the broker
/// stops reading from the connection, which applies backpressure to the client.
pub(crate) async fn reserve(
    core: &Core,
    own: &ClientMemory,
    bytes: usize,
) -> Result<Reservation, Closed> {
    if bytes <= SMALL_BYTES {
        let held = own.account().wait_for_room(&[Limit::ClientBytes], || own.hold(bytes)).await;
        return held.map_err(|error| Closed::Failed(error.message));
    }
    let mut memory = core.receive_memory(own.account());
    let (mut backoff, deadline) = (MEMORY_BACKOFF, Instant::now() + limits::MESSAGE_TIMEOUT);
    if memory.grow(bytes) {
        return Ok(memory);
    }
    core.limits().report(Limit::ReceiveBytes, None);
    while !memory.grow(bytes) {
        if !backoff.wait(deadline).await {
            return Err(Rejection::Memory(bytes).into());
        }
    }
    Ok(memory)
}
