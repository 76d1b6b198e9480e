//! `MovePartitions`: reassigns the replicas of partitions to other brokers.

use tidelog_metadata::plan::check_room;
use tidelog_metadata::{Command, Outcome, PartitionMove};
use tidelog_proto::v1::{Error, MovePartitionsItem, MovePartitionsRequest, MovePartitionsResponse};
use tidelog_types::BrokerId;
use tracing::info;

use crate::auth::{Operation, Resource};
use crate::cluster::{Cluster, rejected, unexpected};
use crate::request::{admin_deadline, at_most, task_failed};
use crate::{Session, limits};

impl Session {
    pub(crate) async fn handle_move_partitions(
        &self,
        request: MovePartitionsRequest,
    ) -> Result<MovePartitionsResponse, Error> {
        self.authorize(Operation::Alter, Resource::Cluster)?;
        at_most(request.items.len(), limits::ADMIN_PARTITIONS_MAX, "partitions")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let cluster = self.core.cluster()?;
        let mut moves = Vec::with_capacity(request.items.len());
        for item in &request.items {
            moves.push(self.partition_move(&cluster, item).await?);
        }
        let command = Command::MovePartitions { moves: self.check_room(&cluster, moves).await? };
        let outcome = if request.validate_only {
            cluster.catch_up(deadline).await?;
            cluster.machine().dry_run(&command, self.core.now()).map_err(rejected)?
        } else {
            cluster.propose(&command, deadline).await?
        };
        let Outcome::PartitionsMove { changed } = outcome else {
            return Err(unexpected(&outcome));
        };
        if !request.validate_only {
            for item in &request.items {
                let (topic, partition, replicas) = (&item.topic, item.partition, &item.replicas);
                info!(topic, partition, ?replicas, "reassigned a partition");
            }
        }
        Ok(MovePartitionsResponse { changed })
    }

    /// Returns the moves unless one would take a broker below its reserve.
    async fn check_room(
        &self,
        cluster: &Cluster,
        moves: Vec<PartitionMove>,
    ) -> Result<Vec<PartitionMove>, Error> {
        let (machine, disks) = (cluster.machine(), cluster.disks());
        let copies = |one: &PartitionMove| {
            let is_new =
                |id| machine.partition(one.group).is_some_and(|it| !it.replicas.contains(id));
            one.replicas.iter().any(|id| is_new(id) && disks.contains_key(id))
        };
        if !moves.iter().any(copies) {
            return Ok(moves);
        }
        let facts = cluster.survey_replicas().await.facts;
        let checked =
            self.core.env.blocking(move || check_room(&machine, &facts, &moves).map(|()| moves));
        checked.await.map_err(task_failed)?.map_err(rejected)
    }

    async fn partition_move(
        &self,
        cluster: &Cluster,
        item: &MovePartitionsItem,
    ) -> Result<PartitionMove, Error> {
        let group = cluster.find_fresh(&item.topic, item.partition, "").await?;
        Ok(PartitionMove { group, replicas: item.replicas.iter().copied().map(BrokerId).collect() })
    }
}
