//! Turns keys and values that have a schema of their topic into JSON.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tidelog_client::schemas::{SchemaId, Schemas};
use tidelog_schema::Schema;
use tidelog_terminal::record::{Consumed, Content};
use tidelog_terminal::schemas::parse_registered;
use tidelog_types::schema::{RecordPart, schema_topics};

/// How many ids may turn out to be unknown in a topic before no more are looked up for it. Binary data
/// can look like an id, and must not cost a call for each record.
const UNKNOWN_IDS_MAX: usize = 32;

/// How long no id is looked up after the registry was unavailable. Each lookup would stall the output.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// Decodes records, and keeps the schemas that it has fetched.
#[derive(Debug)]
pub(super) struct Decoder {
    registry: Schemas,
    /// Whether the user has asked to decode with the subjects of other topics too.
    any_subject: bool,
    /// By the topics that a record belongs to. Another topic may register a known schema later, so they
    /// don't share their lookups.
    lookups: BTreeMap<(Vec<String>, RecordPart), Lookups>,
    failed_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Lookups {
    /// `None` for an id that the topic's subjects don't have, or don't show to this client.
    schemas: BTreeMap<SchemaId, Option<Schema>>,
    unknown_ids: usize,
}

impl Decoder {
    pub(super) const fn new(registry: Schemas, any_subject: bool) -> Self {
        Self { registry, any_subject, lookups: BTreeMap::new(), failed_at: None }
    }

    /// Replaces the key and the value with JSON, if they conform to the schema whose id they start with.
    pub(super) async fn decode(&mut self, record: &mut Consumed) {
        let Content { key, value, headers } = &mut record.content;
        for (part, bytes) in [(RecordPart::Key, key), (RecordPart::Value, value)] {
            let prefixed = bytes.as_deref().and_then(SchemaId::split_prefix);
            let Some((id @ SchemaId(1..), payload)) = prefixed else { continue };
            let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
            let topics = schema_topics(record.topic.as_str(), headers).map(str::to_owned).collect();
            let schema = self.schema(topics, part, id).await;
            if let Some(json) = schema.and_then(|schema| schema.decode(payload).ok()) {
                *bytes = Some(json.into());
            }
        }
    }

    async fn schema(
        &mut self,
        topics: Vec<String>,
        part: RecordPart,
        id: SchemaId,
    ) -> Option<&Schema> {
        let lookups = self.lookups.entry((topics.clone(), part)).or_default();
        if !lookups.schemas.contains_key(&id)
            && lookups.unknown_ids < UNKNOWN_IDS_MAX
            && self.failed_at.is_none_or(|at| at.elapsed() >= FAILURE_PAUSE)
        {
            let is_own =
                |subject: &String| topics.iter().any(|topic| part.has_subject(topic, subject));
            match self.registry.by_id(id).await {
                Err(error) if error.is_retriable() => self.failed_at = Some(Instant::now()),
                found => {
                    let schema = found
                        .ok()
                        .filter(|found| self.any_subject || found.subjects.iter().any(is_own))
                        .and_then(|found| parse_registered(&found).ok());
                    lookups.unknown_ids += usize::from(schema.is_none());
                    lookups.schemas.insert(id, schema);
                }
            }
        }
        lookups.schemas.get(&id)?.as_ref()
    }
}
