//! Copies a source's schemas with their ids and versions.
//!
//! Old records carry the ids of deleted schemas, so an id that is known here stays known. A version that the
//! source deletes permanently is soft-deleted, and one whose number it reuses moves to `SUBJECT.diverged`.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use tidelog_core::Error;
use tidelog_core::features::Internals;
use tidelog_core::security::audit::changes::Change;
use tidelog_metadata::{
    Command, MirrorChange, SCHEMAS_BYTES_MAX, SchemaChange, Section, Setting, StoredSchema,
    Subject, SubjectSettings, SubjectVersion,
};
use tidelog_types::inventory::Kind;
use tidelog_types::schema::SchemaId;
use tidelog_types::{CollectTree, Tree};

use super::subjects::{self, Version, Versions};
use super::{Pass, Run, uncopied_schemas};
use crate::ledger;
use crate::ledger::propose;
use crate::link::Link;
use crate::source::Registry;

/// What precedes a subject in the ledger if its settings were copied.
const SETTINGS_PREFIX: &str = "settings ";

/// The versions that are known to be the same in both registries, by subject.
pub(super) type Memory = BTreeMap<String, Versions>;

/// A version of a subject. Sorting by id puts references first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("version {number} of subject {subject}")]
struct Key<'a> {
    id: SchemaId,
    subject: &'a str,
    number: u32,
}

pub(super) async fn copy(run: &Run<'_>, verified: &mut Memory) -> Result<(), Error> {
    let link = run.link;
    let mut unversioned = Vec::new();
    if !link.settings.copies_schemas {
        return uncopied_schemas::ask(run).boxed().await;
    } else if link.is_native() {
        let exported = link.export(Default::default()).await?;
        reserve_ids(run, exported.last_schema_id).await?;
        unversioned = exported.unversioned_subjects;
    }
    let mut registry = Registry::of(&link.core, &link.source).await?;
    let source = read(run, &mut registry, std::mem::take(verified)).await?;
    let mut versions = BTreeMap::new();
    for (subject, all) in &source {
        versions.extend(
            all.iter().map(|(&number, version)| (Key { id: version.id, subject, number }, version)),
        );
    }
    reserve_ids(run, versions.last_key_value().map_or(0, |(key, _)| key.id.0)).await?;
    for (key, version) in versions.iter().rev() {
        make_room(run, *key, version).await;
    }
    let mut copied = Vec::new();
    for (key, version) in &versions {
        if store(run, *key, version).await? {
            copied.push(key.encode());
            verified
                .entry(key.subject.to_owned())
                .or_default()
                .insert(key.number, Version { schema: None, ..**version });
        }
    }
    let stale = ledger::removed(&run.ledger, Section::SchemaVersions, |key| {
        !key.starts_with(SETTINGS_PREFIX)
            && Key::decode(key).and_then(|key| key.find(link)).is_none()
    });
    run.record(Section::SchemaVersions, [ledger::added(copied), stale].concat()).await?;
    follow_deletions(run, &versions).await;
    note_own_versions(run, &source);
    copy_all_settings(run, &mut registry, source.into_keys().chain(unversioned).collect_tree())
        .await
}

/// Reports the versions that were added here to a subject of the source.
fn note_own_versions(run: &Run<'_>, source: &Memory) {
    let machine = run.link.cluster.machine();
    for (subject, theirs) in source {
        let live = machine.schemas().subject(subject).into_iter().flat_map(Subject::live);
        for (number, id) in live.filter(|(number, _)| !theirs.contains_key(number)) {
            let key = Key { id, subject, number };
            if !run.ledger.has(Section::SchemaVersions, &key.encode()) {
                run.about(Kind::Schemas).note(format_args!("{key} exists only here"));
            }
        }
    }
}

/// Copies the defaults, and the settings of `subjects` and of those whose settings were copied before.
async fn copy_all_settings(
    run: &Run<'_>,
    registry: &mut Registry,
    mut subjects: BTreeSet<String>,
) -> Result<(), Error> {
    let keys = run.ledger.section(Section::SchemaVersions);
    subjects
        .extend(keys.filter_map(|(key, _)| Some(key.strip_prefix(SETTINGS_PREFIX)?.to_owned())));
    copy_settings(run, registry, None).await?;
    let mut entries = Vec::new();
    for subject in subjects {
        copy_settings(run, registry, Some(&subject)).await?;
        let settings = run.link.cluster.machine().schemas().settings(Some(&subject));
        let is_set = settings != SubjectSettings::default();
        entries.push((format!("{SETTINGS_PREFIX}{subject}"), is_set.then(String::new)));
    }
    run.record(Section::SchemaVersions, entries).await
}

