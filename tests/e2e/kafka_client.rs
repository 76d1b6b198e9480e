//! A minimal, blocking Kafka client that sends one request at a time to one broker.

use std::io::{self, Read};
use std::net::TcpStream;

use bytes::Buf;
use tidelog_kafka_wire::messages::FetchRequest;
use tidelog_kafka_wire::messages::fetch::{FetchPartition, FetchTopic};
use tidelog_kafka_wire::{Call, decode_response, encode_request};

use crate::stage::WAIT_MAX;

const FETCH_VERSION: i16 = 4;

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

    /// The high watermark that a fetch from the first partition reports, or `None` after an error.
    pub(crate) fn high_watermark(&mut self, topic: &str) -> Option<i64> {
        self.ask_high_watermark(topic);
        self.receive_high_watermark()
    }

    pub(crate) fn ask_high_watermark(&mut self, topic: &str) {
        let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        self.send(FETCH_VERSION, &FetchRequest { topics, ..Default::default() });
    }

    pub(crate) fn receive_high_watermark(&mut self) -> Option<i64> {
        let data = &self.receive::<FetchRequest>(FETCH_VERSION).responses[0].partitions[0];
        (data.error_code == 0).then_some(data.high_watermark)
    }

    fn send<C: Call>(&mut self, version: i16, request: &C) {
        self.correlation_id += 1;
        let frame = encode_request(self.correlation_id, version, "e2e", request);
        io::copy(&mut frame.reader(), &mut self.stream).unwrap();
    }

    fn receive<C: Call>(&mut self, version: i16) -> C::Response {
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).unwrap();
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        self.stream.read_exact(&mut frame).unwrap();
        let (correlation_id, response) = decode_response(version, frame.into()).unwrap();
        assert_eq!(correlation_id, self.correlation_id);
        response
    }
}
