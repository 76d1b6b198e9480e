//! Parses schemas, which can take long, and keeps the recently used ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use ring::digest::{Context, SHA256};
use tidelog_core::features::Internals;
use tidelog_core::request::task_failed;
use tidelog_core::{Core, limits};
use tidelog_metadata::{SchemaTables, StoredReference, StoredSchema};
use tidelog_schema::{Dependency, Schema};
use tidelog_types::Tree;
use tidelog_types::schema::{SchemaFormat, SchemaId};
use tidelog_types::sync::MutexExt;
use tokio::sync::Semaphore;

use crate::{Problem, RegistryError};

/// The schemas that a broker has parsed.
#[derive(Debug)]
pub struct ParsedSchemas {
    cache: Mutex<Cache>,
    /// The registry's calls take turns, so that they occupy only one of the blocking threads.
    slot: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Cache {
    /// Each schema by its GUID, with the size of its texts and patterns, and the time of its last use.
    schemas: BTreeMap<u128, (Arc<Schema>, usize, u64)>,
    bytes: usize,
    clock: u64,
}

impl Default for ParsedSchemas {
    fn default() -> Self {
        Self { cache: Mutex::default(), slot: Arc::new(Semaphore::new(1)) }
    }
}

/// Runs `work` on a blocking thread.
pub(crate) async fn run<T: Send + 'static>(
    core: &Core,
    work: impl FnOnce(&ParsedSchemas) -> Result<T, RegistryError> + Send + 'static,
) -> Result<T, RegistryError> {
    let schemas = Arc::clone(core.runtime::<Arc<ParsedSchemas>>());
    let slot = Arc::clone(&schemas.slot).acquire_owned().await;
    core.env.blocking(move || (work(&schemas), slot).0).await.map_err(task_failed)?
}

impl ParsedSchemas {
    /// Returns a stored schema in its parsed form. Call this on a blocking thread.
    pub(crate) fn get(
        &self,
        tables: &SchemaTables,
        stored: &StoredSchema,
    ) -> Result<Arc<Schema>, RegistryError> {
        if let Some(schema) = self.cache.locked().find(stored.guid) {
            return Ok(schema);
        }
        let dependencies = dependencies(tables, &stored.references)?;
        let schema = Arc::new(parse(stored.format, &stored.text, &dependencies)?);
        let bytes = stored.text.len() + dependencies.iter().map(|it| it.text.len()).sum::<usize>();
        self.cache.locked().insert(
            stored.guid,
            Arc::clone(&schema),
            bytes + schema.pattern_bytes(),
        );
        Ok(schema)
    }
}

impl Cache {
    fn find(&mut self, guid: u128) -> Option<Arc<Schema>> {
        let (schema, _, used) = self.schemas.get_mut(&guid)?;
        self.clock += 1;
        *used = self.clock;
        Some(Arc::clone(schema))
    }

    fn insert(&mut self, guid: u128, schema: Arc<Schema>, bytes: usize) {
        // Even a tiny schema takes memory when it is parsed.
        let bytes = bytes.max(2_048);
        let replaced = self.schemas.insert(guid, (schema, bytes, self.clock));
        self.bytes = self.bytes + bytes - replaced.map_or(0, |it| it.1);
        while self.bytes > limits::PARSED_SCHEMA_BYTES_MAX
            && let Some((&oldest, _)) = self.schemas.iter().min_by_key(|(_, it)| it.2)
        {
            self.bytes -= self.schemas.remove(&oldest).map_or(0, |it| it.1);
        }
    }
}

pub(crate) fn parse(
    format: SchemaFormat,
    text: &str,
    dependencies: &[Dependency],
) -> Result<Schema, RegistryError> {
    Schema::parse(format, text, dependencies)
        .map_err(|err| Problem::InvalidSchema.because(err.to_string()))
}

/// The hash that equivalent schemas share.
pub(crate) fn guid(schema: &Schema, references: &[StoredReference]) -> u128 {
    let mut hash = Context::new(&SHA256);
    let mut add = |text: &str| {
        hash.update(&(text.len() as u64).to_be_bytes());
        hash.update(text.as_bytes());
    };
    add(schema.format().name());
    add(schema.normalized());
    for it in
        BTreeSet::from_items(references.iter().map(|it| (&it.name, &it.subject, it.version, it.id)))
    {
        [it.0, it.1, &it.2.to_string(), &it.3.to_string()].into_iter().for_each(|text| add(text));
    }
    u128::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// The schemas that `references` name, directly or not. Each follows those that it needs.
pub(crate) fn dependencies(
    tables: &SchemaTables,
    references: &[StoredReference],
) -> Result<Vec<Dependency>, RegistryError> {
    let mut closure = Closure::default();
    closure.add(tables, references)?;
    Ok(closure.dependencies)
}

#[derive(Default)]
struct Closure<'a> {
    seen: BTreeSet<(&'a str, SchemaId)>,
    bytes: usize,
    dependencies: Vec<Dependency>,
}

impl<'a> Closure<'a> {
    fn add(
        &mut self,
        tables: &'a SchemaTables,
        references: &'a [StoredReference],
    ) -> Result<(), RegistryError> {
        for StoredReference { name, id, .. } in references {
            if !self.seen.insert((name, *id)) {
                continue;
            }
            let missing = || Problem::SchemaNotFound.because(format!("no schema has the id {id}"));
            let schema = tables.schema(*id).ok_or_else(missing)?;
            self.bytes += schema.text.len();
            let (count_max, bytes_max) =
                (limits::SCHEMA_DEPENDENCIES_MAX, limits::SCHEMA_DEPENDENCY_BYTES_MAX);
            if self.seen.len() > count_max || self.bytes > bytes_max {
                return Err(Problem::InvalidSchema.because(format!(
                    "a schema can refer to at most {count_max} schemas of {bytes_max} bytes in all"
                )));
            }
            self.add(tables, &schema.references)?;
            self.dependencies.push(Dependency::new(name, &schema.text));
        }
        Ok(())
    }
}
