//! Checks an append on its own, before it shares a batch with others.

use prost::Message;
use tidelog_core::auth::Operation;
use tidelog_core::cluster::route::Repeat;
use tidelog_core::features::Validation;
use tidelog_core::key_placement::first_unstored;
use tidelog_core::partition::{Need, serving};
use tidelog_core::request::at_most;
use tidelog_core::{Error, Limit, Session, gate, invalid, limits, partition};
use tidelog_metadata::KeyConfig;
use tidelog_proto::v1::condition::Test;
use tidelog_proto::v1::{KeyAppendRecord, KeyAppendRequest, KeyAppendResponse, Record};
use tidelog_types::key::{CONDITIONS_MAX, VERSION_MAX};
use tidelog_types::partitioner::KeyPlacement;
use tidelog_types::user::QuotaKey;
use tidelog_types::{ErrorCode, RaftGroupId};
use tokio::time::Instant;

use crate::batch::Append;
use crate::decision::{batch_bytes, end_condition, keys};
use crate::quoted;
use crate::route::Call;

pub(crate) async fn append(
    session: &Session,
    mut request: KeyAppendRequest,
) -> Result<KeyAppendResponse, Error> {
    check_request(&request)?;
    let is_suitable = |config: Option<KeyConfig<'_>>| check_config(&request, config).is_ok();
    let (topic, timeout_ms) = (&request.topic, request.timeout_ms);
    let call = Call::open(session, Operation::Write, topic, timeout_ms, is_suitable).await?;
    check_config(&request, call.config())?;
    let group = choose_partition(&call, &request)?;
    let quota_deadline = call.deadline.min(Instant::now() + limits::QUOTA_WAIT_MAX);
    session.wait_for_quota(QuotaKey::ProduceRate, quota_deadline).await?;
    session.charge(QuotaKey::ProduceRate, request.encoded_len());

    request.partition = Some(group.partition.0);
    let repeat = if request.id.is_empty() { Repeat::Never } else { Repeat::Idempotent };
    let forwarded = |timeout_ms| KeyAppendRequest { timeout_ms, ..request.clone() };
    call.at_leader(group, repeat, forwarded, || append_here(&call, group, &request)).await
}

async fn append_here(
    call: &Call<'_>,
    group: RaftGroupId,
    request: &KeyAppendRequest,
) -> Result<KeyAppendResponse, Error> {
    let core = &call.session.core;
    let replica = serving(&call.cluster, group, Need::Leader)?.replica;
    let (rules, bytes) = (replica.batch_rules(), batch_bytes(request));
    if bytes > rules.batch_bytes_max {
        let message = format!(
            "the append takes up to {bytes} bytes, but the topic's max.message.bytes is {}",
            rules.batch_bytes_max
        );
        return Err(Error::new(ErrorCode::MessageTooLarge, message));
    }
    let records = || request.records.iter().flat_map(|it| &it.record);
    if let Some(index) = records().position(|it| it.key.is_none())
        && (rules.needs_keys || call.is_versioned())
    {
        let message = format!("record {index} has no key, but topic {} needs one", request.topic);
        return Err(Error::new(ErrorCode::InvalidRecord, message));
    }
    // In the gate, a misplaced key would fail the appends that share its batch.
    if let Some(placement) = rules.placement {
        check_placement(call, group, placement, request).await?;
    }
    let memory = core
        .in_flight
        .reserve(call.session.account(), bytes)
        .ok_or_else(|| core.limits.refuse(Limit::InFlightBytes))?;
    if let Some(rules) = rules.content {
        let batch = partition::encode(records(), core.now())?;
        let (cluster, topic, deadline) = (&*call.cluster, &replica.topic, call.deadline);
        Validation { core, cluster, topic, rules, batch: &batch, deadline }.run().await?;
    }
    let append = Append { request: request.clone(), _memory: memory };
    let outcome = gate::submit(core, &call.cluster, group, append).await?;
    Ok(KeyAppendResponse { result: Some(outcome) })
}

