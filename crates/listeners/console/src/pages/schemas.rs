//! The subjects of the schema registry, and the changes between a subject's versions.

use serde_json::{Value, json};
use tidelog_listener::Error;
use tidelog_registry::{Deleted, DiffLine, Registry, Schema, Version, diff};

use crate::call::{Call, Outcome, Reply};
use crate::command::Command;

/// The most lines of a schema that a page shows.
const LINES_MAX: usize = 5_000;

pub(crate) async fn list(call: &Call) -> Outcome {
    let all = Registry::of(&call.session).list("", Deleted::Hidden).await?;
    let subjects = Vec::from_iter(all.chunk_by(|a, b| a.subject == b.subject));
    let (subjects, pager) =
        call.params.search_to_sort(subjects, |versions| &versions[0].subject)?;
    let rows = subjects.iter().filter_map(|versions| {
        let mut row = version_json(versions.last()?);
        row["versions"] = json!(versions.len());
        Some(row)
    });
    Ok(Reply::Page(
        "schemas.html",
        json!({"subjects": call.params.sort(rows, &pager), "pager": pager}),
    ))
}

pub(crate) async fn show(call: &Call) -> Outcome {
    let (registry, subject) = (Registry::of(&call.session), call.params.text("name"));
    let versions = registry.versions(subject, Deleted::Hidden).await?;
    let shown = registry.version(subject, call.params.number("version")?, Deleted::Hidden).await?;
    let earlier = match call.params.number("against")? {
        Some(number) => Some(registry.version(subject, Some(number), Deleted::Hidden).await?),
        None => versions.iter().rfind(|it| it.number < shown.number).cloned(),
    };
    let (_, compatibility, mode) = registry.settings(Some(subject)).await?;
    let mut lines = lines(&registry, earlier.as_ref().unwrap_or(&shown), &shown).await?;
    let more_lines = lines.split_off(lines.len().min(LINES_MAX)).len();
    let references = shown
        .schema
        .references
        .iter()
        .map(|it| json!({"name": it.name, "subject": it.subject, "version": it.version}));
    Ok(Reply::Page(
        "subject.html",
        json!({
            "shown": version_json(&shown), "against": earlier.map(|it| it.number),
            "versions": Vec::from_iter(versions.iter().map(|it| it.number)),
            "compatibility": compatibility.name(), "mode": mode.name(), "lines": lines, "more_lines": more_lines,
            "references": Vec::from_iter(references),
            "command": Command::new("schema get", subject).option("version", &shown.number.to_string()).to_string(),
        }),
    ))
}

/// The lines of `new`, with its changes since `old`.
async fn lines(registry: &Registry<'_>, old: &Version, new: &Version) -> Result<Vec<Value>, Error> {
    let old = registry.with_parsed(&old.schema, Schema::pretty).await?;
    let lines = registry.with_parsed(&new.schema, move |new| diff(&old, &new.pretty())).await?;
    let line = |line| match line {
        DiffLine::Added(text) => json!(["added", text]),
        DiffLine::Removed(text) => json!(["removed", text]),
        DiffLine::Same(text) => json!(["same", text]),
    };
    Ok(lines.into_iter().map(line).collect())
}

fn version_json(version: &Version) -> Value {
    json!({"subject": version.subject, "version": version.number, "id": version.id.0, "format": version.schema.format.name()})
}
