//! Copies a source's schemas with their ids and versions.
//!
//! Soft-deleted versions are copied too, because old records carry their ids. A version that the
//! source deletes permanently stays here.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use tidelog_proto::v1;
use tidelog_state::metadata::{SCHEMAS_BYTES_MAX, SUBJECTS_MAX, VERSIONS_MAX};
use tidelog_types::schema::SchemaId;

use super::Findings;
use crate::Error;
use crate::mirror::link::Link;
use crate::mirror::source::{Registry, encode_segment, failed};
use crate::schemas::Setting;

/// The versions that are known to be the same in both registries, so that they are not read again.
pub(super) type Memory = BTreeSet<(String, u32)>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SourceVersion {
    id: u32,
    schema: String,
    #[serde(default)]
    schema_type: String,
    references: Option<Vec<SourceReference>>,
}

#[derive(Deserialize)]
struct SourceReference {
    name: String,
    subject: String,
    version: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SourceConfig {
    compatibility_level: Option<String>,
}

/// What differs between the two registries.
#[derive(Default)]
struct Differences {
    /// By id, which puts references first.
    unseen: BTreeMap<(u32, String, u32), v1::Schema>,
    bytes: usize,
    deleted: Vec<(String, u32)>,
}

pub(super) async fn copy(
    link: &Link,
    verified: &mut Memory,
    findings: &mut Findings,
) -> Result<(), Error> {
    if !link.settings.copies_schemas {
        return Ok(());
    }
    let mut registry = Registry::of(&link.core, &link.source).await?;
    let subjects = subjects(&mut registry, findings).await?;
    let mut differences = Differences::default();
    let earlier = std::mem::take(verified);
    for subject in &subjects {
        differences.add(link, &mut registry, subject, &earlier, verified).await?;
    }
    differences.store(link, verified, findings).await;
    copy_compatibility(link, &mut registry, None).await?;
    for subject in &subjects {
        copy_compatibility(link, &mut registry, Some(subject)).await?;
    }
    Ok(())
}

pub(in crate::mirror) async fn subjects(
    registry: &mut Registry,
    findings: &mut Findings,
) -> Result<Vec<String>, Error> {
    let missing = || failed("the registry has no /subjects: check registry.url");
    let subjects: Vec<String> =
        registry.get("/subjects?deleted=true").await?.ok_or_else(missing)?;
    let (in_contexts, subjects): (Vec<_>, Vec<_>) =
        subjects.into_iter().partition(|subject| subject.starts_with(":."));
    if let Some(subject) = in_contexts.first() {
        findings
            .note(format_args!("subjects in schema contexts are not copied, such as {subject}"));
    }
    if subjects.len() > SUBJECTS_MAX {
        return Err(failed(format!("the source has more than {SUBJECTS_MAX} subjects")));
    }
    Ok(subjects)
}

impl Differences {
    async fn add(
        &mut self,
        link: &Link,
        registry: &mut Registry,
        subject: &str,
        earlier: &Memory,
        verified: &mut Memory,
    ) -> Result<(), Error> {
        let path = format!("/subjects/{}/versions", encode_segment(subject));
        // In the other order, a version that is registered in between would count as deleted.
        let all: BTreeSet<u32> =
            registry.get(&format!("{path}?deleted=true")).await?.unwrap_or_default();
        let live: BTreeSet<u32> = registry.get(&path).await?.unwrap_or_default();
        let machine = link.cluster.machine();
        for number in &all {
            if all.len() > VERSIONS_MAX || self.bytes > 2 * SCHEMAS_BYTES_MAX {
                return Err(failed("the source has more schemas than this registry can hold"));
            }
            let key = (subject.to_owned(), *number);
            let local =
                machine.schemas().subject(subject).and_then(|subject| subject.versions.get(number));
            if !live.contains(number) && local.is_none_or(|local| !local.is_deleted) {
                self.deleted.push(key.clone());
            }
            if local.is_some() && earlier.contains(&key) {
                verified.insert(key);
            } else if let Some(version) =
                registry.get::<SourceVersion>(&format!("{path}/{number}?deleted=true")).await?
            {
                let references = version.references.into_iter().flatten();
                let references = references.map(|SourceReference { name, subject, version }| {
                    v1::SchemaReference { name, subject, version }
                });
                let schema = v1::Schema {
                    format: version.schema_type,
                    text: version.schema,
                    references: references.collect(),
                };
                self.bytes +=
                    subject.len() + prost::Message::encoded_len(&schema) + size_of::<v1::Schema>();
                self.unseen.insert((version.id, key.0, key.1), schema);
            }
        }
        Ok(())
    }

    async fn store(mut self, link: &Link, verified: &mut Memory, findings: &mut Findings) {
        let session = link.core.own_session();
        let mut is_complete = true;
        for ((id, subject, number), schema) in self.unseen {
            match session.schemas().copy(&subject, &schema, SchemaId(id), number).await {
                Ok(()) => _ = verified.insert((subject, number)),
                Err(err) => {
                    is_complete = false;
                    findings.problem(format_args!(
                        "cannot copy version {number} of subject {subject}: {}",
                        err.error.message
                    ));
                }
            }
        }
        // A missing schema may refer to a deleted version, and a schema goes before its references.
        self.deleted.retain(|key| is_complete && verified.contains(key));
        let machine = link.cluster.machine();
        self.deleted.sort_by_key(|(subject, number)| {
            Some(machine.schemas().subject(subject)?.versions.get(number)?.id)
        });
        for (subject, number) in self.deleted.into_iter().rev() {
            if let Err(err) = session.schemas().delete(&subject, Some(number), false).await {
                findings.note(format_args!(
                    "version {number} of subject {subject} is deleted only at the source: {}",
                    err.error.message
                ));
            }
        }
    }
}

async fn copy_compatibility(
    link: &Link,
    registry: &mut Registry,
    subject: Option<&str>,
) -> Result<(), Error> {
    let path = subject.map_or_else(
        || "/config".to_owned(),
        |subject| format!("/config/{}", encode_segment(subject)),
    );
    let config: Option<SourceConfig> = registry.get(&path).await?;
    let level = config.and_then(|config| config.compatibility_level?.parse().ok());
    let tables = std::sync::Arc::clone(link.cluster.machine().schemas());
    if level.unwrap_or(tables.compatibility(None)) == tables.compatibility(subject) {
        return Ok(());
    }
    let session = link.core.own_session();
    session
        .schemas()
        .configure(subject, Setting::Compatibility(level), false)
        .await
        .map_err(|err| err.error)
}
