//! Copies orders from one topic to another, in Confluent's wire format, and increments their ids.

use anyhow::bail;
use serde::{Deserialize, Serialize};
use tidelog_client::typed::{Avro, Decode, Encode, Json, Protobuf, Registry};
use tidelog_client::{Client, Position, Until};

/// `prost-build` usually generates such a type from the `.proto` file.
#[derive(Clone, Serialize, Deserialize, prost::Message)]
struct Order {
    #[prost(int32, tag = "1")]
    id: i32,
    #[prost(string, tag = "2")]
    item: String,
}

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "int"}, {"name": "item", "type": "string"}]}"#;
const JSON: &str = r#"{"title": "Order", "type": "object", "properties": {
    "id": {"type": "integer"}, "item": {"type": "string"}}}"#;
const PROTOBUF: &str = r#"syntax = "proto3"; package shop;
    message Order { int32 id = 1; string item = 2; }"#;

async fn copy<C>(client: &Client, codec: C, from: &str, to: &str) -> anyhow::Result<()>
where
    C: Encode<Order> + Decode<Order> + Clone,
{
    let copies = client.producer().build().await?.typed(to, codec.clone())?;
    let reader = client.reader().topic(from, Position::Earliest).until(Until::End);
    let mut reader = reader.build().await?;
    while let Some(record) = reader.recv().await? {
        let order: Order = record.decode(&codec).await?;
        copies.send(&order.item, &Order { id: order.id + 1, ..order.clone() }).await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [format, from, to] = &arguments[..] else { bail!("usage: schema_registry FORMAT FROM TO") };
    let client = &Client::from_env().connect().await?;
    match format.as_str() {
        "avro" => copy(client, Registry::new(client, Avro::new(AVRO)?), from, to).await,
        "json" => copy(client, Registry::new(client, Json).schema(JSON), from, to).await,
        "protobuf" => {
            copy(client, Registry::new(client, Protobuf).schema(PROTOBUF), from, to).await
        }
        _ => bail!("the format must be avro, json or protobuf"),
    }
}
