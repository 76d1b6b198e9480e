//! Registers the schemas of a backup under their ids, before the import writes a record. Consumers would
//! otherwise decode the records with whichever schemas get those ids later.
//!
//! The topic's subjects come back with their version numbers, unless the cluster has another history
//! under their names. Any other id in the records becomes a soft-deleted version of the topic's subject,
//! which decodes old records and binds no producer.

use std::collections::BTreeSet;

use tidelog_client::ErrorCode;
use tidelog_client::schemas::{Schema, SchemaId, Setting};
use tidelog_terminal::{Failure, warn};
use tidelog_types::{FeatureLevel, Tree};

use crate::backup::format::{SavedSchema, SavedSettings, SavedVersion};
use crate::backup::import::Import;
use crate::backup::schemas::{SUFFIXES, look_up};

/// A schema that the registry lacks in a subject.
struct Missing<'a> {
    subject: String,
    /// `None` for a schema that only old records need.
    version: Option<u32>,
    schema: &'a SavedSchema,
}

impl<'a> Import<'a> {
    /// Makes every schema id of the backup mean the same in this cluster.
    pub(super) async fn restore_schemas(&self) -> Result<(), Failure> {
        if self.args.ignore_schemas {
            return Ok(());
        }
        let head = &self.contents.head;
        let validates = (head.configs.iter())
            .any(|(name, value)| name.ends_with(".schema.validation") && value != "none");
        if validates && head.tidelog_backup == 1 {
            let text = "the file does not say what its schema ids mean: check the registry";
            warn(self.globals.color(), text);
        }
        let restore = async { self.register(&self.find_missing().await?).await };
        restore.await.map_err(|failure| {
            failure.next_step(
                "no record was written: pass --ignore-schemas to import the records without their schemas",
            )
        })
    }

