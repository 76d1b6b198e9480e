//! A handler with state, and its unit tests, which need no cluster.

use std::collections::HashMap;

use serde::Deserialize;
use tidelog_client::typed::Json;
use tidelog_client::{Client, Handler, HandlerError, ReadRecord, StartPolicy, shutdown_signal};
use tokio::sync::Mutex;

#[derive(Deserialize)]
struct Delivery {
    product: String,
    quantity: u32,
}

#[derive(Default)]
struct Stock(Mutex<HashMap<String, u64>>);

impl Handler for Stock {
    async fn handle(&self, record: ReadRecord) -> Result<(), HandlerError> {
        let delivery: Delivery = record.decode(&Json).await.map_err(HandlerError::poison)?;
        *self.0.lock().await.entry(delivery.product).or_default() += u64::from(delivery.quantity);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let client = Client::from_env().connect().await?;
    let runner = client.run("stock", ["deliveries"], Stock::default());
    runner.start(StartPolicy::Earliest).until(shutdown_signal()?).build().await?.wait().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use tidelog_client::{HandlerErrorKind, Offset, Record};

    use super::*;

    fn delivery(json: &'static str) -> ReadRecord {
        ReadRecord::from_record(Record::to("deliveries").value(json), Offset(0)).unwrap()
    }

    #[tokio::test]
    async fn deliveries_add_up() {
        let (stock, tea) = (Stock::default(), delivery(r#"{"product": "tea", "quantity": 3}"#));
        stock.handle(tea.clone()).await.unwrap();
        stock.handle(tea).await.unwrap();
        assert_eq!(stock.0.lock().await["tea"], 6);
    }

    #[tokio::test]
    async fn an_invalid_delivery_is_not_retried() {
        let error = Stock::default().handle(delivery(r#"{"product": "tea"}"#)).await.unwrap_err();
        assert_eq!(error.kind(), HandlerErrorKind::Poison);
        assert!(error.to_string().contains("missing field `quantity`"), "{error}");
    }
}
