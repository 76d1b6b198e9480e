//! Reads the subjects of a source's registry.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use tidelog_core::Error;
use tidelog_metadata::{SUBJECTS_MAX, SubjectSettings, VERSIONS_MAX};
use tidelog_proto::v1;
use tidelog_registry::has_no_rules;
use tidelog_types::inventory::Kind;
use tidelog_types::schema::SchemaId;

use super::Run;
use crate::source::{Registry, encode_segment, failed};

const SUBJECTS_PER_PAGE: usize = 1_000;

/// The members of a registry's config that give rules to new schemas.
const RULE_SETTINGS: [&str; 4] =
    ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

/// A subject's versions, by number.
pub(super) type Versions = BTreeMap<u32, Version>;

#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) id: SchemaId,
    pub(super) is_deleted: bool,
    pub(super) has_rules: bool,
    /// `None` once it is known to be the same in both registries.
    pub(super) schema: Option<v1::Schema>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SourceVersion {
    id: u32,
    schema: String,
    #[serde(default)]
    schema_type: String,
    references: Option<Vec<SourceReference>>,
    rule_set: Option<Value>,
    metadata: Option<Value>,
}

#[derive(Deserialize)]
struct SourceReference {
    name: String,
    subject: String,
    version: u32,
}

/// Lists the subjects. A registry may limit the size of a page, or ignore paging.
pub(crate) async fn list(
    run: &Run<'_>,
    registry: &mut Registry,
) -> Result<BTreeSet<String>, Error> {
    let mut subjects = BTreeSet::new();
    loop {
        let offset = subjects.len();
        let page: Option<Vec<String>> = registry
            .get(&format!("/subjects?deleted=true&offset={offset}&limit={SUBJECTS_PER_PAGE}"))
            .await?;
        subjects.extend(
            page.ok_or_else(|| failed("the registry has no /subjects: check registry.url"))?,
        );
        if subjects.len() > SUBJECTS_MAX {
            return Err(failed(format!("the source has more than {SUBJECTS_MAX} subjects")));
        } else if subjects.len() == offset {
            break;
        }
    }
    let (in_contexts, subjects): (BTreeSet<_>, _) =
        subjects.into_iter().partition(|subject| subject.starts_with(":."));
    if let Some(subject) = in_contexts.first() {
        run.about(Kind::Schemas)
            .note(format_args!("subjects in schema contexts are not copied, such as {subject}"));
    }
    Ok(subjects)
}

/// Reads a subject's versions, apart from the `verified` ones. The newest of those is read again, to notice
/// a subject that was deleted and created again. `room` is reduced by the size of the schemas.
pub(super) async fn versions(
    registry: &mut Registry,
    subject: &str,
    mut verified: Versions,
    room: &mut usize,
) -> Result<Versions, Error> {
    let too_many = || failed("the source has more schemas than this registry can hold");
    let path = format!("/subjects/{}/versions", encode_segment(subject));
    // In the other order, a version that is registered in between would count as deleted.
    let all: BTreeSet<u32> =
        registry.get(&format!("{path}?deleted=true")).await?.unwrap_or_default();
    let live: BTreeSet<u32> = registry.get(&path).await?.unwrap_or_default();
    if all.len() > VERSIONS_MAX {
        return Err(too_many());
    }
    let mut versions = Versions::new();
    let mut is_same_subject = false;
    for number in all.into_iter().rev() {
        let is_deleted = !live.contains(&number);
        let known = verified.remove(&number).filter(|known| known.is_deleted == is_deleted);
        if let Some(known) = known.clone().filter(|_| is_same_subject) {
            versions.insert(number, known);
        } else if let Some(read) =
            registry.get::<SourceVersion>(&format!("{path}/{number}?deleted=true")).await?
        {
            let read = read.into_version(is_deleted);
            let known =
                known.filter(|known| known.id == read.id && known.has_rules == read.has_rules);
            is_same_subject |= known.is_some();
            let version = known.unwrap_or(read);
            let bytes = size_of::<Version>()
                + version.schema.as_ref().map_or(0, prost::Message::encoded_len);
            *room = room.checked_sub(bytes).ok_or_else(too_many)?;
            versions.insert(number, version);
        }
    }
    Ok(versions)
}

/// Reads the settings of a subject, or the defaults. Only a Tidelog source has a mode: operators make
/// other registries read-only for a migration.
pub(super) async fn settings(
    run: &Run<'_>,
    registry: &mut Registry,
    subject: Option<&str>,
) -> Result<SubjectSettings, Error> {
    let suffix = subject.map(|subject| format!("/{}", encode_segment(subject))).unwrap_or_default();
    let config: Value = registry.get(&format!("/config{suffix}")).await?.unwrap_or_default();
    if !RULE_SETTINGS.iter().all(|name| has_no_rules(&config[name])) {
        ask_about_rules(run, subject.unwrap_or("*"));
    }
    let mut settings = SubjectSettings {
        compatibility: config["compatibilityLevel"].as_str().and_then(|level| level.parse().ok()),
        ..SubjectSettings::default()
    };
    if run.link.is_native() {
        let mode: Value = registry.get(&format!("/mode{suffix}")).await?.unwrap_or_default();
        settings.mode = mode["mode"].as_str().and_then(|mode| mode.parse().ok());
    }
    Ok(settings)
}

pub(super) fn ask_about_rules(run: &Run<'_>, subject: &str) {
    run.about(Kind::Schemas).ask(&format!("subject:{subject}"), format_args!("subject {subject} is copied without its rule set or metadata, so serializers stop applying rules such as field encryption"));
}

impl SourceVersion {
    fn into_version(self, is_deleted: bool) -> Version {
        let references = self.references.into_iter().flatten().map(
            |SourceReference { name, subject, version }| v1::SchemaReference {
                name,
                subject,
                version,
            },
        );
        let schema = v1::Schema {
            format: self.schema_type,
            text: self.schema,
            references: references.collect(),
        };
        let has_rules = !self.rule_set.iter().chain(&self.metadata).all(has_no_rules);
        Version { id: SchemaId(self.id), is_deleted, has_rules, schema: Some(schema) }
    }
}