    /// Lists what to register, references first. Fails if an id names another schema here.
    async fn find_missing(&self) -> Result<Vec<Missing<'a>>, Failure> {
        let end = &self.contents.end;
        let of_versions = end.subjects.versions.iter().map(|saved| &saved.schema);
        let mut absent = self.absent_ids(end.schemas.iter().chain(of_versions)).await?;
        let mut missing = self.missing_versions().await?;
        missing.iter().for_each(|version| _ = absent.remove(&version.schema.id));
        for schema in end.schemas.iter().filter(|schema| absent.contains(&schema.id)) {
            if schema.references.is_empty() && !schema.dependencies.is_empty() {
                let id = schema.id;
                return Err(Failure::new(format!(
                    "the registry lacks schema {id}, and the file does not name the subjects that it refers to"
                )));
            }
            let is_value = self.contents.value_ids.contains(SchemaId(schema.id));
            let subject = format!("{}{}", self.topic, if is_value { "-value" } else { "-key" });
            missing.push(Missing { subject, version: None, schema });
        }
        Ok(missing)
    }

    /// The ids that the registry lacks, or has only under the topic's old name.
    async fn absent_ids(
        &self,
        schemas: impl Iterator<Item = &'a SavedSchema>,
    ) -> Result<BTreeSet<u32>, Failure> {
        let mut absent = BTreeSet::new();
        let mut different = BTreeSet::new();
        for saved in schemas {
            let found = look_up(self.client, SchemaId(saved.id)).await.map_err(|failure| {
                failure.at(|why| format!("cannot check the schema ids in the records: {why}"))
            })?;
            let Some(found) = found else {
                absent.insert(saved.id);
                continue;
            };
            let mut renamed = found.subjects.iter().filter_map(|subject| self.renamed(subject));
            let lacks_new_name = renamed.any(|subject| !found.subjects.contains(&subject));
            if !SavedSchema::of(found).is_equivalent(saved) {
                different.insert(saved.id);
            } else if lacks_new_name && self.contents.head.tidelog_backup >= 3 {
                absent.insert(saved.id);
            }
        }
        if different.is_empty() {
            return Ok(absent);
        }
        let ids = Vec::from_iter(different.iter().map(u32::to_string)).join(", ");
        Err(Failure::new(format!(
            "schema ids of the backup mean other schemas in this cluster ({ids}), so its records would be misread"
        )))
    }

    async fn missing_versions(&self) -> Result<Vec<Missing<'a>>, Failure> {
        let end = &self.contents.end;
        let all = end.schemas.iter().chain(end.subjects.versions.iter().map(|saved| &saved.schema));
        let referenced = BTreeSet::from_items(
            all.flat_map(|schema| &schema.references)
                .map(|(_, subject, version)| (subject, *version)),
        );
        let mut missing = Vec::new();
        let mut diverged = BTreeSet::new();
        for SavedVersion { subject: old, version, schema } in &end.subjects.versions {
            let is_referenced = referenced.contains(&(old, *version));
            let names = self.renamed(old).into_iter().chain(is_referenced.then(|| old.clone()));
            for subject in BTreeSet::from_items(names) {
                match self.id_of(&subject, *version).await? {
                    None => missing.push(Missing { subject, version: Some(*version), schema }),
                    Some(id) if id == schema.id => {}
                    Some(id) if is_referenced => {
                        return Err(Failure::new(format!(
                            "the backup's schemas refer to version {version} of subject {subject}, which has the id {id} here instead of {}",
                            schema.id
                        )));
                    }
                    Some(_) => _ = diverged.insert(subject),
                }
            }
        }
        missing.retain(|version| !diverged.contains(&version.subject));
        Ok(missing)
    }

    /// The name here of one of the exported topic's own subjects.
    fn renamed(&self, subject: &str) -> Option<String> {
        let suffix = subject.strip_prefix(self.contents.topic.as_str())?;
        SUFFIXES.contains(&suffix).then(|| format!("{}{suffix}", self.topic))
    }

    /// The id of a subject's version, or of its latest for 0.
    async fn id_of(&self, subject: &str, version: u32) -> Result<Option<u32>, Failure> {
        match self.client.schemas().version(subject, Some(version)).await {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(None),
            found => Ok(Some(found?.id.0)),
        }
    }

    async fn register(&self, missing: &[Missing<'_>]) -> Result<(), Failure> {
        if missing.is_empty() {
            return Ok(());
        }
        // A broker of an earlier release would ignore the ids.
        if self.client.admin().cluster().await?.feature_level < FeatureLevel::SAFE_DEFAULTS {
            return Err(Failure::new(
                "the registry lacks schemas of the backup, and takes them only after `tidelog cluster finalize-upgrade`",
            ));
        }
        let settings = self.settings_of_new_subjects().await?;
        let schemas = self.client.schemas();
        for Missing { subject, version, schema } in missing {
            let id = SchemaId(schema.id);
            let named = |error| {
                Failure::from(error)
                    .at(|why| format!("cannot register schema {id} in subject {subject}: {why}"))
            };
            let number =
                schemas.import(subject, &schema.source()?, id, *version).await.map_err(named)?;
            if version.is_none() {
                schemas.delete(subject, Some(number)).await.map_err(named)?;
            }
        }
        for (subject, saved) in settings {
            self.configure(&subject, saved).await?;
        }
        Ok(())
    }

    /// A subject that already has versions keeps its settings.
    async fn settings_of_new_subjects(&self) -> Result<Vec<(String, &'a SavedSettings)>, Failure> {
        let mut settings = Vec::new();
        for (old, saved) in &self.contents.end.subjects.settings {
            if let Some(subject) = self.renamed(old)
                && self.id_of(&subject, 0).await?.is_none()
            {
                settings.push((subject, saved));
            }
        }
        Ok(settings)
    }

    /// A setting that equals this cluster's default stays inherited.
    async fn configure(&self, subject: &str, saved: &SavedSettings) -> Result<(), Failure> {
        let schemas = self.client.schemas();
        let (level, mode) = (parse(&saved.compatibility)?, parse(&saved.mode)?);
        let (own_level, own_mode) = schemas.configure(Some(subject), &[]).await?;
        let level = (level != own_level).then_some(Setting::Compatibility(Some(level)));
        let mode = (mode != own_mode).then_some(Setting::Mode(Some(mode)));
        let changes = Vec::from_iter(level.into_iter().chain(mode));
        if !changes.is_empty() {
            schemas.configure(Some(subject), &changes).await?;
        }
        Ok(())
    }
}

impl SavedSchema {
    fn source(&self) -> Result<Schema, Failure> {
        let mut schema = Schema::new(parse(&self.format)?, &self.text);
        schema.references.clone_from(&self.references);
        Ok(schema)
    }
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(word: &str) -> Result<T, Failure> {
    word.parse().map_err(|error| Failure::new(format!("the backup's schemas are invalid: {error}")))
}
