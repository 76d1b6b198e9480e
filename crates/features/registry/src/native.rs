//! `SchemaService`: converts between its messages and the registry's calls.

use std::str::FromStr;

use tidelog_core::{Error, Session, invalid};
use tidelog_proto::v1;
use tidelog_types::schema::{RegistryMode, SchemaId, UnknownWord};

use crate::{Deleted, Import, Problem, Registry, Setting, parsed};

const SUBJECTS_PER_PAGE: usize = 1_000;

pub(crate) async fn register(
    session: &Session,
    request: v1::RegisterSchemaRequest,
) -> Result<v1::RegisterSchemaResponse, Error> {
    let (registry, subject, schema) =
        (Registry::of(session), &request.subject, &request.schema.unwrap_or_default());
    if request.id > 0 && !request.validate_only {
        let number = Some(request.version).filter(|number| *number > 0);
        let version = Box::pin(registry.import(subject, schema, SchemaId(request.id), number));
        return Ok(v1::RegisterSchemaResponse { id: request.id, version: version.await? });
    } else if request.id > 0 || request.version > 0 {
        return Err(invalid("`version` needs `id`, which cannot be combined with `validate_only`"));
    }
    let version = match request.validate_only {
        true => registry.look_up(subject, schema, Deleted::Hidden).await.ok(),
        false => Some(registry.register(subject, schema, Import::default()).await?),
    };
    if let Some(version) = version {
        return Ok(v1::RegisterSchemaResponse { id: version.id.0, version: version.number });
    }
    let reasons = registry.check(subject, schema, None).await?;
    if reasons.is_empty() {
        return Ok(v1::RegisterSchemaResponse::default());
    }
    let message =
        format!("the schema is incompatible with subject {subject:?}: {}", reasons.join("; "));
    Err(Problem::Incompatible.because(message).into())
}

pub(crate) async fn get(
    session: &Session,
    request: v1::GetSchemaRequest,
) -> Result<v1::GetSchemaResponse, Error> {
    let (registry, number) = (Registry::of(session), Some(request.version).filter(|it| *it > 0));
    let mut uses = match request.id {
        0 => vec![registry.version(&request.subject, number, Deleted::Hidden).await?],
        id => registry.uses(SchemaId(id)).await?,
    };
    let subjects = uses.iter().map(|version| version.subject.clone()).collect();
    let version = uses.swap_remove(0);
    let references = version.schema.references.iter().map(|it| v1::SchemaReference {
        name: it.name.clone(),
        subject: it.subject.clone(),
        version: it.version,
    });
    let (format, text) = (version.schema.format.to_string(), version.schema.text.clone());
    let dependencies =
        parsed::dependencies(&*registry.tables()?, &version.schema.references)?.into_iter();
    Ok(v1::GetSchemaResponse {
        id: version.id.0,
        version: if request.id == 0 { version.number } else { 0 },
        schema: Some(v1::Schema { format, text, references: references.collect() }),
        dependencies: dependencies
            .map(|it| v1::SchemaDependency { name: it.name, text: it.text })
            .collect(),
        subjects,
    })
}

pub(crate) async fn list(
    session: &Session,
    request: v1::ListSubjectsRequest,
) -> Result<v1::ListSubjectsResponse, Error> {
    let registry = Registry::of(session);
    let subjects = registry.read(|tables| {
        let visible =
            tables.subjects_after(&request.after).filter(|it| registry.may_describe(it.0));
        let summaries = visible.filter_map(|(name, subject)| {
            let (_, id) = subject.live().next_back()?;
            Some(v1::SubjectSummary {
                name: name.to_owned(),
                versions: subject.live().map(|(number, _)| number).collect(),
                id: id.0,
                format: tables.schema(id)?.format.to_string(),
                compatibility: tables.compatibility(Some(name)).to_string(),
            })
        });
        Ok(summaries.take(SUBJECTS_PER_PAGE).collect())
    });
    Ok(v1::ListSubjectsResponse { subjects: subjects.await? })
}

pub(crate) async fn delete(
    session: &Session,
    request: v1::DeleteSubjectRequest,
) -> Result<v1::DeleteSubjectResponse, Error> {
    let number = Some(request.version).filter(|it| *it > 0);
    let versions =
        Registry::of(session).delete(&request.subject, number, request.permanent).await?;
    Ok(v1::DeleteSubjectResponse { versions })
}

pub(crate) async fn configure(
    session: &Session,
    request: v1::ConfigureSubjectRequest,
) -> Result<v1::ConfigureSubjectResponse, Error> {
    let (registry, subject) =
        (Registry::of(session), Some(request.subject.as_str()).filter(|it| !it.is_empty()));
    let mode = request.mode.as_deref().map(parse).transpose()?.map(Setting::Mode);
    let level =
        request.compatibility.as_deref().map(parse).transpose()?.map(Setting::Compatibility);
    // Mode READONLY refuses a new level, so the level changes before it starts or after it ends.
    let is_locking = mode == Some(Setting::Mode(Some(RegistryMode::ReadOnly)));
    for setting in if is_locking { [level, mode] } else { [mode, level] }.into_iter().flatten() {
        registry.configure(subject, setting, true).await?;
    }
    let (_, compatibility, mode) = match level.or(mode) {
        Some(_) => registry.settings_to_change(subject).await?,
        None => registry.settings(subject).await?,
    };
    Ok(v1::ConfigureSubjectResponse {
        compatibility: compatibility.to_string(),
        mode: mode.to_string(),
    })
}

/// Parses a setting. An empty text removes it.
fn parse<T: FromStr<Err = UnknownWord>>(text: &str) -> Result<Option<T>, Error> {
    (!text.is_empty()).then(|| text.parse()).transpose().map_err(|err| invalid(format!("{err}")))
}