async fn read(
    run: &Run<'_>,
    registry: &mut Registry,
    mut verified: Memory,
) -> Result<Memory, Error> {
    let mut names = subjects::list(run, registry).await?;
    // A listing can skip a subject between two pages, so it proves no deletion.
    names.extend(
        copied_keys(run).filter(|key| key.is_live(run.link)).map(|key| key.subject.to_owned()),
    );
    let mut room = 2 * SCHEMAS_BYTES_MAX;
    let mut source = Memory::new();
    for name in names {
        let mut known =
            verified.remove(&name).filter(|_| run.pass == Pass::Periodic).unwrap_or_default();
        known.retain(|&number, known| {
            Key { id: known.id, subject: &name, number }
                .find(run.link)
                .is_some_and(|local| local.is_deleted == known.is_deleted)
        });
        let versions = subjects::versions(registry, &name, known, &mut room).await?;
        source.insert(name, versions);
    }
    Ok(source)
}

async fn reserve_ids(run: &Run<'_>, last: u32) -> Result<(), Error> {
    let link = run.link;
    if run.pass != Pass::Compare && last > link.ledger().last_schema_id() {
        link.change(MirrorChange::ReserveSchemaIds(last)).await?;
    }
    Ok(())
}

/// Removes a local version that is in the way of the source's, if it is a copy or this cluster has rejoined.
async fn make_room(run: &Run<'_>, key: Key<'_>, source: &Version) {
    let link = run.link;
    let Some(local) = key.occupant(link) else { return };
    let old = Key { id: local.id, ..key };
    let was_copied = run.ledger.has(Section::SchemaVersions, &old.encode());
    let is_in_the_way = old != key || local.is_deleted && !source.is_deleted;
    if !is_in_the_way || !(was_copied || run.has_rejoined()) {
        return;
    }
    let replace = async {
        let subject = &format!("{}.diverged", key.subject);
        let saved = Key { id: old.id, subject, number: old.id.0 };
        let tables = std::sync::Arc::clone(link.cluster.machine().schemas());
        if let Some(schema) =
            tables.schema(old.id).filter(|_| old != key && saved.find(link).is_none())
        {
            let revision = tables.revision(subject);
            change(
                link,
                subject,
                "RegisterSchema",
                SchemaChange::Register {
                    subject: subject.clone(),
                    revision,
                    schema: StoredSchema::clone(schema),
                    id: Some(old.id),
                    version: Some(saved.number),
                },
            )
            .await?;
            if was_copied || local.is_deleted {
                saved.delete(link, false).await?;
            }
        }
        old.delete(link, true).await
    };
    run.about(Kind::Schemas).apply(key.to_string(), replace.boxed()).await;
}

/// Returns whether the version is the same in both registries now.
async fn store(run: &Run<'_>, key: Key<'_>, version: &Version) -> Result<bool, Error> {
    let Key { id, subject, number } = key;
    if version.has_rules {
        subjects::ask_about_rules(run, subject);
    }
    let Some(schema) = &version.schema else { return Ok(true) };
    let session = run.link.core.own_session();
    let registry = tidelog_registry::Registry::of(&session);
    let scope = run.about(Kind::Schemas);
    match registry.has_copy(subject, schema, id, number).boxed().await {
        Ok(true) => Ok(true),
        Ok(false) => {
            let copy =
                async { registry.copy(subject, schema, id, number).await.map_err(|err| err.error) };
            Ok(scope.apply(key.to_string(), copy.boxed()).await)
        }
        Err(err) if err.problem.is_none() => Err(err.error),
        Err(err) => {
            scope.ask(&key.item(), format_args!("cannot copy {key}: {}", err.error.message));
            Ok(false)
        }
    }
}

