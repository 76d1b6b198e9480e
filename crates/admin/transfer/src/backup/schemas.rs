//! Saves what the schema ids in a backup mean, and the topic's subjects. `subjects` registers them again.

use std::collections::BTreeSet;

use serde_json::Value;
use tidelog_client::schemas::{Registered, SchemaId};
use tidelog_client::{Client, ErrorCode};
use tidelog_terminal::Failure;
use tidelog_types::TopicName;

use super::format::{SavedSchema, SavedSettings, SavedSubjects, SavedVersion};

/// What follows a topic's name in the names of its subjects.
pub(super) const SUFFIXES: [&str; 2] = ["-key", "-value"];

/// The most ids that an export looks up. Binary data that merely looks like an id can have many.
const IDS_MAX: usize = 1_000;

/// The schema ids that keys and values start with. Keeps the lowest, which real ids are among.
#[derive(Debug, Default)]
pub(super) struct SchemaIds(BTreeSet<SchemaId>);

impl SchemaIds {
    pub(super) fn add(&mut self, bytes: Option<&[u8]>) {
        if let Some((id @ SchemaId(1..), _)) = bytes.and_then(SchemaId::split_prefix)
            && self.0.insert(id)
            && self.0.len() > IDS_MAX
        {
            self.0.pop_last();
        }
    }

    pub(super) fn contains(&self, id: SchemaId) -> bool {
        self.0.contains(&id)
    }

    /// The schemas of these ids that `subject` has, even as soft-deleted versions.
    pub(super) async fn in_subject(
        &self,
        client: &Client,
        subject: &str,
    ) -> Result<Vec<Registered>, Failure> {
        let mut schemas = Vec::new();
        for id in &self.0 {
            match look_up(client, *id).await {
                Err(failure) if failure.is_denied() => {}
                found => schemas.extend(found?),
            }
        }
        schemas.retain(|schema| schema.subjects.iter().any(|name| name == subject));
        Ok(schemas)
    }

    /// Returns what a backup of this format `version` holds. Leaves out the ids that the registry lacks.
    pub(super) async fn save(
        self,
        client: &Client,
        topic: &TopicName,
        version: u32,
    ) -> Result<(Vec<SavedSchema>, SavedSubjects), Failure> {
        let mut schemas = Vec::new();
        for id in self.0 {
            schemas.extend(look_up(client, id).await?.map(SavedSchema::of));
        }
        if version < 3 {
            schemas.iter_mut().for_each(|schema| schema.references.clear());
            return Ok((schemas, SavedSubjects::default()));
        }
        let subjects = save_subjects(client, topic, &schemas).await?;
        Ok((schemas, subjects))
    }
}

/// Reads the subjects of `topic`, and the versions that they or the `used` schemas refer to.
async fn save_subjects(
    client: &Client,
    topic: &TopicName,
    used: &[SavedSchema],
) -> Result<SavedSubjects, Failure> {
    let registry = client.schemas();
    let names = SUFFIXES.map(|suffix| format!("{topic}{suffix}"));
    let mut saved = SavedSubjects::default();
    let mut wanted = Vec::from_iter(used.iter().flat_map(SavedSchema::referenced));
    for subject in registry.subjects().await?.iter().filter(|subject| names.contains(&subject.name))
    {
        let (level, mode) = registry.configure(Some(&subject.name), &[]).await?;
        let settings = SavedSettings { compatibility: level.to_string(), mode: mode.to_string() };
        saved.settings.insert(subject.name.clone(), settings);
        wanted.extend(subject.versions.iter().map(|version| (subject.name.clone(), *version)));
    }
    let mut visited = BTreeSet::new();
    while let Some((subject, version)) = wanted.pop() {
        if !visited.insert((subject.clone(), version)) {
            continue;
        }
        let schema = match registry.version(&subject, Some(version)).await {
            // Only a deleted schema can refer to a deleted version. Its import then needs consent.
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => continue,
            found => SavedSchema::of(found?),
        };
        wanted.extend(schema.referenced());
        saved.versions.push(SavedVersion { subject, version, schema });
    }
    // A schema has all dependencies of its references, and those references too.
    saved.versions.sort_by_key(|saved| (saved.schema.dependencies.len(), saved.version));
    Ok(saved)
}

/// Returns `None` if the registry has no schema with this id.
pub(super) async fn look_up(client: &Client, id: SchemaId) -> Result<Option<Registered>, Failure> {
    match client.schemas().by_id(id).await {
        Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(None),
        found => Ok(Some(found?)),
    }
}

impl SavedSchema {
    pub(super) fn of(Registered { id, schema, dependencies, .. }: Registered) -> Self {
        let format = schema.format.to_string();
        Self { id: id.0, format, text: schema.text, dependencies, references: schema.references }
    }

    /// The subject and the version of each reference.
    fn referenced(&self) -> impl Iterator<Item = (String, u32)> {
        self.references.iter().map(|(_, subject, version)| (subject.clone(), *version))
    }

    /// Ignores the layout of JSON, and white space between the words of Protobuf.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        let json = |text: &str| serde_json::from_str::<Value>(text).ok();
        let is_same = |(own, other): (&String, &String)| match (json(own), json(other)) {
            (Some(own), Some(other)) => own == other,
            _ => own.split_whitespace().eq(other.split_whitespace()),
        };
        let dependencies = self.dependencies.iter().zip(&other.dependencies);
        self.format == other.format
            && self.dependencies.len() == other.dependencies.len()
            && dependencies.map(|(own, other)| (&own.1, &other.1)).all(is_same)
            && is_same((&self.text, &other.text))
    }
}
