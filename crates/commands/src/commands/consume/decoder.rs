//! Turns keys and values that have a registered schema into JSON.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tidelog_client::schemas::{Registered, SchemaId, Schemas};
use tidelog_schema::{Dependency, InvalidSchema, Schema};

/// How many ids may turn out to be unknown before no more are looked up. Binary data can look like an
/// id, and must not cost a call for each record.
const UNKNOWN_IDS_MAX: usize = 32;

/// How long no id is looked up after the registry was unavailable. Each lookup would stall the output.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// Decodes records, and keeps the schemas that it has fetched.
#[derive(Debug)]
pub(super) struct Decoder {
    registry: Schemas,
    /// `None` for an id that the registry does not have, or does not show to this client.
    schemas: BTreeMap<SchemaId, Option<Schema>>,
    unknown_ids: usize,
    failed_at: Option<Instant>,
}

impl Decoder {
    pub(super) const fn new(registry: Schemas) -> Self {
        Self { registry, schemas: BTreeMap::new(), unknown_ids: 0, failed_at: None }
    }

    /// Replaces `bytes` with JSON if they conform to the schema whose id they start with.
    pub(super) async fn decode(&mut self, bytes: &mut Bytes) {
        let Some((id @ SchemaId(1..), payload)) = SchemaId::split_prefix(bytes) else { return };
        if !self.schemas.contains_key(&id)
            && self.unknown_ids < UNKNOWN_IDS_MAX
            && self.failed_at.is_none_or(|at| at.elapsed() >= FAILURE_PAUSE)
        {
            match self.registry.by_id(id).await {
                Err(error) if error.is_retriable() => self.failed_at = Some(Instant::now()),
                found => {
                    let schema = found.ok().and_then(|it| parse_registered(&it).ok());
                    self.unknown_ids += usize::from(schema.is_none());
                    self.schemas.insert(id, schema);
                }
            }
        }
        if let Some(json) =
            self.schemas.get(&id).and_then(|schema| schema.as_ref()?.decode(payload).ok())
        {
            *bytes = json.into();
        }
    }
}

/// Parses a schema from the registry.
pub(crate) fn parse_registered(registered: &Registered) -> Result<Schema, InvalidSchema> {
    let dependencies =
        registered.dependencies.iter().map(|(name, text)| Dependency::new(name, text));
    Schema::parse(registered.schema.format, &registered.schema.text, &Vec::from_iter(dependencies))
}
