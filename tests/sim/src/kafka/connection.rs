//! One connection to a broker's Kafka listener.

use std::io;

use bytes::{Buf, Bytes};
use tidelog_client::{BoxedIo, Connector};
use tidelog_kafka_wire::{Call, Message, decode_response, encode_request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::network::HostNetwork;

/// No response in a simulation comes near this size.
const RESPONSE_BYTES_MAX: u32 = 64 << 20;

/// Why a connection is of no further use.
#[derive(Debug)]
pub(super) enum Broken {
    /// The broker closed it, or the network failed.
    Lost(io::Error),
    /// The broker violated the protocol.
    Malformed(String),
}

impl From<io::Error> for Broken {
    fn from(err: io::Error) -> Self {
        Self::Lost(err)
    }
}

/// A connection on which several requests may be in flight.
pub(super) struct Connection {
    io: BoxedIo,
    client_id: String,
    /// The correlation id of the next request.
    sent: i32,
    /// The correlation id of the next response.
    received: i32,
}

impl Connection {
    pub(super) async fn open(
        network: &HostNetwork,
        address: &str,
        client_id: &str,
    ) -> Result<Self, Broken> {
        let io = network.connect(address.to_owned()).await?;
        Ok(Self { io, client_id: client_id.to_owned(), sent: 0, received: 0 })
    }

    pub(super) async fn send(&mut self, version: i16, request: &impl Call) -> Result<(), Broken> {
        let mut frame = encode_request(self.sent, version, &self.client_id, request);
        self.sent += 1;
        Ok(self.io.write_all(&frame.copy_to_bytes(frame.remaining())).await?)
    }

    /// Receives the response to the oldest request in flight.
    pub(super) async fn receive<M: Message>(&mut self, version: i16) -> Result<M, Broken> {
        let malformed = |what| Broken::Malformed(format!("{} v{version}: {what}", M::API));
        let size = self.io.read_u32().await?;
        if size > RESPONSE_BYTES_MAX {
            return Err(malformed(format!("the frame has {size} bytes")));
        }
        let mut frame = vec![0; size as usize];
        self.io.read_exact(&mut frame).await?;
        let (id, response) = decode_response(version, Bytes::from(frame))
            .map_err(|err| malformed(err.to_string()))?;
        if id != self.received {
            return Err(malformed(format!("correlation id {id} instead of {}", self.received)));
        }
        self.received += 1;
        Ok(response)
    }
}
