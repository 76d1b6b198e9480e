use tidelog_client::events::{Event, TraceQuery};
use tidelog_client::{ReadRecord, Record, StartPolicy};

use crate::keys::{create, start};
use crate::transactions::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invoice_names_the_order_that_caused_it() -> super::Result {
    let (_cluster, client, _) = start(1, 1, &[]).await;
    for topic in ["orders", "invoices"] {
        create(&client, topic, 2, &[("record.format", "cloudevents")]).await;
    }
    let producer = client.producer().build().await?;

    let placed = Event::new("/shop", "OrderPlaced").with("id", "o42").with_json(&["tea"])?;
    producer.send(Record::to("orders").key("ada").event(placed)).await?;

    let bill = |_order: ReadRecord| async {
        Ok(vec![Record::to("invoices").event(Event::new("/billing", "InvoiceSent"))])
    };
    let billing = client.run_exactly_once("billing", ["orders"], "billing-1", bill);

    let _billing = billing.start(StartPolicy::Earliest).build().await?;
    let trace = async || client.trace(TraceQuery::id("o42")).await.unwrap().events;
    eventually("the invoice is sent", async || trace().await.len() == 2).await;
    let invoice = trace().await.remove(1);
    assert_eq!((invoice.depth, &*invoice.event_type), (1, "InvoiceSent"));
    let refused =
        producer.send(Record::to("orders").header("ce_specversion", "1.0").value("")).await;
    assert!(format!("{refused:?}").contains("lacks the attribute id"), "{refused:?}");
    Ok(())
}
