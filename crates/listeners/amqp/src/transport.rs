//! Reads frames from a connection, and writes frames and heartbeats to it.

use std::sync::Mutex;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tidelog_amqp_wire::{
    FRAME_BYTES_MIN, Frame, Method, PROTOCOL_HEADER, write_content, write_heartbeat,
};
use tidelog_listener::{BoxedIo, limits};
use tidelog_queues::{Action, Held};
use tidelog_types::sync::MutexExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::fault::Ended;

/// How long a client may keep a message without acking it by default, as in RabbitMQ.
pub(crate) const ACK_TIMEOUT: Duration = Duration::from_secs(30 * 60);

const READ_BYTES: usize = 64 << 10;

/// The reading half of a connection.
pub(crate) struct Frames {
    io: ReadHalf<BoxedIo>,
    buffer: BytesMut,
    pub(crate) bytes_max: usize,
    /// When the client last sent anything.
    pub(crate) heard_at: Instant,
}

impl Frames {
    pub(crate) fn new(io: ReadHalf<BoxedIo>) -> Self {
        Self { io, buffer: BytesMut::new(), bytes_max: FRAME_BYTES_MIN, heard_at: Instant::now() }
    }

    /// Reads the client's protocol header, and returns whether it is that of AMQP 0-9-1.
    pub(crate) async fn speaks_our_protocol(&mut self) -> Result<bool, Ended> {
        while self.buffer.len() < PROTOCOL_HEADER.len() {
            self.fill().await?;
        }
        Ok(self.buffer.split_to(PROTOCOL_HEADER.len())[..] == PROTOCOL_HEADER)
    }

    /// Returns the next frame. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Frame, Ended> {
        loop {
            if let Some(frame) = Frame::split_from(&mut self.buffer, self.bytes_max)? {
                return Ok(frame);
            }
            self.fill().await?;
        }
    }

    /// Discards everything until the client closes the socket.
    pub(crate) async fn drain(&mut self) {
        while self.fill().await.is_ok() {
            self.buffer.clear();
        }
    }

    async fn fill(&mut self) -> Result<(), Ended> {
        if self.buffer.capacity() - self.buffer.len() < FRAME_BYTES_MIN {
            self.buffer.reserve(READ_BYTES);
        }
        match self.io.read_buf(&mut self.buffer).await {
            Ok(0) => Err(Ended::Broken("the client closed the socket".to_owned())),
            Ok(_) => {
                self.heard_at = Instant::now();
                Ok(())
            }
            Err(err) => Err(Ended::Broken(err.to_string())),
        }
    }
}

/// The frames that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    state: Mutex<Unwritten>,
    filled: Notify,
    emptied: Notify,
}

#[derive(Debug, Default)]
struct Unwritten {
    bytes: BytesMut,
    /// The messages in `bytes` that are acked automatically.
    acks: Vec<Held>,
    /// The size of the buffer that the writer has taken.
    writing: usize,
    frame_bytes_max: usize,
    heartbeat: Option<Duration>,
    is_closed: bool,
}

impl Outbox {
    pub(crate) fn tune(&self, frame_bytes_max: usize, heartbeat: Option<Duration>) {
        self.change(|state| {
            (state.frame_bytes_max, state.heartbeat) = (frame_bytes_max, heartbeat)
        });
    }

    pub(crate) fn push_protocol_header(&self) {
        self.change(|state| state.bytes.extend_from_slice(&PROTOCOL_HEADER));
    }

    pub(crate) fn push(&self, channel: u16, method: &Method) {
        self.change(|state| method.write_frame(channel, &mut state.bytes));
    }

    pub(crate) fn push_message(
        &self,
        channel: u16,
        method: &Method,
        properties: &[u8],
        body: &[u8],
    ) {
        self.change(|state| {
            method.write_frame(channel, &mut state.bytes);
            write_content(&mut state.bytes, channel, properties, body, state.frame_bytes_max);
        });
    }

    /// Acks a message once everything that was pushed so far has been written.
    pub(crate) fn ack_when_written(&self, held: Held) {
        self.change(|state| state.acks.push(held));
    }

    /// Makes the writer end after the frames that it has. Later frames are dropped.
    pub(crate) fn close(&self) {
        self.change(|state| state.is_closed = true);
    }

    pub(crate) fn len(&self) -> usize {
        self.state.locked().bytes.len()
    }

    /// Like [`Self::len`], with the frames that the writer has taken.
    pub(crate) fn memory(&self) -> usize {
        let state = self.state.locked();
        state.bytes.len() + state.writing
    }

    /// Completes when the writer has taken frames.
    pub(crate) async fn emptied(&self) {
        self.emptied.notified().await;
    }

    /// Writes frames until the outbox is closed, and heartbeats while there are none.
    pub(crate) async fn write(&self, mut io: WriteHalf<BoxedIo>) -> std::io::Result<()> {
        loop {
            let (mut bytes, acks, heartbeat, is_closed) = {
                let state = &mut *self.state.locked();
                state.writing = state.bytes.len();
                (
                    std::mem::take(&mut state.bytes),
                    std::mem::take(&mut state.acks),
                    state.heartbeat,
                    state.is_closed,
                )
            };
            self.emptied.notify_one();
            while bytes.has_remaining() {
                // A consumer may stop reading for as long as it may keep a message.
                if timeout(crate::channel::ACK_TIMEOUT, io.write_buf(&mut bytes)).await?? == 0 {
                    return Err(std::io::ErrorKind::WriteZero.into());
                }
            }
            timeout(crate::channel::ACK_TIMEOUT, io.flush()).await??;
            drop(bytes);
            self.state.locked().writing = 0;
            acks.into_iter().for_each(|held| held.settle(Action::Ack));
            if is_closed {
                return timeout(limits::HANDSHAKE_TIMEOUT, io.shutdown()).await?;
            }
            match heartbeat {
                Some(interval) if timeout(interval / 2, self.filled.notified()).await.is_err() => {
                    write_heartbeat(&mut self.state.locked().bytes);
                }
                Some(_) => {}
                None => self.filled.notified().await,
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut Unwritten)) {
        let mut state = self.state.locked();
        if !state.is_closed {
            change(&mut state);
        }
        drop(state);
        self.filled.notify_one();
    }
}
