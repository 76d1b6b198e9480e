//! Typed records. `tests/compat/registry` exchanges them with Confluent's serializers.

use serde::{Deserialize, Serialize};
use tidelog_client::typed::{
    Avro, CodecError, Decode, Encode, Json, Nullable, Protobuf, RecvError, Registry,
};
use tidelog_client::{Client, Offset, ReadRecord, Record, StartPolicy};

use super::{records, start};

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Order {
    #[prost(int32, tag = "1")]
    id: i32,
}

const AVRO: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"int"}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3"; message Order { int32 id = 1; }"#;

async fn round_trip<C: Encode<Order> + Decode<Order> + Clone>(
    client: &Client,
    topic: &str,
    codec: C,
) {
    let orders = client.producer().build().await.unwrap().typed(topic, codec.clone()).unwrap();
    orders.send("ada", &Order { id: 300 }).await.unwrap();
    let value = records(client, topic).await.remove(0).value.unwrap();
    let truncated = Record::to(topic).key("ada").value(value.slice(..value.len() - 1));
    orders.producer().send(truncated).await.unwrap();
    orders.producer().send(Record::to(topic).key("ada").tombstone()).await.unwrap();

    let consumer = client.consumer(topic).topics([topic]).start(StartPolicy::Earliest);
    let mut consumer = consumer.build().await.unwrap().typed(Nullable(codec));
    assert_eq!(consumer.recv().await.unwrap().unwrap().value, Some(Order { id: 300 }));
    let error = consumer.recv().await.unwrap_err();
    assert!(matches!(error, RecvError::Undecodable { record, .. } if record.offset == Offset(1)));
    assert_eq!(consumer.recv().await.unwrap().unwrap().value, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_codec_returns_values_tombstones_and_invalid_records() {
    let (_cluster, client) = start(&["a", "b", "c", "d", "e", "f"]).await;
    let (client, avro) = (&client, Avro::new(AVRO).unwrap());
    round_trip(client, "a", Json).await;
    round_trip(client, "b", Protobuf).await;
    round_trip(client, "c", avro.clone()).await;
    round_trip(client, "d", Registry::new(client, Json).schema(r#"{"type":"object"}"#)).await;
    round_trip(client, "e", Registry::new(client, Protobuf).schema(PROTOBUF)).await;
    round_trip(client, "f", Registry::new(client, avro)).await;

    let second = Registry::new(client, Protobuf).message_indexes([1]);
    let error = records(client, "e").await[0].decode::<Order>(&second).await.unwrap_err();
    assert_eq!(error.source.to_string(), "the value is message [0], not [1]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn avro_resolves_the_schema_of_the_writer() {
    #[derive(Deserialize)]
    #[serde(rename = "Order")]
    struct Noted {
        id: i64,
        note: String,
    }
    let (_cluster, client) = start(&["orders"]).await;
    let old = Registry::new(&client, Avro::new(AVRO).unwrap());
    let record = Record::to("orders").encode(&old, &Order { id: 7 }).await.unwrap();
    let schema =
        AVRO.replace(r#""int"}"#, r#""long"},{"name":"note","type":"string","default":"none"}"#);
    let new = Registry::new(&client, Avro::new(schema).unwrap());
    let read = |record| ReadRecord::from_record(record, Offset(0)).unwrap();
    let order: Noted = read(record).decode(&new).await.unwrap();
    assert_eq!((order.id, order.note.as_str()), (7, "none"));

    let unknown = read(Record::to("orders").value(&b"\0\0\0\0\x63\x0e"[..]));
    let error = unknown.decode::<Order>(&new).await.unwrap_err();
    assert!(matches!(error.source, CodecError::UnknownSchema(_)), "{error:?}");
    let unregistered = old.subject("other").auto_register(false);
    Record::to("orders").encode(&unregistered, &Order { id: 7 }).await.unwrap_err();
}
