//! Reads records for the console, through the same call as any other client.
//!
//! `page` merges the partitions of a topic into one page, `scan` searches and tails them, and `view`
//! turns a record into template variables.

pub(crate) mod page;
pub(crate) mod scan;
pub(crate) mod view;

use std::ops::Range;

use tidelog_listener::{Error, Session};
use tidelog_proto::v1::offset_spec::Spec;
use tidelog_proto::v1::{FetchRecordsRequest, OffsetSpec, Record};
use tidelog_registry::{Registry, Version};
use tidelog_types::schema::{RecordPart, schema_topics};

/// Committed records of one partition.
pub(crate) struct Chunk {
    pub(crate) records: Vec<(i64, Record)>,
    /// The offset at which to continue.
    pub(crate) next: i64,
}

/// Reads the first records in `range`: at most `count_max`, and about a megabyte.
pub(crate) async fn read(
    session: &Session,
    topic: &str,
    partition: u32,
    range: Range<i64>,
    count_max: usize,
) -> Result<Chunk, Error> {
    let request = FetchRecordsRequest {
        topic: topic.to_owned(),
        partition,
        start: Some(OffsetSpec { spec: Some(Spec::Offset(range.start)) }),
        max_records: range.end.saturating_sub(range.start).clamp(1, count_max as i64) as u32,
        max_bytes: 1 << 20,
        ..Default::default()
    };
    let (response, _memory) = session.fetch_records(request).await?;
    let records = response.records.into_iter().filter(|it| it.offset < range.end);
    let records = records.map(|it| (it.offset, it.record.unwrap_or_default())).collect();
    // A new leader may not have the records on its disk yet. Don't take that for a gap.
    if response.next_offset <= range.start {
        let message = format!("offset {} of partition {partition} cannot be read yet", range.start);
        return Err(Error::new(tidelog_types::ErrorCode::OffsetNotAvailable, message));
    }
    Ok(Chunk { records, next: response.next_offset.min(range.end) })
}

/// Like [`read`], but decodes the keys and values that have a registered schema.
pub(crate) async fn read_decoded(
    session: &Session,
    topic: &str,
    partition: u32,
    range: Range<i64>,
    count_max: usize,
) -> Result<Chunk, Error> {
    let mut chunk = read(session, topic, partition, range, count_max).await?;
    for (_, record) in &mut chunk.records {
        decode(session, topic, record, view::DECODED_ROW_BYTES).await;
    }
    Ok(chunk)
}

/// Replaces a key or a value that has a schema of `topic` with up to `bytes_max` of JSON. Returns the
/// versions of their schemas.
pub(crate) async fn decode(
    session: &Session,
    topic: &str,
    record: &mut Record,
    bytes_max: usize,
) -> [Option<Version>; 2] {
    let mut versions = [None, None];
    let headers = record.headers.iter().map(|header| (&*header.name, header.value.as_deref()));
    let topics = Vec::from_iter(schema_topics(topic, headers).map(str::to_owned));
    let parts = [(RecordPart::Key, &mut record.key), (RecordPart::Value, &mut record.value)];
    for ((part, bytes), version) in parts.into_iter().zip(&mut versions) {
        if let Some(bytes) = bytes
            && let Some((found, json)) = Registry::of(session).decode(&topics, part, bytes).await
        {
            let end = (0..=json.len().min(bytes_max)).rfind(|end| json.is_char_boundary(*end));
            (*bytes, *version) = (json[..end.unwrap_or(0)].to_owned().into(), Some(found));
        }
    }
    versions
}
