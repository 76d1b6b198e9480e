//! A cluster with Kafka listeners, and a client that sends the requests of a test.

use bytes::{Buf, Bytes};
use tidelog_broker::config::HostPort;
use tidelog_broker::{Broker, Environment};
use tidelog_kafka_wire::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use tidelog_kafka_wire::messages::metadata::MetadataRequestTopic;
use tidelog_kafka_wire::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, TopicProduceData,
};
use tidelog_kafka_wire::messages::{
    FetchRequest, MetadataRequest, ProduceRequest, ProduceResponse,
};
use tidelog_kafka_wire::{Call, Records, decode_response, encode_request};
use tidelog_types::batch;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::{Cluster, Seat, WAIT_MAX};

pub(crate) const TOPIC: &str = "orders";

/// Starts `brokers` brokers, and creates `TOPIC` on all of them.
pub(crate) async fn start(brokers: u32, partitions: u32) -> Cluster {
    let mut cluster = Cluster::prepare(brokers).await;
    for seat in &mut cluster.seats {
        start_seat(seat).await;
    }
    cluster.ready().await;
    cluster.create_topic(1, TOPIC, partitions, brokers).await;
    cluster
}

/// Starts one broker with a Kafka listener on a free port.
pub(crate) async fn start_seat(seat: &mut Seat) {
    let mut settings = seat.config.clone();
    settings.kafka.bind = Some(HostPort { host: "127.0.0.1".to_owned(), port: 0 });
    let builder = Broker::builder(settings, Environment::system(&seat.config).unwrap());
    seat.broker = Some(builder.start().await.unwrap());
}

/// One connection to a Kafka listener.
pub(crate) struct Client {
    pub(crate) stream: TcpStream,
    sent: i32,
}

impl Client {
    pub(crate) async fn connect(cluster: &Cluster, id: u32) -> Self {
        let broker = cluster.seats[id as usize - 1].broker.as_ref().unwrap();
        let stream = TcpStream::connect(broker.addresses()["kafka"].bound).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, sent: 0 }
    }

    /// Sends a request without waiting, and returns its correlation id.
    pub(crate) async fn send<C: Call>(&mut self, version: i16, request: &C) -> i32 {
        self.sent += 1;
        let mut frame = encode_request(self.sent, version, "test", request);
        self.stream.write_all_buf(&mut frame).await.unwrap();
        self.sent
    }

    /// Reads the next response, which must have this correlation id.
    pub(crate) async fn receive<C: Call>(&mut self, version: i16, id: i32) -> C::Response {
        let size = timeout(WAIT_MAX, self.stream.read_i32()).await.unwrap().unwrap();
        let mut frame = vec![0; size as usize];
        self.stream.read_exact(&mut frame).await.unwrap();
        let (received, response) = decode_response(version, frame.into()).unwrap();
        assert_eq!(received, id, "responses leave in request order");
        response
    }

    pub(crate) async fn call<C: Call>(&mut self, version: i16, request: &C) -> C::Response {
        let id = self.send(version, request).await;
        self.receive::<C>(version, id).await
    }

    /// Like `call`, but returns `None` if the broker closes the connection instead of responding.
    pub(crate) async fn try_call<C: Call>(
        &mut self,
        version: i16,
        request: &C,
    ) -> Option<C::Response> {
        let id = self.send(version, request).await;
        let peeked = timeout(WAIT_MAX, self.stream.peek(&mut [0])).await.unwrap();
        peeked.ok().filter(|bytes| *bytes > 0)?;
        Some(self.receive::<C>(version, id).await)
    }

    pub(crate) async fn produce(
        &mut self,
        partition: i32,
        batch: Bytes,
    ) -> PartitionProduceResponse {
        only_partition(self.call(12, &produce_request(partition, batch)).await)
    }

    pub(crate) async fn fetch(&mut self, request: &FetchRequest) -> Vec<PartitionData> {
        self.call(12, request).await.responses.remove(0).partitions
    }

    /// Asserts that the broker closes the connection without a response.
    pub(crate) async fn expect_close(mut self) {
        let read = timeout(WAIT_MAX, self.stream.read(&mut [0])).await.unwrap();
        assert!(matches!(read, Ok(0) | Err(_)), "the broker responded");
    }
}

pub(crate) fn produce_request(index: i32, batch: Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index, records: Records(vec![batch]) }];
    let topic = TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms: 20_000, topic_data: vec![topic], ..Default::default() }
}

pub(crate) fn only_partition(mut response: ProduceResponse) -> PartitionProduceResponse {
    response.responses.remove(0).partition_responses.remove(0)
}

/// A fetch that does not wait, with one offset for each partition from 0 on.
pub(crate) fn fetch_request(offsets: &[i64]) -> FetchRequest {
    let partition = |(partition, offset): (i32, &i64)| FetchPartition {
        partition,
        fetch_offset: *offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let partitions = (0..).zip(offsets).map(partition).collect();
    FetchRequest {
        topics: vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    }
}

pub(crate) fn metadata_request(
    topics: &[&str],
    allow_auto_topic_creation: bool,
) -> MetadataRequest {
    let topic =
        |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    MetadataRequest {
        topics: Some(topics.iter().map(topic).collect()),
        allow_auto_topic_creation,
        ..Default::default()
    }
}

/// The offsets of the fetched records.
pub(crate) fn offsets(data: &PartitionData) -> Vec<u64> {
    let (mut bytes, mut offsets) = (data.records.clone().into_bytes(), Vec::new());
    while bytes.has_remaining() {
        let batch = bytes.split_to(batch::Info::read(&bytes).unwrap().bytes as usize);
        batch::verify_crc(&batch).unwrap();
        offsets.extend(batch::records(&batch, usize::MAX).unwrap().map(|it| it.unwrap().offset.0));
    }
    offsets
}
