//! The trim workload: a client writes to a topic, trims it, and checks its start and end offsets.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tidelog_client::admin::NewTopic;
use tidelog_client::{
    Client, Offset, PartitionId, Position, Producer, Record, TopicPartition, Until,
};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::invariants::ends_never_go_back::Ends;
use crate::invariants::trims_spare_the_rest::{self as spared, Acked};
use crate::torn_tail_wait::Needs;
use crate::workload::{DELIVERY, Failure, OPERATOR_PATIENCE, Stage, now};

/// The trimmed topic, which has one partition.
pub(crate) const LEDGER: &str = "ledger";

/// The timeout for the final read.
const READ_WITHIN: Duration = Duration::from_secs(20);

/// What the client knows of the topic.
#[derive(Default)]
struct Known {
    ends: Ends,
    acked: Acked,
    /// The log starts between `start` and `trimmed`. They differ if a trim's response was lost.
    start: Offset,
    trimmed: Offset,
}

fn ledger() -> TopicPartition {
    TopicPartition { topic: LEDGER.parse().expect("a name"), partition: PartitionId(0) }
}

impl Stage {
    /// Writes and trims until the load ends, then checks the remaining records.
    pub(crate) async fn keep_ledger(self) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("trimmer").await;
        let mut dice = Dice::new(self.plan.seed, "trimmer");
        let new = NewTopic::new(ledger().topic).partitions(1).config("segment.bytes", "4096");
        self.create(&client, "trimmer", new).await;
        let (mut known, mut number) = (Known::default(), 0);
        while now() < self.plan.end {
            let producer = client.producer().delivery_timeout(DELIVERY);
            let Ok(Ok(producer)) = timeout(DELIVERY, producer.build()).await else { continue };
            let mut goes_on = true;
            while goes_on && now() < self.plan.end {
                let count = dice.within(1..12);
                goes_on = self.write(&producer, count, &mut number, &mut known.acked).await;
                self.ask_for_ends(&client, ledger(), &mut known.ends).await;
                if dice.percent(10) {
                    self.trim(&client, &mut dice, &mut known).await;
                }
                sleep(dice.ms(20..300)).await;
            }
        }
        self.wait_until_well(Needs::Topics(&[LEDGER])).await;
        match timeout(READ_WITHIN, read_ledger(&client)).await {
            Ok(Ok(read)) => {
                let Known { acked, start, trimmed, .. } = &known;
                self.trace.line(format_args!("trimmer read {} of {}", read.len(), acked.len()));
                let found = spared::check(acked, (*start, *trimmed), &read);
                self.history.note("trims_spare_the_rest", found);
            }
            Ok(Err(err)) => self.history.violated("everything_is_readable", err.to_string()),
            Err(_) => self.history.violated("everything_is_readable", "not in time".to_owned()),
        }
        Ok(())
    }

    /// Writes `count` records and stores the acknowledged ones. Returns whether all were
    /// acknowledged.
    async fn write(
        &self,
        producer: &Producer,
        count: u64,
        number: &mut u64,
        acked: &mut Acked,
    ) -> bool {
        let mut deliveries = FuturesOrdered::new();
        for _ in 0..count {
            *number += 1;
            let value = format!("entry {number} {:.<60}", "");
            let delivery = producer.enqueue(Record::to(LEDGER).value(value.clone())).await;
            deliveries.push_back(async move { Some((delivery.ok()?.await.ok()?.offset, value)) });
        }
        let mut all = true;
        while let Some(written) = deliveries.next().await {
            all &= written.is_some();
            let Some((offset, value)) = written else { continue };
            if let Some(before) = acked.insert(offset, value.clone()) {
                let what = format!("{before:?} and {value:?} were both acked at {offset}");
                self.history.violated("one_value_per_offset", what);
            }
        }
        all
    }

    async fn trim(&self, client: &Client, dice: &mut Dice, known: &mut Known) {
        let Some((last, _)) = known.acked.last_key_value() else { return };
        let before = Offset(dice.within(known.trimmed.0..(last.0 + 2).max(known.trimmed.0 + 1)));
        let admin = client.admin();
        let trimmed = admin.trim_partitions([(ledger(), Some(before))]);
        let told = timeout(OPERATOR_PATIENCE, trimmed).await;
        self.trace.line(format_args!("trimmer to {before}: {told:?}"));
        known.trimmed = known.trimmed.max(before);
        if let Ok(told) = told
            && let [(_, Ok(start))] = &told[..]
        {
            known.start = known.start.max(*start);
        }
    }
}

/// Reads the topic from its start to its current end.
async fn read_ledger(client: &Client) -> Result<Acked, Failure> {
    let reader = client.reader().topic(LEDGER, Position::Earliest).until(Until::End);
    let mut reader = reader.build().await?;
    let mut read = Acked::new();
    while let Some(record) = reader.recv().await? {
        let value = String::from_utf8(record.value.unwrap_or_default().to_vec())?;
        read.insert(record.offset, value);
    }
    Ok(read)
}
