//! Producers that keep writing to one cluster, whether or not its topic is writable.

use std::time::Duration;

use tidelog_client::{Client, PartitionId, Record};
use tokio::time::sleep;

use super::{EVENTS, PARTITIONS, Scenario, Site};
use crate::dice::Dice;

const TIMEOUT: Duration = Duration::from_secs(4);

impl Scenario<'_> {
    /// Sends single records, with a new producer after each error.
    pub(super) async fn write(&self, site: Site, client: &Client) {
        let mut dice = Dice::new(self.stage.plan.seed, &format!("writer at {site:?}"));
        while !self.is_over.get() {
            sleep(dice.ms(50..500)).await;
            let builder = client.producer().delivery_timeout(TIMEOUT * 2).request_timeout(TIMEOUT);
            let Ok(producer) = builder.build().await else { continue };
            while !self.is_over.get() {
                let (record, value) = draw(site, &mut dice);
                match producer.send(record).await {
                    Ok(at) => {
                        self.saw((at.partition, at.offset), value.clone());
                        self.acked.borrow_mut().insert(value, site);
                    }
                    Err(err) => {
                        self.refused.borrow_mut().extend((!err.maybe_written()).then_some(value));
                        break;
                    }
                }
                sleep(dice.ms(0..200)).await;
            }
        }
    }

    /// Runs transactions of one record, which stay open for a while.
    pub(super) async fn transact(&self, site: Site, client: &Client) {
        let mut dice = Dice::new(self.stage.plan.seed, &format!("transactions at {site:?}"));
        while !self.is_over.get() {
            sleep(dice.ms(50..2_000)).await;
            let builder = client.producer().transaction_timeout(TIMEOUT);
            let builder = builder.delivery_timeout(TIMEOUT * 2).request_timeout(TIMEOUT / 2);
            let Ok(mut producer) = builder.build_transactional(EVENTS).await else { continue };
            let Ok(mut transaction) = producer.begin().await else { continue };
            let (record, value) = draw(site, &mut dice);
            // If this fails, so does the commit.
            drop(transaction.send(record).await);
            sleep(dice.ms(0..1_000)).await;
            if dice.percent(30) {
                self.refused.borrow_mut().insert(value);
                drop(transaction.abort().await);
                continue;
            }
            match transaction.commit().await {
                Ok(()) => _ = self.acked.borrow_mut().insert(value, site),
                Err(err) => {
                    self.refused.borrow_mut().extend((!err.maybe_committed()).then_some(value))
                }
            }
        }
    }
}

fn draw(site: Site, dice: &mut Dice) -> (Record, String) {
    let value = format!("{site:?}-{:x}", dice.roll());
    let partition = PartitionId(dice.within(0..PARTITIONS.into()) as u32);
    (Record::to(EVENTS).partition(partition).value(value.clone()), value)
}