/// Refuses misplaced keys, except for the tombstones of keys that the partition stores.
async fn check_placement(
    call: &Call<'_>,
    group: RaftGroupId,
    placement: KeyPlacement,
    request: &KeyAppendRequest,
) -> Result<(), Error> {
    let refusal = |key: &[u8]| {
        let message = format!(
            "key {} belongs in partition {}, not {}, by key.hash: append it without naming a partition",
            quoted(key),
            placement.hash.partition(key, placement.partitions),
            group.partition
        );
        Error::new(ErrorCode::InvalidRecord, message)
    };
    let mut deleted = Vec::new();
    for Record { key, value, .. } in request.records.iter().flat_map(|entry| &entry.record) {
        match key.as_ref().filter(|key| placement.other_partition(key).is_some()) {
            Some(key) if value.is_some() => return Err(refusal(key)),
            misplaced => deleted.extend(misplaced.cloned()),
        }
    }
    if deleted.is_empty() {
        return Ok(());
    }
    let unstored = first_unstored(&call.session.core, &call.cluster, group, placement, deleted);
    unstored.await?.map_or(Ok(()), |key| Err(refusal(&key)))
}

fn check_request(request: &KeyAppendRequest) -> Result<(), Error> {
    if request.records.is_empty() {
        return Err(invalid("the request contains no records"));
    }
    at_most(request.records.len(), limits::PRODUCE_RECORDS_MAX, "records")?;
    at_most(request.conditions.len(), CONDITIONS_MAX, "conditions")?;
    at_most(request.id.len(), limits::RECORD_ID_BYTES_MAX, "bytes of id")?;
    for (index, KeyAppendRecord { record, version }) in request.records.iter().enumerate() {
        let problem = match record {
            None => "has no `record`",
            Some(Record { time_ms: Some(_), .. }) => "has a timestamp, but the leader sets that",
            _ if *version > VERSION_MAX => "has a version above 2^63 - 1",
            _ => continue,
        };
        return Err(invalid(format!("record {index} {problem}")));
    }
    match request.conditions.iter().position(|it| it.test.is_none()) {
        Some(index) => Err(invalid(format!("condition {index} has no test"))),
        None => Ok(()),
    }
}

fn check_config(request: &KeyAppendRequest, config: Option<KeyConfig<'_>>) -> Result<(), Error> {
    let needs_versions = request.records.iter().any(|it| it.version > 0)
        || request.conditions.iter().any(|it| !matches!(it.test, Some(Test::EndOffset(_))));
    let problem = match config {
        Some(config) if config.is_versioned => return Ok(()),
        _ if needs_versions => "has no versions: create it with key.versions=true",
        // Only the end offset tells where to look for the result of an earlier attempt.
        None if end_condition(request).is_none() => {
            "has no index, so an append needs an expected end offset: add that condition, set \
             key.index=true, or use a producer"
        }
        _ => return Ok(()),
    };
    Err(invalid(format!("topic {} {problem}", request.topic)))
}

fn choose_partition(call: &Call<'_>, request: &KeyAppendRequest) -> Result<RaftGroupId, Error> {
    let first = keys(request).next();
    if first.is_none() && request.partition.is_none() && call.partitions().len() > 1 {
        return Err(invalid("no record has a key, so the request must name a partition"));
    }
    let group = call.partition(request.partition, first.map_or(&[], |key| key))?;
    if request.partition.is_some() && !call.is_versioned() {
        return Ok(group);
    }
    for key in keys(request) {
        let own = call.partition(None, key)?.partition;
        if own != group.partition {
            let other = match (request.partition, first) {
                (None, Some(first)) => format!("key {} is in", quoted(first)),
                _ => "the request names".to_owned(),
            };
            return Err(invalid(format!(
                "key {} is in partition {own}, but {other} partition {}: an append writes to one \
                 partition, and key.partition.delimiter keeps related keys together",
                quoted(key),
                group.partition
            )));
        }
    }
    Ok(group)
}
