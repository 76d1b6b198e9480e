//! `tidelog schema`: manages the schema registry.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use tidelog_client::ErrorCode;
use tidelog_client::schemas::{
    Compatibility, Registered, RegistryMode, Schema, SchemaFormat, SchemaId, Schemas, Setting,
};
use tidelog_schema::{DiffLine, diff};
use tidelog_terminal::connection::connect;
use tidelog_terminal::schemas::{format_of, parse_registered, read, split_version};
use tidelog_terminal::{Column, Failure, Globals, Page, confirm, ids};

/// Manage the schema registry.
#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// Add a version to a subject, unless it has an equivalent schema
    Register(Submitted),
    /// Check that a schema is valid, and compatible with a subject
    Check {
        /// The schema
        #[command(flatten)]
        submitted: Submitted,
        /// Fail if the subject does not exist yet
        #[arg(long)]
        must_exist: bool,
    },
    /// List the subjects
    #[command(visible_alias = "ls")]
    List,
    /// Print a schema
    Get {
        /// Name of the subject
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version [default: the latest]
        #[arg(long, value_parser = number())]
        version: Option<u32>,
        /// Print the schema with this id
        #[arg(long, conflicts_with_all = ["subject", "version"], value_parser = number())]
        id: Option<u32>,
    },
    /// Show the changes between two versions of a subject
    Diff {
        /// Name of the subject
        subject: String,
        /// The older version
        #[arg(value_parser = number())]
        from: u32,
        /// The newer version [default: the latest]
        #[arg(value_parser = number())]
        to: Option<u32>,
    },
    /// Show or change the compatibility level and the mode
    Config {
        /// Name of the subject [default: the settings for all subjects]
        subject: Option<String>,
        /// Set the level: none, backward, forward or full, each but none also with -transitive
        #[arg(long, value_name = "LEVEL")]
        compatibility: Option<Compatibility>,
        /// Set the mode: readwrite, readonly or import
        #[arg(long)]
        mode: Option<RegistryMode>,
        /// Remove both settings, so that their defaults apply
        #[arg(long, conflicts_with_all = ["compatibility", "mode"])]
        reset: bool,
    },
    /// Delete a subject, or one of its versions
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the subject
        subject: String,
        /// The version [default: all]
        #[arg(long, value_parser = number())]
        version: Option<u32>,
        /// Remove versions that are deleted already, so that their records can no longer be decoded
        #[arg(long)]
        permanent: bool,
    },
}

/// A schema for a subject.
#[derive(Args, Debug)]
pub struct Submitted {
    /// Name of the subject, such as orders-value for the values of topic orders
    subject: String,
    /// File with the schema, or - for stdin
    file: PathBuf,
    /// avro, json or protobuf [default: by the file's extension: .avsc, .json or .proto]
    #[arg(long = "type", value_name = "TYPE")]
    format: Option<SchemaFormat>,
    /// A schema that this one refers to by NAME; repeatable
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]")]
    references: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Listed {
    subject: String,
    versions: Vec<u32>,
    id: u32,
    format: &'static str,
    compatibility: &'static str,
}

const COLUMNS: &[Column] = &[
    Column::text("SUBJECT"),
    Column::text("TYPE"),
    Column::text("VERSIONS"),
    Column::number("LATEST ID"),
    Column::text("COMPATIBILITY"),
];

fn number() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..)
}

