//! Checks produced records against their topic's schemas and `record.format`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_core::features::{Internals, Validation};
use tidelog_core::partition::{AppendError, RecordError, decompress, invalid_batch};
use tidelog_core::{Error, limits};
use tidelog_metadata::{ContentRules, SchemaTables, SchemaValidation};
use tidelog_schema::Schema;
use tidelog_types::batch::{self, BatchError, Record};
use tidelog_types::event::Envelope;
use tidelog_types::schema::SchemaId;
use tidelog_types::{ErrorCode, TopicName};
use tokio::time::timeout_at;

use crate::ParsedSchemas;

/// Why a record did not pass.
enum Refusal {
    /// The record with this index has a schema that this broker does not find in the subject.
    UnknownSchema(usize, String),
    Record(usize, String),
}

/// The check of the keys or the values of one batch.
struct Part<'a> {
    name: &'static str,
    validation: SchemaValidation,
    subject: String,
    tables: &'a SchemaTables,
    cache: &'a ParsedSchemas,
    /// The ids that were found in the subject, each with its schema if payloads are checked.
    known: BTreeMap<SchemaId, Option<Arc<Schema>>>,
}

/// Checks the records of a batch whose framing is valid, on a blocking thread. One bad record refuses
/// the batch, and the error names the bad records.
pub async fn check(
    Validation { core, cluster, topic, rules, batch, deadline }: Validation<'_>,
) -> Result<(), AppendError> {
    let attempts = async {
        let mut is_fresh = false;
        loop {
            let (tables, cache) = (
                Arc::clone(cluster.machine().schemas()),
                Arc::clone(core.runtime::<Arc<ParsedSchemas>>()),
            );
            let (name, batch) = (topic.clone(), batch.clone());
            let work =
                move |bytes_max| check_batch(&batch, bytes_max, &name, rules, &tables, &cache);
            let is_too_large =
                |checked: &Result<_, _>| matches!(checked, Err(BatchError::TooLarge { .. }));
            match decompress(core, work, is_too_large).await? {
                // The producer may just have registered the schema through another broker.
                Ok(refusals)
                    if refusals
                        .iter()
                        .any(|refusal| matches!(refusal, Refusal::UnknownSchema(..)))
                        && !std::mem::replace(&mut is_fresh, true) =>
                {
                    cluster.refresh().await?
                }
                checked => return checked.map_err(invalid_batch),
            }
        }
    };
    let timed_out =
        |_| Error::new(ErrorCode::RequestTimedOut, "timed out validating the batch's records");
    let checked = timeout_at(deadline, attempts).await.map_err(timed_out).and_then(|done| done);
    let refusals = checked.map_err(|error| error.with_maybe_written(false))?;
    let describe = |(Refusal::UnknownSchema(index, why) | Refusal::Record(index, why))| {
        let message = format!("topic {topic} refuses record {index} of the batch: {why}");
        RecordError { index: index as u32, message }
    };
    let records: Vec<_> = refusals.into_iter().map(describe).collect();
    let Some(first) = records.first() else { return Ok(()) };
    let error = Error::new(ErrorCode::InvalidRecord, first.message.clone());
    Err(AppendError::new(error.with_maybe_written(false), records))
}

/// Returns the first refused records of a batch, in order.
fn check_batch(
    batch: &Bytes,
    bytes_max: usize,
    topic: &TopicName,
    rules: ContentRules,
    tables: &SchemaTables,
    cache: &ParsedSchemas,
) -> Result<Vec<Refusal>, BatchError> {
    let [mut keys, mut values] =
        [("key", rules.key), ("value", rules.value)].map(|(name, validation)| Part {
            name,
            validation,
            subject: format!("{topic}-{name}"),
            tables,
            cache,
            known: BTreeMap::new(),
        });
    let mut check_record = |index, record: Record| {
        keys.check(index, record.key.as_deref())?;
        values.check(index, record.value.as_deref())?;
        if rules.needs_cloud_events && record.value.is_some() {
            check_event(&record).map_err(|why| Refusal::Record(index, why))?;
        }
        Ok::<(), Refusal>(())
    };
    let mut refusals = Vec::new();
    for (index, record) in batch::records(batch, bytes_max)?.enumerate() {
        refusals.extend(check_record(index, record?).err());
        if refusals.len() == limits::RECORD_ERRORS_MAX {
            break;
        }
    }
    Ok(refusals)
}

fn check_event(record: &Record) -> Result<(), String> {
    let headers = record.headers.iter().map(|it| (it.name.as_str(), it.value.as_deref()));
    match Envelope::read(headers, record.value.as_ref()).missing_attribute() {
        Some(name) => Err(format!(
            "record.format is cloudevents, but it lacks the attribute {name} (header ce_{name})"
        )),
        None => Ok(()),
    }
}

impl Part<'_> {
    fn check(&mut self, index: usize, bytes: Option<&[u8]>) -> Result<(), Refusal> {
        let Some(bytes) = bytes.filter(|_| self.validation != SchemaValidation::None) else {
            return Ok(());
        };
        let name = self.name;
        let Some((id, payload)) = SchemaId::split_prefix(bytes) else {
            return Err(Refusal::Record(
                index,
                format!("its {name} does not start with a schema id"),
            ));
        };
        if !self.known.contains_key(&id) {
            let schema = self.look_up(index, id)?;
            self.known.insert(id, schema);
        }
        let validated = self.known[&id].as_ref().map_or(Ok(()), |schema| schema.validate(payload));
        validated.map_err(|err| {
            Refusal::Record(index, format!("its {name} does not match schema {id}: {err}"))
        })
    }

    fn look_up(&self, index: usize, id: SchemaId) -> Result<Option<Arc<Schema>>, Refusal> {
        let Self { name, subject, tables, .. } = self;
        let is_live =
            tables.subject(subject).is_some_and(|it| it.live().any(|(_, live)| live == id));
        let Some(stored) = tables.schema(id).filter(|_| is_live) else {
            let why = format!(
                "its {name} has schema id {id}, which is not registered in subject {subject}"
            );
            return Err(Refusal::UnknownSchema(index, why));
        };
        let parsed =
            (self.validation == SchemaValidation::Full).then(|| self.cache.get(tables, stored));
        parsed.transpose().map_err(|it| Refusal::Record(index, it.error.message))
    }
}
