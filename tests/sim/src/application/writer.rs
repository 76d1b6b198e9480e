//! The producer, which ignores its deliveries and trusts `flush`, and the reader.

use std::sync::Arc;
use std::time::Duration;

use tidelog_client::monitor::EventKind;
use tidelog_client::{BoxError, Position, Record};
use tokio::time::{sleep, timeout};

use super::ledger::id;
use super::scenario::Scenario;
use super::{TOPIC, World};
use crate::dice::Dice;

const WRITER: &str = "writer";
/// Short enough for a cut to make records fail.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
const RECORDS_MAX: u64 = 1_200;
const ROUND_RECORDS: u64 = 25;
/// On a slow link, this round's records take several seconds to carry.
const LARGE_ROUND: u64 = 3;

impl World {
    pub(super) async fn write(self: Arc<Self>) -> Result<(), BoxError> {
        let (link, mut dice) = (self.link(WRITER), Dice::new(self.plan.seed, WRITER));
        let client = self.connect(WRITER, &link).await?;
        let within = DELIVERY_TIMEOUT * if self.scenario.cuts { 1 } else { 3 };
        let producer = client.producer().delivery_timeout(within).build().await?;
        producer.warm_up(&TOPIC.parse()?).await?;
        for round in 0..RECORDS_MAX / ROUND_RECORDS {
            if self.ledger.entries().is_writing_over && round > LARGE_ROUND {
                break;
            }
            let is_cut = self.scenario.cuts && dice.percent(4);
            if is_cut {
                link.cut_for(within + Duration::from_secs(3));
            }
            let ids = round * ROUND_RECORDS..(round + 1) * ROUND_RECORDS;
            for id in ids.clone() {
                let mut value = id.to_be_bytes().to_vec();
                value.resize(if round == LARGE_ROUND { 12 << 10 } else { 60 }, 0);
                drop(
                    producer.enqueue(Record::to(TOPIC).key(Scenario::key(id)).value(value)).await?,
                );
            }
            // After a cut, the records have failed before the flush begins.
            sleep(if is_cut { within + Duration::from_secs(5) } else { dice.ms(0..2_000) }).await;
            match timeout(within + Duration::from_secs(1), producer.flush()).await? {
                Ok(()) => self.ledger.entries().flushed.extend(ids),
                Err(_) if link.was_cut() => {
                    self.ledger.expect_event(WRITER, EventKind::RecordsFailed)
                }
                Err(err) => return Err(err.into()),
            }
        }
        Ok(producer.close(within).await?)
    }

    pub(super) async fn read(self: Arc<Self>) -> Result<(), BoxError> {
        let client = self.connect("reader", &self.link("reader")).await?;
        let mut reader = client.reader().topic(TOPIC, Position::Earliest).build().await?;
        while let Some(record) = reader.recv().await? {
            self.ledger.entries().read.entry(record.partition).or_default().push(id(&record));
        }
        Ok(())
    }
}
