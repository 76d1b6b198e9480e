//! Books bank transfers exactly once.
//!
//! ```text
//! cargo run --example teller -- BOOTSTRAP TRANSFERS LEDGER GROUP ID
//! ```
//!
//! Each record of the topic `TRANSFERS` is `NUMBER PAYER PAYEE AMOUNT`. One transaction writes its
//! debit and its credit to `LEDGER`, and commits its offset. Every tenth transaction is aborted on
//! purpose, after which the consumer delivers the transfer again. `ID` names this instance.

#![expect(clippy::print_stdout, reason = "the example prints each outcome")]

use tidelog_client::{Client, Record, Recovery, StartPolicy, Transaction, TransactionError};

type Error = Box<dyn std::error::Error>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, transfers, ledger, group, id] = arguments.as_slice() else {
        return Err("expected BOOTSTRAP TRANSFERS LEDGER GROUP ID".into());
    };
    let client = Client::builder(bootstrap.split(',')).connect().await?;
    let mut producer = client.producer().build_transactional(id).await?;
    let consumer = client.consumer(group).topics([transfers.as_str()]).instance_id(id);
    let mut consumer = consumer.start(StartPolicy::Earliest).build().await?;

    let mut count = 0_u64;
    while let Some(transfer) = consumer.recv().await? {
        let records = book(ledger, transfer.value.as_deref().unwrap_or_default())?;
        let mut transaction = producer.begin().await?;
        transaction.mark(&consumer, &transfer);
        count += 1;
        match finish(transaction, records, !count.is_multiple_of(10)).await {
            Ok(outcome) => println!("{outcome}"),
            Err(error) if error.recovery() == Recovery::Stop => return Err(error.into()),
            Err(error) => eprintln!("{error}"),
        }
    }
    Ok(())
}

/// The debit and the credit of a transfer.
fn book(ledger: &str, transfer: &[u8]) -> Result<[Record; 2], Error> {
    let [number, payer, payee, amount] = *Vec::from_iter(str::from_utf8(transfer)?.split(' '))
    else {
        return Err("expected NUMBER PAYER PAYEE AMOUNT".into());
    };
    let entry = |account: &str, sign| {
        Record::to(ledger).key(account.to_owned()).value(format!("{number} {sign}{amount}"))
    };
    Ok([entry(payer, "-"), entry(payee, "")])
}

async fn finish(
    mut transaction: Transaction<'_>,
    records: [Record; 2],
    commits: bool,
) -> Result<&'static str, TransactionError> {
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(transaction.send(record).await?);
    }
    if commits {
        return transaction.commit().await.map(|()| "committed");
    }
    // Let the records reach the log, to show that consumers skip them.
    for delivery in deliveries {
        drop(delivery.await);
    }
    transaction.abort().await.map(|()| "aborted")
}
