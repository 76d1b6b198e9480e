//! `TrimPartitions`: raises the log start of partitions that this broker leads.

use tidelog_proto::v1::trim_partitions_result::Result as Trimmed;
use tidelog_proto::v1::{
    Error, TrimPartitionsItem, TrimPartitionsRequest, TrimPartitionsResponse, TrimPartitionsResult,
};
use tidelog_types::{ErrorCode, Offset};
use tokio::time::timeout_at;
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::cluster::Cluster;
use crate::partition::led_partition;
use crate::partition::propose_error;
use crate::request::{admin_deadline, at_most, invalid};
use crate::{Session, limits};

/// The `before_offset` that means "trim up to the high watermark", as in Kafka's `DeleteRecords`.
const ALL: i64 = -1;

impl Session {
    pub(crate) async fn handle_trim_partitions(
        &self,
        request: TrimPartitionsRequest,
    ) -> Result<TrimPartitionsResponse, Error> {
        at_most(request.items.len(), limits::ADMIN_PARTITIONS_MAX, "partitions")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let trim = |item| {
            let cluster = &cluster;
            async move {
                let trimmed =
                    timeout_at(deadline, self.trim_partition(cluster, item, request.force)).await;
                let message = "the trim timed out and may or may not have taken effect";
                let trimmed = trimmed
                    .unwrap_or_else(|_| Err(Error::new(ErrorCode::RequestTimedOut, message)));
                let start = trimmed.map(Offset::to_wire).map_err(|error| self.locate(error));
                let result = Some(start.map_or_else(Trimmed::Error, Trimmed::LogStart));
                TrimPartitionsResult { result }
            }
        };
        let results = futures_util::future::join_all(request.items.iter().map(trim)).await;
        Ok(TrimPartitionsResponse { results })
    }

    /// Returns the new log start. It never moves back, so it may be above the requested offset.
    async fn trim_partition(
        &self,
        cluster: &Cluster,
        item: &TrimPartitionsItem,
        force: bool,
    ) -> Result<Offset, Error> {
        self.authorize(Operation::Delete, Resource::Topic(&item.topic))?;
        let group = cluster.find_fresh(&item.topic, item.partition, "").await?;
        if !force
            && cluster.machine().topic(group.topic).is_some_and(|it| it.configs.is_versioned())
        {
            return Err(invalid(format!(
                "topic {} has key.versions, and a key that loses all its records starts again at \
                 version 1: to trim it anyway, use `tidelog topic trim --force`",
                item.topic
            )));
        }
        if !force && let Some((mirror, _)) = cluster.machine().mirrors().copying(group.topic) {
            let message = format!(
                "topic {} is a copy of mirror {mirror}, which would not fetch the records again: trim its \
                 source, or use `tidelog topic trim --force`",
                item.topic
            );
            return Err(Error::new(ErrorCode::PolicyViolation, message));
        }
        let partition = led_partition(cluster, group)?;
        let (name, number) = (&item.topic, item.partition);
        let before = partition.watermarks().progress;
        let to = match item.before_offset {
            ALL => before.high_watermark,
            offset => Offset::from_wire(offset).ok_or_else(|| {
                invalid(format!(
                    "before_offset is {offset}, but must be an offset, or {ALL} for all records"
                ))
            })?,
        };
        if to > before.high_watermark {
            let message = format!(
                "cannot trim to offset {to}: {name}/{number} ends at offset {}",
                before.high_watermark
            );
            return Err(Error::new(ErrorCode::OffsetOutOfRange, message));
        }
        if to > before.log_start {
            let trimmed = partition.trim(to).await;
            trimmed.map_err(|err| propose_error(&self.core, cluster, group, &err))?;
            info!(topic = name, partition = number, from = %before.log_start, %to, "trimmed a partition");
        }
        Ok(partition.watermarks().progress.log_start)
    }
}
