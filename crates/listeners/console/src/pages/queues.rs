//! The list of queues, a queue's page, and the redrive of its dead letters.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tidelog_listener::{Error, Session, invalid};
use tidelog_proto::v1::{self, DescribeQueueResponse, QueueName, QueuePartition, QueueSummary};
use tidelog_queues::{Access, QualifiedName, QueueAccess, QueueCalls, QueueHandle};
use tidelog_types::ErrorCode;
use tidelog_types::queue::DropReason;
use tokio::time::{Instant, timeout};

use super::queue_names::{command, location, named};
use super::queue_records::unfinished;
use super::{connections, exchanges, queue_records};
use crate::call::{Call, Outcome, Reply, section};
use crate::chart::trend;
use crate::format;
use crate::params::PAGE_ROWS;

/// How long a page waits for a queue's counts. A queue without a leader would take much longer.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long one request moves dead letters.
const REDRIVE_TIME_MAX: Duration = Duration::from_secs(20);

pub(crate) async fn all(session: &Session) -> Result<Vec<QueueSummary>, Error> {
    let mut queues = Vec::<QueueSummary>::new();
    loop {
        let after = queues.last().and_then(|it| it.queue.clone());
        match session.list_queues(v1::ListQueuesRequest { after }).await?.queues {
            page if page.is_empty() => return Ok(queues),
            page => queues.extend(page),
        }
    }
}

pub(crate) fn queue_json(summary: &QueueSummary) -> Value {
    let name = summary.queue.clone().unwrap_or_default();
    json!({
        "name": name.name, "namespace": name.namespace, "topic": summary.topic, "partitions": summary.partitions,
        "dead_letter_queue": dead_letter_queue(summary).map(|it| it.name),
    })
}

pub(crate) async fn list(call: &Call) -> Outcome {
    let (queues, pager) = call.params.search_to_sort(all(&call.session).await?, |it| {
        it.queue.as_ref().map_or("", |it| &it.name)
    })?;
    let worker_counts = connections::worker_counts(&call.session).await;
    let row = async |summary: &QueueSummary| {
        let name = summary.queue.clone().unwrap_or_default();
        let (queue, dead, handle) = tokio::join!(
            describe(&call.session, summary.queue.clone()),
            dead_letters(&call.session, summary),
            open(&call.session, &name)
        );
        let workers = match &worker_counts {
            Some(counts) => Some(counts.get(&(name.namespace, name.name)).copied().unwrap_or(0)),
            // The queue itself counts only the workers that hold a stream.
            None => queue.as_ref().ok().and_then(|queue| Some(queue.partitions.first()?.consumers)),
        };
        let rates =
            handle.ok().map(|handle| tidelog_activity::queue_activity(&call.session, &handle));
        json!({
            "queue": queue_json(summary), "counts": section(queue.map(|it| counts(&it.partitions))),
            "dead": dead.ok().flatten().map(|it| unfinished(&it)), "workers": workers,
            "delivered": rates.map(|rates| rates.delivered), "acked": rates.map(|rates| rates.acked),
        })
    };
    let mut rows = Vec::new();
    for page in queues.chunks(PAGE_ROWS) {
        rows.extend(join_all(page.iter().map(&row)).await);
    }
    Ok(Reply::Page("queues.html", json!({"rows": call.params.sort(rows, &pager), "pager": pager})))
}

pub(crate) async fn show(call: &Call) -> Outcome {
    let queue = describe(&call.session, Some(named(call))).await?;
    let summary = queue.summary.clone().unwrap_or_default();
    let settings = summary.settings.clone().unwrap_or_default();
    let QueueName { name, namespace } = named(call);
    let handle = open(&call.session, &named(call)).await?;
    let rates = tidelog_activity::queue_activity(&call.session, &handle);
    let chart = trend(
        &tidelog_activity::queue_trend(&call.session, &handle),
        ["Delivered", "Acked"],
        1_000.0,
    );
    let workers = connections::consumers(&call.session, "queue", &name, &namespace).await;
    let bindings = exchanges::bindings_to(&call.session, &named(call)).await;
    let waiting = queue_records::waiting(&call.session, &queue).await;
    let letters = async {
        match dead_letters(&call.session, &summary).await? {
            Some(dead) => queue_records::dead_letters(&call.session, &dead).await,
            None => Ok(Value::Null),
        }
    };
    Ok(Reply::Page(
        "queue.html",
        json!({
            "queue": queue_json(&summary), "counts": counts(&queue.partitions), "dead": section(letters.await),
            "oldest_ms": queue.partitions.iter().filter_map(|it| it.oldest_time_ms).min().map(|it| call.console.core.now().0 - it),
            "query": call.params.query(&["name", "namespace"]),
            "delivered": rates.delivered, "acked": rates.acked, "chart": chart, "workers": workers,
            "bindings": section(bindings.map(|rows| json!({"rows": rows}))), "waiting": section(waiting),
            "unprotected_reason": summary.unprotected_reason,
            "settings": {
                "lease_ms": settings.lease_ms, "delivery_limit": settings.delivery_limit, "ordered": settings.ordered,
                "backoff_min_ms": settings.backoff_min_ms, "backoff_max_ms": settings.backoff_max_ms,
                "ttl_ms": settings.ttl_ms, "dedup_window_ms": settings.dedup_window_ms, "priority_max": settings.priority_max,
            },
        }),
    ))
}

