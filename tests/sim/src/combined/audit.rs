//! Drains the queue after the load, and accounts for every message.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_client::queue::{Checkpoint, QueueProgress};
use tidelog_client::{Offset, PartitionId, Position, ReadRecord, Until};
use tidelog_types::queue::{DELAY, DELIVER_AT};

use super::model::{Id, id_of, priority_in};
use super::recipe::Cleanup;
use super::{DEAD_MIXED, MIXED, Mix, NEEDS};
use crate::history::Place;
use crate::workload::Failure;

/// What the cluster holds at the end.
#[derive(Debug, Default)]
struct Stock {
    unfinished: BTreeSet<Id>,
    /// The unfinished records that compaction has removed, and that the queue has yet to count.
    compacted: BTreeSet<Place>,
    drops: BTreeMap<String, u64>,
}

impl Mix<'_> {
    /// Waits for the workers, first with the records that are set aside, and then after a redrive.
    pub(super) async fn drain(&self) -> bool {
        if !self.becomes_idle("records wait behind those that are set aside").await {
            return false;
        }
        let wide = vec![("max.message.bytes", self.recipe.batch_bytes_max().to_string())];
        self.configure(DEAD_MIXED, wide).await.expect("the name is valid");
        self.is_redriving.set(true);
        let is_redriven = async || {
            let queue = self.client.queue(MIXED);
            let has_letters = queue.describe().await?.partitions.iter().any(|it| it.dying > 0);
            if self.may_redrive() && !has_letters {
                queue.redrive().await?;
            }
            Ok(!has_letters)
        };
        self.stage.eventually(NEEDS, "queues_drain", "dead letters are stuck", is_redriven).await
            && self.becomes_idle("redriven records remain").await
            && (self.recipe.cleanup != Cleanup::Compaction || self.reads_to_end().await)
    }

    pub(super) async fn audit(&self) {
        let mut stock = Stock::default();
        let is_taken = async || {
            stock = self.take_stock().await?;
            Ok(true)
        };
        if !self.stage.eventually(NEEDS, "readers_recover", "cannot take stock", is_taken).await {
            return;
        }
        self.note(format_args!("{stock:?}"));
        let mut model = self.model.borrow_mut();
        for (reason, count) in &stock.drops {
            if !self.recipe.allows_drops(reason) {
                model.violations.push(("drops_have_a_cause", format!("{count} were {reason}")));
            }
            self.stage.history.lock().queues.count(format!("messages dropped as {reason}"), *count);
        }
        // Each missing message needs a drop of its own, for a reason that can apply to it.
        let dropped = |reason: &str| stock.drops.get(reason).copied().unwrap_or_default() as usize;
        let any =
            dropped("maxlen") + dropped("deleted") + dropped("compacted") + stock.compacted.len();
        let missing = model.missing(&stock.unfinished);
        let count = |is_poison: bool, has_ttl: bool| {
            let all = missing.iter().map(|(_, message)| (message.is_poison, message.ttl.is_some()));
            all.filter(|kind| *kind == (is_poison, has_ttl)).count()
        };
        let plain = count(false, false);
        if plain > any
            || plain + count(true, false) > any + dropped("rejected")
            || plain + count(false, true) > any + dropped("expired")
            || missing.len() > any + dropped("rejected") + dropped("expired")
        {
            let what =
                format!("{} are missing, with {:?}: {missing:?}", missing.len(), stock.drops);
            model.violations.push(("messages_are_accounted_for", what));
        }
    }

    async fn becomes_idle(&self, what: &str) -> bool {
        let is_idle = |progress: &QueueProgress| {
            let prolonged = progress.leased + progress.delayed;
            let may_wait = !self.recipe.clock_error.is_zero() && prolonged > 0;
            progress.dying == progress.set_aside_count
                && (prolonged == 0 || may_wait)
                && (progress.ready == 0 || (may_wait && self.recipe.is_ordered))
        };
        let holds = async || {
            let partitions = self.client.queue(MIXED).describe().await?.partitions;
            match partitions.iter().all(is_idle) {
                true => Ok(true),
                false => Err(format!("{partitions:?}").into()),
            }
        };
        self.stage.eventually(NEEDS, "queues_drain", what, holds).await
    }

    /// Waits until no record is above the queue's cursor or in a lane. Compaction could remove such a record
    /// after the workers have stopped, and the queue counts that drop only when it reads on.
    async fn reads_to_end(&self) -> bool {
        let holds = async || {
            let queue = self.client.queue(MIXED);
            for partition in (0..queue.describe().await?.summary.partitions).map(PartitionId) {
                let Checkpoint { next, lanes, .. } =
                    queue.export(partition).await?.ok_or("it is exclusive")?.checkpoint;
                let next = lanes.iter().map(|lane| lane.next).fold(next, Offset::min);
                let reader =
                    self.client.reader().partition(MIXED, partition, Position::Offset(next));
                if reader.until(Until::End).build().await?.recv().await?.is_some() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        self.stage.eventually(NEEDS, "queues_drain", "records remain unread", holds).await
    }

    /// A record can still move between the two queues, so the first one is read twice.
    async fn take_stock(&self) -> Result<Stock, Failure> {
        let mut stock = Stock::default();
        for name in [MIXED, DEAD_MIXED, MIXED] {
            self.add_unfinished(name, &mut stock).await?;
        }
        let described = self.client.queue(MIXED).describe().await?;
        for (reason, count) in described.partitions.into_iter().flat_map(|it| it.drops) {
            *stock.drops.entry(reason).or_default() += count;
        }
        if self.recipe.cleanup != Cleanup::Compaction {
            stock.compacted.clear();
        }
        Ok(stock)
    }

    async fn add_unfinished(&self, name: &str, stock: &mut Stock) -> Result<(), Failure> {
        let queue = self.client.queue(name);
        let mut checkpoints = Vec::<Checkpoint>::new();
        let mut entries = BTreeSet::new();
        for partition in (0..queue.describe().await?.summary.partitions).map(PartitionId) {
            let checkpoint = queue.export(partition).await?.ok_or("it is exclusive")?.checkpoint;
            entries.extend(checkpoint.unfinished.iter().map(|record| (partition, record.offset)));
            checkpoints.push(checkpoint);
        }
        let reader = self.client.reader().topic(name, Position::Earliest).until(Until::End);
        let mut reader = reader.build().await?;
        while let Some(record) = reader.recv().await? {
            let checkpoint = checkpoints.get(record.partition.0 as usize);
            if entries.remove(&(record.partition, record.offset))
                || checkpoint.is_none_or(|checkpoint| self.is_unread(&record, checkpoint))
            {
                stock.unfinished.insert(id_of(&record));
            }
            if name == DEAD_MIXED {
                self.check_dead_letter(&record);
            }
        }
        stock.compacted.extend(entries);
        Ok(())
    }

    /// Whether a record is above a checkpoint's cursor, or in one of its lanes.
    fn is_unread(&self, record: &ReadRecord, checkpoint: &Checkpoint) -> bool {
        let priority = priority_in(record, self.recipe.priority_max);
        let is_delayed = [DELAY, DELIVER_AT].iter().any(|name| record.header(name).is_some());
        let lane = checkpoint.lanes.iter().find(|lane| lane.priority == priority && !is_delayed);
        record.offset >= lane.map_or(checkpoint.next, |lane| lane.next)
    }
}
