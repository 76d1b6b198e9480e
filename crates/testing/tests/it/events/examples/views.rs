use bytes::Bytes;
use tidelog_client::events::TopicView;
use tidelog_client::{HandlerError, ReadRecord, Record};

use crate::keys::{VERSIONED, create, start};

fn count(row: Option<Bytes>, _order: &ReadRecord) -> Result<Option<Bytes>, HandlerError> {
    let before: u64 = std::str::from_utf8(row.as_deref().unwrap_or(b"0"))?.parse()?;
    Ok(Some((before + 1).to_string().into()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_reads_its_order_from_a_view() -> super::Result {
    let (_cluster, client, _) = start(1, 1, &[]).await;
    create(&client, "orders", 3, &[]).await;
    create(&client, "order-counts", 3, &[VERSIONED, ("cleanup.policy", "compact")]).await;
    let producer = client.producer().build().await?;

    let counts = client.keys("order-counts");
    let view = TopicView::new(counts.clone(), |order| order.key.clone(), count);
    let runner = client.project("counting", ["orders"], view).build().await?;

    let written = producer.send(Record::to("orders").key("ada").value("tea")).await?;
    let token = client.token(&written).await?;
    let row = counts.after_group("counting", &token).get("ada").await?;
    assert_eq!(row.value().unwrap(), "1");
    runner.stop().await?;
    Ok(())
}
