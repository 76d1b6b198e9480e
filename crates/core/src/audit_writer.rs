//! Writes the queued audit events to the audit topic, at least once each.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tidelog_proto::v1::create_topics_result::Result as Created;
use tidelog_proto::v1::produce_records_result::Result as Written;
use tidelog_proto::v1::{
    ConfigValue, CreateTopicsRequest, NewTopic, ProduceRecordsRequest, Record,
};
use tidelog_types::{AUDIT_TOPIC, ErrorCode};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::cluster::Cluster;
use crate::config::AuthorizationMode;
use crate::limits::Backoff;
use crate::{Core, Error, Session};

const MINUTE: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a stopping broker waits for its queue to empty.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The most events in one write. With the longest events, that is still below the topic's limit for
/// a batch.
const EVENTS_PER_WRITE: usize = 100;

/// The configs of the audit topic when it is created. They override each cluster-wide default that
/// could reject or lose events. An administrator can change them.
const TOPIC_CONFIGS: [(&str, &str); 6] = [
    ("cleanup.policy", "delete"),
    ("durability", "fsync"),
    ("max.message.bytes", "1049600"),
    ("message.timestamp.type", "LogAppendTime"),
    ("retention.bytes", "-1"),
    ("retention.ms", "7776000000"),
];

/// Runs the audit log for as long as the broker runs.
pub(crate) async fn write(core: Arc<Core>, cluster: Arc<Cluster>) {
    if core.authorization() == AuthorizationMode::Off {
        return;
    }
    let _unwritten = LogUnwritten(&core);
    tokio::join!(write_queue(&core, &cluster), end_periods(&core));
}

/// Waits briefly for the queued events to be written, before the broker stops.
pub(crate) async fn flush(core: &Core, within: Duration) {
    let (audit, deadline) = (&core.security.audit, Instant::now() + within.min(FLUSH_TIMEOUT));
    audit.end_minute(core);
    let mut backoff = Backoff::default();
    while !audit.is_empty() && backoff.wait(deadline).await {}
}

async fn end_periods(core: &Core) {
    loop {
        for _ in 0..60 {
            sleep(MINUTE).await;
            core.security.audit.end_minute(core);
        }
        core.security.audit.end_hour();
    }
}

async fn write_queue(core: &Arc<Core>, cluster: &Cluster) {
    let (audit, session) = (&core.security.audit, core.own_session());
    let mut is_failing = false;
    loop {
        let events = audit.oldest(EVENTS_PER_WRITE).await;
        if let Err(err) = append(&session, cluster, &events).await {
            if !std::mem::replace(&mut is_failing, true) && cluster.has_caught_up() {
                warn!(%err, "cannot write to the audit topic, retrying");
            }
            sleep(RETRY_DELAY).await;
            continue;
        }
        is_failing = false;
        audit.mark_written(core, events.len());
    }
}

async fn append(session: &Session, cluster: &Cluster, events: &[Bytes]) -> Result<(), Error> {
    session.core.security_tables()?;
    if cluster.machine().topic_by_name(AUDIT_TOPIC).is_none() {
        create_topic(session).await?;
    }
    let record = |json: &Bytes| Record { value: Some(json.clone()), ..Record::default() };
    let request = ProduceRecordsRequest {
        topic: AUDIT_TOPIC.to_owned(),
        partition: Some(0),
        records: events.iter().map(record).collect(),
        ..ProduceRecordsRequest::default()
    };
    match session.produce_records(request).await?.results.pop().and_then(|it| it.result) {
        Some(Written::Error(error)) => Err(error),
        _ => Ok(()),
    }
}

async fn create_topic(session: &Session) -> Result<(), Error> {
    let config =
        |(name, value): (&str, &str)| ConfigValue { name: name.into(), value: Some(value.into()) };
    let configs = TOPIC_CONFIGS.map(config).into();
    let topic =
        NewTopic { name: AUDIT_TOPIC.into(), partitions: 1, replication_factor: 0, configs };
    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    match session.create_topics(request).await?.results.pop().and_then(|it| it.result) {
        // Another broker may have created it first.
        Some(Created::Error(error)) if error.error_code() != Ok(ErrorCode::TopicAlreadyExists) => {
            Err(error)
        }
        _ => Ok(()),
    }
}

fn log(json: &Bytes) {
    info!(event = &*String::from_utf8_lossy(json), "audit event that is not in the audit topic");
}

/// Writes the queued events to the broker's log when the writer is stopped.
struct LogUnwritten<'a>(&'a Core);

impl Drop for LogUnwritten<'_> {
    fn drop(&mut self) {
        self.0.security.audit.take_unwritten().iter().for_each(log);
    }
}
