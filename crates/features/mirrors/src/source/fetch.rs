//! `Fetch` and `ListOffsets` for the partitions that one source broker leads.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_core::Error;
use tidelog_kafka_wire::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use tidelog_kafka_wire::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use tidelog_kafka_wire::messages::{FetchRequest, ListOffsetsRequest};
use tidelog_kafka_wire::{ApiKey, code};
use tidelog_state::partition::MIRROR_OFFSET_MAX;
use tidelog_types::Offset;
use tokio::sync::OwnedSemaphorePermit;

use super::{Connection, FetchSession, Located, check, failed};

const WAIT_MS: i32 = 500;
const READ_COMMITTED: i8 = 1;
/// The last version of `Fetch` that identifies topics by name.
const LAST_VERSION_WITH_NAMES: i16 = 12;
const THROTTLE_MAX: Duration = Duration::from_secs(60);

/// One partition of a fetch.
#[derive(Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) at: &'a Located,
    pub(crate) from: Offset,
    pub(crate) bytes_max: usize,
}

/// A source's response for one partition.
#[derive(Debug)]
pub(crate) enum Fetched {
    /// Its high watermark is a valid offset. Nothing else is checked.
    Data(PartitionData),
    OutOfRange {
        log_start: Offset,
    },
}

impl Fetched {
    /// The size of the records.
    pub(crate) fn bytes(&self) -> usize {
        let Self::Data(data) = self else { return 0 };
        data.records.0.iter().map(|part| part.len()).sum()
    }
}

/// A source's response to a fetch.
#[derive(Debug)]
pub(crate) struct Response {
    /// One result for each wanted partition, in order.
    pub(crate) partitions: Vec<Result<Fetched, Error>>,
    /// How long the source's quota asks the mirror to wait (KIP-219).
    pub(crate) throttle: Duration,
    _memory: OwnedSemaphorePermit,
}

/// An end of a source's log, by its timestamp in `ListOffsets`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    HighWatermark = -1,
    LogStart = -2,
}

/// Fetches decided records. A `session` belongs to one connection.
pub(crate) async fn fetch(
    connection: &mut Connection,
    mut session: Option<&mut FetchSession>,
    wanted: &[Wanted<'_>],
    bytes_max: usize,
) -> Result<Response, Error> {
    let mut version = connection.version(ApiKey::Fetch)?;
    if wanted.iter().any(|wanted| wanted.at.topic_id.0 == 0) {
        version = version.min(LAST_VERSION_WITH_NAMES);
    }
    let (response, memory) = loop {
        let mut request = request(wanted, bytes_max);
        session.iter_mut().for_each(|session| session.shorten(version, &mut request));
        let (response, memory) = connection.call_in(version, &request).await?;
        if session.as_mut().is_none_or(|session| session.advance(&response)) {
            break (response, memory);
        }
    };
    check(response.error_code, "serve a fetch")?;
    let throttle =
        Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0)).min(THROTTLE_MAX);
    // A quota empties the response, whatever has changed.
    session.take_if(|_| !throttle.is_zero() && response.responses.is_empty());
    let mut by_topic = BTreeMap::<_, BTreeMap<_, _>>::new();
    for topic in response.responses {
        let partitions = topic.partitions.into_iter().map(|data| (data.partition_index, data));
        by_topic.entry((topic.topic, topic.topic_id.0)).or_default().extend(partitions);
    }
    let take = |Wanted { at, .. }: &Wanted<'_>| {
        let key = if version > LAST_VERSION_WITH_NAMES {
            (String::new(), at.topic_id.0)
        } else {
            (at.topic.clone(), 0)
        };
        let data = by_topic.get_mut(&key).and_then(|topic| topic.remove(&at.partition));
        match &mut session {
            Some(session) => {
                session.complete((at.topic.clone(), at.topic_id.0, at.partition), data)
            }
            None => data,
        }
    };
    let found: Vec<_> = wanted.iter().map(take).collect();
    let is_outside = |data: &PartitionData| data.error_code == code::OFFSET_OUT_OF_RANGE;
    let outside =
        wanted.iter().zip(&found).filter(|(_, data)| data.as_ref().is_some_and(is_outside));
    let outside: Vec<_> = outside.map(|(wanted, _)| wanted.at).collect();
    let mut starts = list_offsets(connection, &outside, Bound::LogStart).await?.into_iter();
    let result = |(Wanted { at, .. }, data): (&Wanted<'_>, Option<PartitionData>)| match data {
        Some(data) if is_outside(&data) => {
            Ok(Fetched::OutOfRange { log_start: starts.next().expect("it was listed")? })
        }
        Some(data) => {
            check(data.error_code, format_args!("serve {}/{}", at.topic, at.partition))?;
            offset(data.high_watermark).map(|_| Fetched::Data(data))
        }
        None if throttle.is_zero() => Err(missing(at)),
        None => Err(Error::new(
            tidelog_types::ErrorCode::QuotaExceeded,
            "the source's quota throttles the mirror",
        )),
    };
    Ok(Response {
        partitions: wanted.iter().zip(found).map(result).collect(),
        throttle,
        _memory: memory,
    })
}

/// Returns one end of each partition, in order.
pub(crate) async fn list_offsets(
    connection: &mut Connection,
    partitions: &[&Located],
    bound: Bound,
) -> Result<Vec<Result<Offset, Error>>, Error> {
    if partitions.is_empty() {
        return Ok(Vec::new());
    }
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for at in partitions {
        topics.entry(at.topic.clone()).or_default().push(ListOffsetsPartition {
            partition_index: at.partition,
            current_leader_epoch: at.leader_epoch,
            timestamp: bound as i64,
            ..Default::default()
        });
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| ListOffsetsTopic { name, partitions })
        .collect();
    let response =
        connection.call(&ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics }).await?;
    let mut listed = BTreeMap::new();
    for topic in &response.topics {
        listed.extend(
            topic.partitions.iter().map(|found| ((&topic.name, found.partition_index), found)),
        );
    }
    let result = |at: &&Located| {
        let found = listed.get(&(&at.topic, at.partition)).ok_or_else(|| missing(at))?;
        check(found.error_code, format_args!("list the offsets of {}/{}", at.topic, at.partition))?;
        offset(found.offset)
    };
    Ok(partitions.iter().map(result).collect())
}

fn request(wanted: &[Wanted<'_>], bytes_max: usize) -> FetchRequest {
    let partition = |wanted: &Wanted<'_>| FetchPartition {
        partition: wanted.at.partition,
        current_leader_epoch: wanted.at.leader_epoch,
        fetch_offset: wanted.from.to_wire(),
        partition_max_bytes: wanted.bytes_max as i32,
        ..Default::default()
    };
    let topics = wanted.chunk_by(|a, b| a.at.topic == b.at.topic).map(|run| FetchTopic {
        topic: run[0].at.topic.clone(),
        topic_id: run[0].at.topic_id,
        partitions: run.iter().map(partition).collect(),
    });
    FetchRequest {
        max_wait_ms: WAIT_MS,
        min_bytes: 1,
        max_bytes: bytes_max as i32,
        isolation_level: READ_COMMITTED,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn offset(wire: i64) -> Result<Offset, Error> {
    let valid = Offset::from_wire(wire).filter(|offset| offset.0 <= MIRROR_OFFSET_MAX);
    valid.ok_or_else(|| {
        failed(format!(
            "the source reports offset {wire}, but a mirror accepts only 0 to {MIRROR_OFFSET_MAX}"
        ))
    })
}

fn missing(at: &Located) -> Error {
    failed(format!("the source's response lacks {}/{}", at.topic, at.partition))
}