/// Runs a `schema` subcommand.
pub async fn run(globals: &Globals, command: SchemaCommand) -> Result<ExitCode, Failure> {
    let schemas = connect(globals).await?.schemas();
    let report = |kind, item, sentence: String| {
        globals.output().item(kind, &item, |_| Page::new().sentence(sentence))
    };
    match command {
        SchemaCommand::Register(args) => {
            let (subject, (id, version)) = (
                &args.subject,
                schemas
                    .register(&args.subject, &args.schema()?)
                    .await
                    .map_err(|error| args.locate(error))?,
            );
            let item = json!({"subject": subject, "schema_version": version, "id": id.0});
            report(
                "schema.register",
                item,
                format!("version {version} of subject {subject} has schema id {id}"),
            )?;
        }
        SchemaCommand::Check { submitted, must_exist } => {
            let subject = &submitted.subject;
            schemas
                .check(subject, &submitted.schema()?)
                .await
                .map_err(|error| submitted.locate(error))?;
            // A first version passes the check, and so does any schema for a misspelt subject.
            let exists = match schemas.version(subject, None).await {
                Ok(_) => true,
                Err(err) if err.code() == Some(ErrorCode::ResourceNotFound) && !must_exist => false,
                Err(err) => return Err(err.into()),
            };
            let sentence = if exists {
                format!("the schema is compatible with subject {subject}")
            } else {
                format!(
                    "the schema is valid, but subject {subject} does not exist, so nothing was \
                     compared"
                )
            };
            report(
                "schema.check",
                json!({"subject": subject, "subject_exists": exists}),
                sentence,
            )?;
        }
        SchemaCommand::List => list(globals, &schemas).await?,
        SchemaCommand::Get { id: Some(id), .. } => {
            print(globals, &schemas.by_id(SchemaId(id)).await?)?
        }
        SchemaCommand::Get { subject, version, .. } => {
            print(globals, &schemas.version(&subject.unwrap_or_default(), version).await?)?
        }
        SchemaCommand::Diff { subject, from, to } => {
            print_diff(
                globals,
                &schemas.version(&subject, Some(from)).await?,
                &schemas.version(&subject, to).await?,
            )?;
        }
        SchemaCommand::Config { subject, compatibility, mode, reset } => {
            let changes = [
                (reset || compatibility.is_some()).then_some(Setting::Compatibility(compatibility)),
                (reset || mode.is_some()).then_some(Setting::Mode(mode)),
            ];
            let (level, mode) = schemas
                .configure(subject.as_deref(), &Vec::from_iter(changes.into_iter().flatten()))
                .await?;
            let item =
                json!({"subject": subject, "compatibility": level.name(), "mode": mode.name()});
            let properties = [("compatibility", level.to_string()), ("mode", mode.to_string())];
            globals
                .output()
                .item("schema.config", &item, |_| Page::new().properties(properties))?;
        }
        SchemaCommand::Delete { subject, version, permanent } => {
            let what = version.map_or(format!("all versions of subject {subject}"), |it| {
                format!("version {it} of subject {subject}")
            });
            let versions = if permanent {
                confirm(
                    globals,
                    &format!(
                        "this removes {what}: records that use those schemas can no longer be decoded"
                    ),
                )?;
                schemas.delete_permanently(&subject, version).await?
            } else {
                confirm(
                    globals,
                    &format!("this deletes {what}: consumers can still get those schemas by id"),
                )?;
                schemas.delete(&subject, version).await?
            };
            report(
                "schema.delete",
                json!({"subject": subject, "versions": versions}),
                format!("deleted {what}"),
            )?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(globals: &Globals, schemas: &Schemas) -> Result<(), Failure> {
    let subjects = Vec::from_iter(schemas.subjects().await?.into_iter().map(|it| Listed {
        subject: it.name,
        versions: it.versions,
        id: it.id.0,
        format: it.format.name(),
        compatibility: it.compatibility.name(),
    }));
    let cells = |it: &Listed| {
        vec![
            it.subject.clone(),
            it.format.to_owned(),
            ids(&it.versions),
            it.id.to_string(),
            it.compatibility.to_owned(),
        ]
    };
    Ok(globals.output().table("schema.list", &subjects, COLUMNS, cells)?)
}

fn print(globals: &Globals, Registered { id, version, schema, .. }: &Registered) -> io::Result<()> {
    if !globals.output().is_json() {
        return print_lines(schema.text.lines().map(str::to_owned));
    }
    let references = schema.references.iter().map(
        |(name, subject, version)| json!({"name": name, "subject": subject, "version": version}),
    );
    let item = json!({"id": id.0, "schema_version": version, "format": schema.format.name(), "schema": schema.text, "references": Vec::from_iter(references)});
    globals.output().item("schema.get", &item, |_| Page::new())
}

fn print_diff(globals: &Globals, old: &Registered, new: &Registered) -> Result<(), Failure> {
    let pretty = |it| {
        parse_registered(it)
            .map(|schema| schema.pretty())
            .map_err(|err| Failure::because("cannot parse the schema", &err))
    };
    let lines = diff(&pretty(old)?, &pretty(new)?).into_iter().map(|line| match line {
        DiffLine::Same(text) => format!("  {text}"),
        DiffLine::Removed(text) => format!("- {text}"),
        DiffLine::Added(text) => format!("+ {text}"),
    });
    Ok(match globals.output().is_json() {
        true => {
            globals
                .output()
                .item("schema.diff", &json!({"lines": Vec::from_iter(lines)}), |_| Page::new())
        }
        false => print_lines(lines),
    }?)
}

/// A schema comes from other users, so its control characters must not reach the terminal.
fn print_lines(lines: impl Iterator<Item = String>) -> io::Result<()> {
    let escape = |c: char| {
        if c.is_control() && c != '\t' { c.escape_unicode().to_string() } else { c.to_string() }
    };
    let text: String =
        lines.map(|line| line.chars().map(escape).collect::<String>() + "\n").collect();
    io::stdout().write_all(text.as_bytes())
}

impl Submitted {
    /// Names the file in an error about its text.
    fn locate(&self, error: tidelog_client::Error) -> Failure {
        match Failure::from(error) {
            failure if failure.is(ErrorCode::InvalidSchema) => {
                failure.at(|message| format!("{}: {message}", self.file.display()))
            }
            failure => failure,
        }
    }

    fn schema(&self) -> Result<Schema, Failure> {
        let unknown = || {
            Failure::usage(
                "the file's name does not show the schema's type: add --type avro, json or protobuf",
            )
        };
        let mut schema = Schema::new(
            self.format.or_else(|| format_of(&self.file)).ok_or_else(unknown)?,
            read(&self.file)?,
        );
        for reference in &self.references {
            let malformed = || {
                Failure::usage(format!(
                    "--reference takes NAME=SUBJECT[:VERSION], not {reference:?}"
                ))
            };
            let (name, target) = reference.rsplit_once('=').ok_or_else(malformed)?;
            let (subject, version) = split_version(target);
            schema = schema.reference(name, subject, version.unwrap_or(0));
        }
        Ok(schema)
    }
}
