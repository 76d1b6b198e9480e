//! A minimal, blocking Kafka client that sends one request at a time to one broker.

use std::io::{self, Read};
use std::net::TcpStream;

use bytes::Buf;
use tidelog_kafka_wire::{Call, decode_response, encode_request};

use crate::stage::WAIT_MAX;

/// A connection to a broker's Kafka listener.
pub(crate) struct KafkaClient {
    stream: TcpStream,
    correlation_id: i32,
}

impl KafkaClient {
    pub(crate) fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, correlation_id: 0 }
    }

    /// Sends `request` in `version` and waits for the response.
    pub(crate) fn call<C: Call>(&mut self, version: i16, request: &C) -> C::Response {
        self.send(version, request);
        self.receive::<C>(version)
    }

    pub(crate) fn send<C: Call>(&mut self, version: i16, request: &C) {
        self.correlation_id += 1;
        let frame = encode_request(self.correlation_id, version, "e2e", request);
        io::copy(&mut frame.reader(), &mut self.stream).unwrap();
    }

    pub(crate) fn receive<C: Call>(&mut self, version: i16) -> C::Response {
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).unwrap();
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        self.stream.read_exact(&mut frame).unwrap();
        let (correlation_id, response) = decode_response(version, frame.into()).unwrap();
        assert_eq!(correlation_id, self.correlation_id);
        response
    }
}
