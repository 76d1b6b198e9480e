//! Starts a test cluster, writes a record and reads it back.

use tidelog_client::admin::NewTopic;
use tidelog_client::{Client, Position, Record};
use tidelog_testing::Cluster;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for (_, created) in client.admin().create_topics([NewTopic::new("orders".parse()?)]).await? {
        created?;
    }
    let producer = client.producer().build().await?;
    producer.send(Record::to("orders").value("created")).await?;
    let mut reader = client.reader().topic("orders", Position::Earliest).build().await?;
    let record = reader.recv().await?.ok_or("the topic is empty")?;
    assert_eq!(record.value.as_deref(), Some(&b"created"[..]));
    cluster.stop().await;
    Ok(())
}
