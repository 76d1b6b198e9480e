//! Registers and deletes schemas, and sets compatibility levels.

use tidelog_listener::invalid;
use tidelog_proto::v1;
use tidelog_registry::{Deleted, Import, Registry, Schema, Setting};
use tidelog_types::schema::{Compatibility, SchemaFormat};

use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::form::{Field, Form};
use crate::format;

/// With `from=SUBJECT`, the form starts with that subject's latest version.
pub(crate) async fn register_form(call: &Call) -> Outcome {
    let mut kind = Field::select("type", "Type", &["AVRO", "JSON", "PROTOBUF"]);
    let mut text = Field::new("textarea", "text", "Schema");
    let mut references = Field::new("textarea", "references", "References, one per line")
        .optional("NAME=SUBJECT:VERSION");
    let from = call.params.text("from");
    if !from.is_empty() {
        let registry = Registry::of(&call.session);
        let latest = registry.version(from, None, Deleted::Hidden).await?.schema;
        kind = kind.value(latest.format);
        // The pretty form of a .proto file has no comments.
        text = text.value(if latest.format == SchemaFormat::Protobuf {
            latest.text.clone()
        } else {
            registry.with_parsed(&latest, Schema::pretty).await?
        });
        references =
            references.value(String::from_iter(latest.references.iter().map(|reference| {
                format!("{}={}:{}\n", reference.name, reference.subject, reference.version)
            })));
    }
    Form::new("Register schema", "Register", "/schemas")
        .text("The subject for the values of a topic is TOPIC-value.")
        .ask(vec![Field::text("subject", "Subject").value(from), kind, text, references])
}

pub(crate) async fn register(Call { session, params, .. }: &Call) -> Outcome {
    let subject = params.text("subject").trim();
    let mut schema = v1::Schema {
        format: params.text("type").to_owned(),
        text: params.text("text").to_owned(),
        references: Vec::new(),
    };
    let mut command = Command::new("schema register", subject)
        .argument("-")
        .option("type", &schema.format.to_lowercase())
        .input(&schema.text);
    for (name, target) in params.pairs("references")? {
        let versioned = target
            .trim()
            .rsplit_once(':')
            .and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
        let (subject, version) = versioned
            .ok_or_else(|| invalid("a reference must have the form NAME=SUBJECT:VERSION"))?;
        command = command.option("reference", &format!("{}={subject}:{version}", name.trim()));
        schema.references.push(v1::SchemaReference {
            name: name.trim().to_owned(),
            subject: subject.to_owned(),
            version,
        });
    }
    let version = Registry::of(session).register(subject, &schema, Import::default()).await?;
    Reply::done(
        format!("{}&version={}", location(subject), version.number),
        format!("Version {} has schema id {}.", version.number, version.id),
        &command,
    )
}

pub(crate) async fn config_form(call: &Call) -> Outcome {
    let subject = call.params.text("name");
    let (_, level, _) = Registry::of(&call.session).settings(Some(subject)).await?;
    Form::new(format!("Compatibility of {subject}"), "Set", location(subject))
        .text("The level applies to new versions.")
        .ask(vec![Field::select("level", "Level", Compatibility::ALL).value(level)])
}

pub(crate) async fn configure(call: &Call) -> Outcome {
    let subject = call.params.text("name");
    let level: Compatibility = call.params.choice("level")?;
    Registry::of(&call.session)
        .configure(Some(subject), Setting::Compatibility(Some(level)), true)
        .await?;
    Reply::done(
        location(subject),
        format!("Set the level to {level}."),
        &Command::new("schema config", subject).option("compatibility", level.name()),
    )
}

pub(crate) async fn delete_form(call: &Call) -> Outcome {
    let subject = call.params.text("name");
    let versions = Registry::of(&call.session).versions(subject, Deleted::Hidden).await?;
    let options = Vec::from_iter(
        versions.iter().rev().map(|version| version.number.to_string()).chain(["all".to_owned()]),
    );
    let text = "Producers can no longer look up a deleted version. Consumers can still get \
                it by its id.";
    Form::new(format!("Delete from {subject}?"), "Delete", location(subject))
        .warning(text)
        .ask(vec![Field::select("version", "Version", &options)])
}

pub(crate) async fn delete(call: &Call) -> Outcome {
    let subject = call.params.text("name");
    let version: Option<u32> = if call.params.text("version") == "all" {
        None
    } else {
        Some(call.params.choice("version")?)
    };
    let deleted = Registry::of(&call.session).delete(subject, version, false).await?;
    let command = Command::new("schema delete", subject)
        .option("version", &version.map(|number| number.to_string()).unwrap_or_default());
    Reply::done(
        "/schemas".to_owned(),
        format!("Deleted {} of {subject}.", format::counted(deleted.len(), "version")),
        &command,
    )
}

fn location(subject: &str) -> String {
    format!("/schema?name={}", format::url(subject))
}
