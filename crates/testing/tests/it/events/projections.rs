use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tidelog_client::events::{Batch, Projection, TopicView};
use tidelog_client::keys::Token;
use tidelog_client::{
    Client, HandlerError, Offset, PartitionId, ReadRecord, Record, TopicPartition,
};

use crate::keys::{VERSIONED, create, start};

/// Counts records, like a database that saves its position in the same transaction. Its first attempt
/// to save succeeds, but reports a failure.
#[derive(Clone, Default)]
struct Counter(Arc<Mutex<(usize, BTreeMap<TopicPartition, Offset>)>>);

impl Projection for Counter {
    async fn position(&self, partition: &TopicPartition) -> Result<Option<Offset>, HandlerError> {
        Ok(self.0.lock().unwrap().1.get(partition).copied())
    }

    async fn apply(&self, batch: Batch) -> Result<(), HandlerError> {
        let (count, positions) = &mut *self.0.lock().unwrap();
        assert_eq!(positions.insert(batch.partition, batch.next), batch.previous);
        let is_first = std::mem::replace(count, *count + batch.records.len()) == 0;
        if is_first { Err(HandlerError::transient("the connection broke")) } else { Ok(()) }
    }
}

/// Writes ten records with one key to each partition.
async fn produce(client: &Client) -> Token {
    let (producer, mut token) = (client.producer().build().await.unwrap(), Token::default());
    for number in 0..30 {
        let written =
            producer.send(Record::to("t").key("a").partition(PartitionId(number % 3))).await;
        token.merge(&client.token(&written.unwrap()).await.unwrap());
    }
    token
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_record_is_applied_once_although_a_new_group_reads_it_again() {
    let (_cluster, client, _) = start(1, 3, &[]).await;
    let (counter, rows) = (Counter::default(), create(&client, "rows", 1, &[VERSIONED]).await);
    let tally = |row: Option<Bytes>, _: &ReadRecord| {
        Ok(Some([&row.unwrap_or_default()[..], b"|"].concat().into()))
    };
    for (round, total) in [("first", 30), ("second", 60)] {
        let (token, groups) =
            (produce(&client).await, [format!("counter-{round}"), format!("rows-{round}")]);
        let view = TopicView::new(rows.clone(), |record| record.key.clone(), tally);
        let runners = [
            client.project(&groups[0], ["t"], counter.clone()),
            client.project(&groups[1], ["t"], view),
        ];
        for (runner, group) in runners.into_iter().zip(&groups) {
            let runner = runner.build().await.unwrap();
            client.wait_for_group(group, &token).await.unwrap();
            runner.stop().await.unwrap();
        }
        assert_eq!(counter.0.lock().unwrap().0, total);
        assert_eq!(rows.get("a").await.unwrap().value().unwrap().len(), total);
    }
}
