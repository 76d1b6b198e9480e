//! Writes one record to `receipts` for each record of `payments`. The receipts and the group's offsets
//! are committed in one transaction, so a crash neither loses nor repeats a receipt.

use anyhow::Context;
use serde::{Deserialize, Serialize};
use tidelog_client::admin::NewTopic;
use tidelog_client::typed::{self, Json, Typed};
use tidelog_client::{Client, Record, StartPolicy, shutdown_signal};

#[derive(Deserialize)]
struct Payment {
    account: String,
    cents: i64,
}

#[derive(Serialize)]
struct Receipt {
    cents: i64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    // Each instance needs a name that it keeps across restarts. It becomes the transactional id.
    let name = std::env::args().nth(1).context("usage: exactly_once INSTANCE")?;
    let client = Client::from_env().connect().await?;
    client.admin().ensure_topic(NewTopic::new("receipts".parse()?)).await?;

    let confirm = typed::transform(Json, async |payment: Typed<Payment>| {
        let receipt = Record::to("receipts").key_from(&payment.account);
        Ok(vec![receipt.encode(&Json, &Receipt { cents: payment.cents }).await?])
    });
    let runner = client.run_exactly_once("receipts", ["payments"], &name, confirm);
    let runner = runner.consumer(|consumer| consumer.instance_id(&name));
    runner.start(StartPolicy::Earliest).until(shutdown_signal()?).build().await?.wait().await?;
    Ok(())
}
