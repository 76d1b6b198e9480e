//! Changes the topic and its queues under load, and follows the dead letters.

use std::time::Duration;

use futures_util::future::join;
use tidelog_client::admin::OffsetAt;
use tidelog_client::queue::Checkpoint;
use tidelog_client::{
    Offset, PartitionId, Position, ReadRecord, Record, TopicName, TopicPartition,
};
use tidelog_types::queue::{DEAD_LETTER_OFFSET, DEAD_LETTER_PARTITION, DEAD_LETTER_REASON, ID};
use tokio::time::{sleep, timeout};

use super::model::{Fate, Message};
use super::recipe::{Cleanup, DeadLetters, Length, SIDE};
use super::{DEAD_MIXED, MIXED, Mix};
use crate::dice::Dice;
use crate::workload::{Failure, LOOK};

/// How long the operator waits for one action.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

impl Mix<'_> {
    pub(super) async fn operate(&self) {
        let act = async {
            let mut dice = self.dice("operator");
            while self.is_loading() {
                sleep(dice.ms(500..4_000)).await;
                let acted = timeout(CALL_TIMEOUT, self.act(&mut dice)).await;
                self.note(format_args!("operator: {acted:?}"));
            }
        };
        let follow = async {
            let mut dice = self.dice("forger");
            let mut next = Offset::ZERO;
            while self.is_loading() {
                drop(self.follow_dead_letters(&mut next, &mut dice).await);
                sleep(LOOK).await;
            }
        };
        join(act, follow).await;
    }

    /// Checks the reason of a dead letter.
    pub(super) fn check_dead_letter(&self, letter: &ReadRecord) {
        let reason = letter.header(DEAD_LETTER_REASON).map_or(&[][..], |reason| reason);
        let may_evict = self.recipe.length == Length::Exceeded;
        self.model.borrow_mut().dead_lettered(letter, reason, may_evict);
    }

    async fn act(&self, dice: &mut Dice) -> Result<&'static str, Failure> {
        let (recipe, admin, topic) =
            (self.recipe, self.client.admin(), MIXED.parse::<TopicName>()?);
        let partition = PartitionId(dice.within(0..recipe.partitions.into()) as u32);
        match dice.within(0..4) {
            0 if recipe.cleanup == Cleanup::Trims => {
                let at = TopicPartition { topic, partition };
                let end = admin.list_offsets([(at.clone(), OffsetAt::Latest)]).await.remove(0).1?;
                let before = Offset(end.offset.0.saturating_sub(dice.within(0..10)));
                admin.trim_partitions([(at, Some(before))]).await.remove(0).1?;
                Ok("trimmed")
            }
            1 if self.may_redrive() => {
                self.client.queue(MIXED).redrive().await?;
                Ok("redriven")
            }
            2 if dice.percent(30) => {
                admin.create_partitions(&topic, recipe.partitions + 1).await?;
                if recipe.is_ordered || recipe.dedup_window().is_some() {
                    let what = "partitions were added".to_owned();
                    self.model.borrow_mut().violations.push(("keys_have_one_partition", what));
                }
                Ok("partitions added")
            }
            3 => {
                let mut definition = recipe.definition();
                (definition["expires_ms"], definition["dead_letter"]) = (1_500.into(), ().into());
                (definition["length_max"], definition["length_bytes_max"]) = (().into(), ().into());
                let at = TopicPartition { topic: topic.clone(), partition };
                let end = admin.list_offsets([(at, OffsetAt::Latest)]).await.remove(0).1?;
                let (side, end) =
                    (self.client.queue(SIDE), Checkpoint::new(end.offset, Vec::new()));
                side.import(&topic, &definition.to_string(), partition, &end).await?;
                Ok("declared a queue that expires")
            }
            _ => Ok("nothing"),
        }
    }

    /// A redrive would fill a queue whose writers respect its length.
    pub(super) fn may_redrive(&self) -> bool {
        self.recipe.dead_letters != DeadLetters::Discarded
            && self.recipe.length != Length::Respected
    }

    /// Reads the dead letters as they arrive, so that one that is early is seen early.
    async fn follow_dead_letters(&self, next: &mut Offset, dice: &mut Dice) -> Result<(), Failure> {
        let from = Position::Offset(*next);
        let reader = self.client.reader().partition(DEAD_MIXED, PartitionId(0), from);
        let (mut reader, producer) = (reader.build().await?, self.producer().await);
        while self.is_loading() {
            let Ok(letter) = timeout(CALL_TIMEOUT, reader.recv()).await else { continue };
            let letter = letter?.ok_or("the reader has ended")?;
            *next = letter.offset.next();
            self.check_dead_letter(&letter);
            if let Some((id, forged)) = dice.percent(15).then(|| self.forge(&letter)).flatten()
                && producer.send(forged).await.is_ok()
            {
                self.model.borrow_mut().confirmed(id);
            }
        }
        Ok(())
    }

    /// Builds a new message with a dead letter's headers, which name a record that was acked.
    fn forge(&self, letter: &ReadRecord) -> Option<(usize, Record)> {
        let mut model = self.model.borrow_mut();
        let (partition, offset) = model.last_acked.filter(|_| self.may_redrive())?;
        let id = model.add(Message::new(0, false, Fate::Unknown));
        let changed = [DEAD_LETTER_PARTITION, DEAD_LETTER_OFFSET, DEAD_LETTER_REASON, ID];
        let copied =
            letter.headers.iter().filter(|header| !changed.contains(&header.name.as_str()));
        let record = Record::to(DEAD_MIXED).key("0").value(format!("{id}/"));
        let record = copied.fold(record, |record, header| {
            record.header(header.name.clone(), header.value.clone().unwrap_or_default())
        });
        let record = record.header(DEAD_LETTER_PARTITION, partition.to_string());
        Some((id, record.header(DEAD_LETTER_OFFSET, offset.to_string())))
    }
}
