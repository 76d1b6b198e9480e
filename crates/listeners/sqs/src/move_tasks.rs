//! Message move tasks, which redrive a dead-letter queue in the background.
//!
//! A task runs on the broker that was asked to start it, and only that broker knows it. If the
//! broker stops, the remaining messages stay in the dead-letter queue.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_queues::{Access, QueueHandle, QueueId, RedriveLimit, Redriven};
use tidelog_types::Timestamp;
use tidelog_types::sync::MutexExt;
use tokio::time::{Instant, sleep_until};

use crate::failure::Failure;
use crate::{Context, name_in_arn, within};

/// The most tasks that a broker remembers. It forgets ended ones first.
const TASKS_MAX: usize = 100;
const RATE_MAX: u64 = 500;
const RUNNING: &str = "RUNNING";

/// The tasks of this broker, newest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct MoveTasks(Arc<Mutex<VecDeque<Task>>>);

#[derive(Debug)]
struct Task {
    handle: String,
    queue: QueueId,
    request: Start,
    started: Timestamp,
    status: &'static str,
    failure: Option<String>,
    moved: usize,
    total: u64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Start {
    source_arn: String,
    destination_arn: Option<String>,
    max_number_of_messages_per_second: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct List {
    source_arn: String,
    max_results: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Cancel {
    task_handle: String,
}

pub(crate) async fn start(cx: &Context, request: Start) -> Result<Value, Failure> {
    let rate = within(
        "MaxNumberOfMessagesPerSecond",
        request.max_number_of_messages_per_second,
        1,
        RATE_MAX,
    )?;
    let source = open(cx, &request.source_arn, Access::Work).await?;
    let which = match &request.destination_arn {
        Some(arn) => Redriven::To(open(cx, arn, Access::Send).await?.queue().name.clone()),
        None => Redriven::ToOrigins,
    };
    let total = source.progress(true).await?.iter().map(|it| it.ready).sum();
    let limit = source.redrive_limit().await?;
    let (handle, queue, started) = (cx.queues.random_id(), source.queue().id, cx.core.now());
    let task = Task {
        handle: handle.clone(),
        queue,
        request,
        started,
        status: RUNNING,
        failure: None,
        moved: 0,
        total,
    };
    cx.move_tasks.add(task)?;
    tokio::spawn(cx.move_tasks.clone().run(handle.clone(), source, which, rate, limit));
    Ok(json!({"TaskHandle": handle}))
}

pub(crate) async fn list(cx: &Context, request: List) -> Result<Value, Failure> {
    let max = within("MaxResults", request.max_results, 1, 10)?.unwrap_or(1);
    let queue = open(cx, &request.source_arn, Access::Describe).await?.queue().id;
    let tasks = cx.move_tasks.0.locked();
    let results: Vec<_> = tasks
        .iter()
        .filter(|task| task.queue == queue)
        .take(max as usize)
        .map(Task::to_json)
        .collect();
    Ok(json!({"Results": results}))
}

pub(crate) async fn cancel(cx: &Context, request: Cancel) -> Result<Value, Failure> {
    let missing = || Failure::not_found("this broker has no running task with that handle");
    let source = cx.move_tasks.update(&request.task_handle, |task| task.request.source_arn.clone());
    open(cx, &source.ok_or_else(missing)?, Access::Work).await?;
    let moved = cx.move_tasks.update(&request.task_handle, |task| {
        task.status = "CANCELLED";
        task.moved
    });
    Ok(json!({"ApproximateNumberOfMessagesMoved": moved.ok_or_else(missing)?}))
}

async fn open(cx: &Context, arn: &str, access: Access) -> Result<QueueHandle, Failure> {
    cx.open(name_in_arn(arn)?, access).await.map_err(|failure| match failure.kind {
        "QueueDoesNotExist" => Failure::not_found(failure.message),
        _ => failure,
    })
}

impl MoveTasks {
    fn add(&self, new: Task) -> Result<(), Failure> {
        let mut tasks = self.0.locked();
        if tasks.iter().any(|task| task.queue == new.queue && task.status == RUNNING) {
            return Err(Failure::invalid("a task is already moving this queue's messages"));
        }
        if tasks.len() >= TASKS_MAX {
            let ended = tasks.iter().rposition(|task| task.status != RUNNING);
            tasks.remove(
                ended.ok_or_else(|| {
                    Failure::new("RequestThrottled", "too many tasks are running")
                })?,
            );
        }
        tasks.push_front(new);
        Ok(())
    }

    /// Changes a task, unless it has ended.
    fn update<T>(&self, handle: &str, change: impl FnOnce(&mut Task) -> T) -> Option<T> {
        self.0
            .locked()
            .iter_mut()
            .find(|task| task.handle == handle && task.status == RUNNING)
            .map(change)
    }

    async fn run(
        self,
        handle: String,
        source: QueueHandle,
        which: Redriven,
        rate: Option<u64>,
        limit: RedriveLimit,
    ) {
        while self.update(&handle, |_| ()).is_some() {
            let next = Instant::now() + Duration::from_secs(rate.is_some().into());
            let moved =
                source.redrive_within(&which, rate.unwrap_or(RATE_MAX) as usize, &limit).await;
            self.update(&handle, |task| match moved {
                Ok(0) => task.status = "COMPLETED",
                Ok(moved) => task.moved += moved,
                Err(error) => (task.status, task.failure) = ("FAILED", Some(error.message)),
            });
            sleep_until(next).await;
        }
    }
}

impl Task {
    fn to_json(&self) -> Value {
        let mut task = json!({
            "TaskHandle": (self.status == RUNNING).then_some(&self.handle),
            "Status": self.status,
            "SourceArn": self.request.source_arn,
            "DestinationArn": self.request.destination_arn,
            "MaxNumberOfMessagesPerSecond": self.request.max_number_of_messages_per_second,
            "ApproximateNumberOfMessagesMoved": self.moved,
            "ApproximateNumberOfMessagesToMove": self.total,
            "FailureReason": self.failure,
            "StartedTimestamp": self.started.0,
        });
        task.as_object_mut().into_iter().for_each(|task| task.retain(|_, value| !value.is_null()));
        task
    }
}