pub(crate) async fn redrive_preview(call: &Call) -> Outcome {
    let summary = describe(&call.session, Some(named(call))).await?.summary.unwrap_or_default();
    let dead = dead_letters(&call.session, &summary)
        .await?
        .ok_or_else(|| invalid("the queue has no dead-letter queue"))?;
    Ok(Reply::Page(
        "redrive.html",
        json!({
            "queue": queue_json(&summary), "count": unfinished(&dead), "now": call.console.core.now().0,
            "query": call.params.query(&["name", "namespace"]), "command": command(call, "queue redrive").to_string(),
        }),
    ))
}

/// Moves the dead letters from before the preview.
pub(crate) async fn redrive(call: &Call) -> Outcome {
    let mut request = v1::RedriveQueueRequest {
        queue: Some(named(call)),
        max_records: 0,
        until_time_ms: call.params.number("until")?,
        end_offsets: Vec::new(),
    };
    let (started, mut moved) = (Instant::now(), 0);
    let rest = loop {
        let response = call.session.redrive_queue(request.clone()).await?;
        request.end_offsets = response.end_offsets;
        match response.moved {
            0 => break "",
            more => moved += more as usize,
        }
        if started.elapsed() >= REDRIVE_TIME_MAX {
            break " More are left: redrive again, or use the command.";
        }
    };
    let message =
        format!("Moved {} back to the queue.{rest}", format::counted(moved, "dead letter"));
    Reply::done(location(call, "/queue"), message, &command(call, "queue redrive"))
}

pub(super) async fn describe(
    session: &Session,
    queue: Option<QueueName>,
) -> Result<DescribeQueueResponse, Error> {
    let no_leader =
        |_| Error::new(ErrorCode::LeaderNotAvailable, "a partition of the queue does not respond");
    timeout(COUNT_TIMEOUT, session.describe_queue(v1::DescribeQueueRequest { queue }))
        .await
        .map_err(no_leader)?
}

async fn open(session: &Session, queue: &QueueName) -> Result<QueueHandle, Error> {
    session
        .queues()
        .open(&QualifiedName::new(&queue.namespace, &queue.name), Access::Describe)
        .await
}

fn dead_letter_queue(summary: &QueueSummary) -> Option<QueueName> {
    let name =
        summary.settings.as_ref()?.dead_letter_queue.clone().filter(|name| !name.is_empty())?;
    Some(QueueName { name, namespace: summary.queue.as_ref()?.namespace.clone() })
}

async fn dead_letters(
    session: &Session,
    summary: &QueueSummary,
) -> Result<Option<DescribeQueueResponse>, Error> {
    let Some(name) = dead_letter_queue(summary) else { return Ok(None) };
    describe(session, Some(name)).await.map(Some)
}

fn counts(partitions: &[QueuePartition]) -> Value {
    let sum = |count: fn(&QueuePartition) -> u64| partitions.iter().map(count).sum::<u64>();
    let mut drops = BTreeMap::<&str, u64>::new();
    for dropped in partitions.iter().flat_map(|partition| &partition.drops) {
        *drops.entry(&dropped.reason).or_default() += dropped.records;
    }
    let drop_row = |(reason, records): (&&str, &u64)| {
        let is_estimate = DropReason::from_name(reason).is_some_and(DropReason::is_estimated);
        json!({"reason": reason, "records": records, "is_estimate": is_estimate})
    };
    let set_aside = partitions.iter().enumerate().flat_map(|(partition, progress)| {
        let records = progress.set_aside.iter();
        records.map(
            move |it| json!({"partition": partition, "offset": it.offset, "reason": it.reason}),
        )
    });
    json!({
        "is_estimate": partitions.iter().any(|it| it.ready_min.is_some_and(|min| min < it.ready)),
        "dropped": drops.values().sum::<u64>(), "drops": Vec::from_iter(drops.iter().map(drop_row)),
        "set_aside_count": sum(|it| it.set_aside_count), "set_aside": Vec::from_iter(set_aside.take(10)),
        "misplaced": sum(|it| it.misplaced),
        "ready": sum(|it| it.ready), "leased": sum(|it| it.leased), "delayed": sum(|it| it.delayed), "dying": sum(|it| it.dying),
        "dead_letter_error": partitions.iter().map(|it| &it.dead_letter_error).find(|it| !it.is_empty()),
    })
}
