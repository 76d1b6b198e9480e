//! A billing service with typed JSON, concurrent handlers, dead letters, a health endpoint and a
//! graceful stop. It reads `TIDELOG_BOOTSTRAP` and `HEALTH_ADDRESS`.

use anyhow::ensure;
use axum::{Router, http::StatusCode, routing::get};
use serde::{Deserialize, Serialize};
use tidelog_client::admin::NewTopic;
use tidelog_client::typed::{self, Json, Typed};
use tidelog_client::{Client, StartPolicy, shutdown_signal};

#[derive(Deserialize)]
struct Order {
    customer: String,
    cents: u64,
}

#[derive(Serialize)]
struct Invoice {
    cents: u64,
}

fn price(order: &Order) -> anyhow::Result<Invoice> {
    ensure!(order.cents > 0, "the order is empty");
    Ok(Invoice { cents: order.cents + order.cents / 5 })
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let client = Client::from_env().connect().await?;
    client.admin().ensure_topic(NewTopic::new("invoices".parse()?)).await?;
    let invoices = client.producer().build().await?.typed("invoices", Json)?;

    // Invalid JSON goes to `orders.dlq` at once, and any other failure after the retries.
    let bill = typed::handler(Json, async move |order: Typed<Order>| {
        invoices.send(&order.customer, &price(&order)?).await?;
        Ok(())
    });
    let runner = client.run("billing", ["orders"], bill).start(StartPolicy::Earliest);
    let runner = runner.concurrency_max(32).until(shutdown_signal()?).build().await?;

    let monitor = runner.monitor();
    let health = get(async move || match monitor.health() {
        health if health.is_healthy() => (StatusCode::OK, health.to_string()),
        health => (StatusCode::SERVICE_UNAVAILABLE, health.to_string()),
    });
    let address = std::env::var("HEALTH_ADDRESS").unwrap_or("127.0.0.1:8080".to_owned());
    let listener = tokio::net::TcpListener::bind(address).await?;
    tracing::info!(address = %listener.local_addr()?, "serving /health");
    tokio::spawn(axum::serve(listener, Router::new().route("/health", health)).into_future());

    let stats = runner.wait().await?;
    tracing::info!(stats.handled, stats.dead_lettered, "stopped");
    Ok(())
}
