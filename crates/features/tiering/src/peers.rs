//! Serves the calls between the replicas of a tiered partition. `raft.proto` documents them.

use std::sync::Arc;
use std::time::Duration;

use tidelog_core::features::Internals;
use tidelog_core::partition::led_partition;
use tidelog_core::{Core, Error, invalid};
use tidelog_proto::v1::{
    RecoverBlockRequest, RecoverBlockResponse, ReportDamageRequest, ReportDamageResponse,
    VerifyObjectRequest, VerifyObjectResponse,
};
use tidelog_state::archive::{Damage, Row};
use tidelog_types::{Offset, PartitionId, RaftGroupId};

use crate::calls::{ask_leader, busy, store_failed};
use crate::store::Context;
use crate::worker::Worker;
use crate::worker::leader::Job;

pub(crate) async fn verify_object(
    core: &Arc<Core>,
    request: VerifyObjectRequest,
) -> Result<VerifyObjectResponse, Error> {
    let worker = find(core, &request.topic_id, request.partition)?;
    let row = Row::decode_page(&request.row).ok().and_then(|mut rows| rows.pop());
    let row = row.ok_or_else(|| invalid("malformed row"))?;
    let verdict = worker.verify(row, Duration::from_millis(request.age_max_ms)).await;
    Ok(VerifyObjectResponse { is_intact: verdict.map_err(store_failed)?.is_ok() })
}

pub(crate) async fn report_damage(
    core: &Arc<Core>,
    request: ReportDamageRequest,
) -> Result<ReportDamageResponse, Error> {
    let worker = find(core, &request.topic_id, request.partition)?;
    let damage = Damage::decode(&request.damage).map_err(|err| invalid(err.to_string()))?;
    led_partition(&worker.cx.cluster, worker.group())?;
    worker.remote().note_reported_damage(&damage);
    ask_leader(&worker.cx, worker.group(), Job::RecordDamage(Vec::new())).await?;
    Ok(ReportDamageResponse {})
}

pub(crate) async fn recover_block(
    core: &Arc<Core>,
    request: RecoverBlockRequest,
) -> Result<RecoverBlockResponse, Error> {
    let worker = find(core, &request.topic_id, request.partition)?;
    let end = Offset(request.end).min(worker.partition.watermarks().readable);
    let block = worker.read_disk(Offset(request.start)..end).await?;
    Ok(RecoverBlockResponse { block: block.encode().into() })
}

fn find(core: &Arc<Core>, topic_id: &str, partition: u32) -> Result<Worker, Error> {
    let topic = topic_id.parse().map_err(|_| invalid("malformed topic id"))?;
    let cx = Context::of(core, &core.cluster()?).ok_or_else(busy)?;
    Worker::find(&cx, RaftGroupId::new(topic, PartitionId(partition))).ok_or_else(busy)
}