/// Soft-deletes what the source has deleted, each schema before its references.
async fn follow_deletions(run: &Run<'_>, source: &BTreeMap<Key<'_>, &Version>) {
    // A schema that is still missing may refer to a deleted version.
    if super::failure(&run.found(), &[]).is_some() {
        return;
    }
    let mut deleted = BTreeSet::from_items(copied_keys(run).chain(source.keys().copied()));
    deleted.retain(|key| {
        key.is_live(run.link) && source.get(key).is_none_or(|version| version.is_deleted)
    });
    let scope = run.about(Kind::SchemaHistory);
    for key in deleted.into_iter().rev() {
        let machine = run.link.cluster.machine();
        let tables = machine.schemas();
        let user = tables
            .referring_to(key.subject, key.number)
            .find(|id| tables.uses(*id).any(|(_, _, version)| !version.is_deleted));
        match user {
            Some(id) => scope.note(format_args!(
                "{key} is deleted only at the source, because schema {id} refers to it"
            )),
            None => {
                _ = scope
                    .apply(format!("the deletion of {key}"), key.delete(run.link, false).boxed())
                    .await
            }
        }
    }
}

async fn copy_settings(
    run: &Run<'_>,
    registry: &mut Registry,
    subject: Option<&str>,
) -> Result<(), Error> {
    let mut source = subjects::settings(run, registry, subject).await?;
    let mut local = run.link.cluster.machine().schemas().settings(subject);
    for defaults in [&mut source, &mut local].into_iter().filter(|_| subject.is_none()) {
        defaults.compatibility.get_or_insert_default();
        defaults.mode.get_or_insert_default();
    }
    let level = (source.compatibility != local.compatibility)
        .then_some(Setting::Compatibility(source.compatibility));
    let mode =
        (source.mode != local.mode && run.link.is_native()).then_some(Setting::Mode(source.mode));
    let name = subject.unwrap_or("*");
    for setting in level.into_iter().chain(mode) {
        let configure = change(
            run.link,
            name,
            "ConfigureSchemas",
            SchemaChange::Configure(subject.map(str::to_owned), setting),
        );
        run.about(Kind::Schemas)
            .apply(format!("the settings of subject {name}"), configure.boxed())
            .await;
    }
    Ok(())
}

/// Changes the registry in any mode.
async fn change(
    link: &Link,
    subject: &str,
    action: &'static str,
    change: SchemaChange,
) -> Result<(), Error> {
    propose(&link.cluster, &Command::ChangeSchemas { change }).await?;
    link.core.own_session().audit_own(vec![Change::new(
        action,
        "Subject",
        subject,
        format_args!("mirror={}", link.name),
    )]);
    Ok(())
}

fn copied_keys<'a>(run: &'a Run<'_>) -> impl Iterator<Item = Key<'a>> {
    run.ledger.section(Section::SchemaVersions).filter_map(|(key, _)| Key::decode(key))
}

impl<'a> Key<'a> {
    fn encode(self) -> String {
        format!("{} {} {}", self.number, self.id, self.subject)
    }

    fn decode(text: &'a str) -> Option<Self> {
        let mut parts = text.splitn(3, ' ');
        Some(Self {
            number: parts.next()?.parse().ok()?,
            id: SchemaId(parts.next()?.parse().ok()?),
            subject: parts.next()?,
        })
    }

    fn item(self) -> String {
        format!("subject:{}", self.subject)
    }

    /// The local version with this number, whatever its id.
    fn occupant(self, link: &Link) -> Option<SubjectVersion> {
        link.cluster.machine().schemas().subject(self.subject)?.versions.get(&self.number).copied()
    }

    fn find(self, link: &Link) -> Option<SubjectVersion> {
        self.occupant(link).filter(|local| local.id == self.id)
    }

    fn is_live(self, link: &Link) -> bool {
        self.find(link).is_some_and(|local| !local.is_deleted)
    }

    async fn delete(self, link: &Link, is_permanent: bool) -> Result<(), Error> {
        let revision = link.cluster.machine().schemas().revision(self.subject);
        change(
            link,
            self.subject,
            "DeleteSchemas",
            SchemaChange::Delete {
                subject: self.subject.to_owned(),
                revision,
                versions: [self.number].into(),
                is_permanent,
            },
        )
        .await
    }
}
