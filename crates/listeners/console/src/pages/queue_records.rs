//! The records on a queue's page: its waiting messages and its dead letters.

use serde_json::{Value, json};
use tidelog_listener::auth::{Operation, Resource};
use tidelog_listener::{Error, Session};
use tidelog_proto::v1::{DescribeQueueResponse, Record};
use tidelog_queues::header;
use tidelog_types::queue;

use crate::offsets::{self, START};
use crate::records::page::{Order, ToRow, read_page};
use crate::records::view;

/// The page refreshes itself, so it shows only the head of the queue.
const WAITING_ROWS_MAX: usize = 10;

/// The records from the oldest unfinished one on. Reading them leases none. Returns null if the user
/// may not read them.
pub(super) async fn waiting(
    session: &Session,
    queue: &DescribeQueueResponse,
) -> Result<Value, Error> {
    // A page that refreshes itself must not fill the audit log with denials.
    if !session.is_allowed(Operation::Read, Resource::Topic(topic_of(queue))) {
        return Ok(Value::Null);
    }
    read(session, queue, Order::OldestFirst, view::row, WAITING_ROWS_MAX).await
}

/// The newest records of a dead-letter queue, back to its oldest unfinished one.
pub(super) async fn dead_letters(
    session: &Session,
    queue: &DescribeQueueResponse,
) -> Result<Value, Error> {
    read(session, queue, Order::NewestFirst, letter_row, usize::MAX).await
}

async fn read(
    session: &Session,
    queue: &DescribeQueueResponse,
    order: Order,
    to_row: ToRow,
    rows_max: usize,
) -> Result<Value, Error> {
    let topic = topic_of(queue);
    let partitions = Vec::from_iter(0..queue.partitions.len() as u32);
    let mut ranges = offsets::ranges(session, topic, &partitions, START).await?;
    for (range, progress) in ranges.values_mut().zip(&queue.partitions) {
        range.start = progress.start_offset.clamp(range.start, range.end);
    }
    let mut page = read_page(session, topic, ranges, order, to_row).await?;
    let has_more = !page.rest.is_empty() || page.rows.len() > rows_max;
    page.rows.truncate(rows_max);
    Ok(json!({"topic": topic, "count": unfinished(queue), "rows": page.rows, "has_more": has_more}))
}

fn topic_of(queue: &DescribeQueueResponse) -> &str {
    queue.summary.as_ref().map_or("", |summary| &summary.topic)
}

fn letter_row(partition: u32, offset: i64, record: &Record) -> Value {
    let mut row = view::row(partition, offset, record);
    let fields = [
        ("reason", queue::DEAD_LETTER_REASON),
        ("error", queue::DEAD_LETTER_ERROR),
        ("attempts", queue::DEAD_LETTER_ATTEMPTS),
        ("source", queue::DEAD_LETTER_QUEUE),
    ];
    for (field, name) in fields {
        row[field] = view::preview(header(record, name).map(|it| &it[..]), 300)["text"].take();
    }
    row
}

pub(super) fn unfinished(queue: &DescribeQueueResponse) -> u64 {
    queue.partitions.iter().map(|it| it.ready + it.leased + it.delayed).sum()
}
