//! `tidelog context`: saves cluster addresses under names.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde::Serialize;
use tidelog_terminal::contexts::{Context, Contexts, path};
use tidelog_terminal::{
    Column, CredentialOptions, Failure, Globals, Page, Target, TlsOptions, address, confirm_local,
    or_dash, warn,
};
use tidelog_text::escape_controls;

/// The maximum length of a context name.
const NAME_BYTES_MAX: usize = 64;

/// Save clusters under names and switch between them.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save a cluster's addresses as a named context; the first one saved becomes the current
    /// context
    Add(AddArgs),
    /// List all contexts
    #[command(visible_alias = "ls")]
    List,
    /// Set the current context
    Use(NameArgs),
    /// Show a saved context; without a name, show the cluster that commands connect to and the
    /// setting that selects it
    Show(ShowArgs),
    /// Delete a context; the cluster is not affected
    #[command(visible_alias = "rm")]
    Delete(NameArgs),
}

/// Arguments of `context add`.
#[derive(Args, Debug)]
#[command(after_help = "Pass the brokers with -b: tidelog context add staging -b 10.0.0.1:7071. \
    The context also saves the TLS options, --user, and the paths in --token-file and \
    --password-file. It sends these credentials only to the brokers that it lists.")]
pub struct AddArgs {
    /// Name of the context: a-z A-Z 0-9 . _ -
    #[arg(value_parser = name)]
    name: String,
    /// Expected cluster ID; commands fail if they reach a different cluster
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
}

/// Arguments of `context use` and `context delete`.
#[derive(Args, Debug)]
pub struct NameArgs {
    /// Name of the context
    name: String,
}

/// Arguments of `context show`.
#[derive(Args, Debug)]
pub struct ShowArgs {
    /// Name of the context
    name: Option<String>,
}

/// The output for a saved context, or for a cluster that was selected by other means, such as `-b`.
#[derive(Debug, Serialize)]
struct View {
    name: Option<String>,
    current: bool,
    bootstrap: Vec<String>,
    cluster: Option<String>,
    /// The TLS options, unless the connection uses plaintext.
    #[serde(skip_serializing_if = "Option::is_none")]
    tls: Option<TlsOptions>,
    /// Where the credentials are, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    credentials: Option<CredentialOptions>,
    /// What selected this cluster. Only set by `context show` without a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    chosen_by: Option<String>,
}

const COLUMNS: &[Column] = &[
    Column::text("CURRENT"),
    Column::text("NAME"),
    Column::text("BOOTSTRAP"),
    Column::text("CLUSTER"),
];

/// Runs a `context` subcommand.
pub fn run(globals: &Globals, command: ContextCommand) -> Result<ExitCode, Failure> {
    if let ContextCommand::Show(ShowArgs { name: None }) = &command {
        return show_target(globals);
    }
    let path = path(|name| std::env::var_os(name)).ok_or_else(|| {
        Failure::new("cannot locate the contexts file")
            .next_step("set TIDELOG_CONFIG to the path of a file")
    })?;
    let store = Store { contexts: Contexts::read(&path)?, path };
    match command {
        ContextCommand::Add(args) => store.add(globals, args),
        ContextCommand::List => store.list(globals),
        ContextCommand::Use(args) => store.make_current(globals, args.name),
        ContextCommand::Show(args) => store.show(globals, &args.name.unwrap_or_default()),
        ContextCommand::Delete(args) => store.delete(globals, &args.name),
    }
}

/// Shows the cluster that commands would connect to, and the setting that selects it.
fn show_target(globals: &Globals) -> Result<ExitCode, Failure> {
    let target = Target::find(globals)?;
    let view = View {
        current: target.context.is_some(),
        name: target.context,
        bootstrap: target.bootstrap,
        cluster: target.cluster,
        tls: target.tls,
        credentials: target.credentials,
        chosen_by: Some(target.source.to_string()),
    };
    globals.output().item("context", &view, |_| view.page())?;
    Ok(ExitCode::SUCCESS)
}

/// The contexts and the path of their file.
struct Store {
    path: PathBuf,
    contexts: Contexts,
}

impl Store {
    fn add(mut self, globals: &Globals, args: AddArgs) -> Result<ExitCode, Failure> {
        let AddArgs { name, cluster } = args;
        if self.contexts.by_name.contains_key(&name) {
            return Err(Failure::new(format!("context {name} already exists"))
                .next_step(format!("delete it first: tidelog context delete {name}")));
        }
        if globals.bootstrap.is_empty() {
            return Err(Failure::usage("a context needs at least one bootstrap broker")
                .next_step("name one or more with -b HOST:PORT"));
        }
        let tls = TlsOptions::resolve(&globals.tls, |name| std::env::var_os(name), None)?;
        let tls = tls.map(TlsOptions::absolute).transpose()?;
        let bootstrap = address::normalize(&globals.bootstrap)?;
        let context = Context { bootstrap, cluster, tls, credentials: credentials(globals)? };
        self.contexts.by_name.insert(name.clone(), context);
        let first = self.contexts.current.is_none();
        if first {
            self.contexts.current = Some(name.clone());
        }
        self.contexts.write(&self.path)?;
        self.warn_if_overridden(globals);
        say(&match first {
            true => format!("added context {name}; it is the current one"),
            false => format!("added context {name}; use it: tidelog context use {name}"),
        })
    }

    fn list(self, globals: &Globals) -> Result<ExitCode, Failure> {
        let views: Vec<View> = self.contexts.by_name.keys().map(|name| self.view(name)).collect();
        globals.output().table("context.list", &views, COLUMNS, View::cells)?;
        self.warn_if_overridden(globals);
        Ok(ExitCode::SUCCESS)
    }

    fn make_current(mut self, globals: &Globals, name: String) -> Result<ExitCode, Failure> {
        let addresses = self.contexts.find(&name)?.bootstrap.join(",");
        let sentence = format!("switched to context {name} ({addresses})");
        self.contexts.current = Some(name);
        self.contexts.write(&self.path)?;
        if self.warn_if_overridden(globals) {
            return Ok(ExitCode::SUCCESS);
        }
        say(&sentence)
    }

    /// Warns if the environment overrides the current context, and returns whether it does.
    fn warn_if_overridden(&self, globals: &Globals) -> bool {
        let Some(current) = &self.contexts.current else { return false };
        let Some(variable) = Target::overriding_variable(current) else { return false };
        let value = std::env::var_os(variable).unwrap_or_default();
        let message = format!(
            "the current context is {current}, but {variable}={} overrides it; run `unset \
             {variable}` to use the context",
            value.display()
        );
        warn(globals.color(), &message);
        true
    }

    fn show(self, globals: &Globals, name: &str) -> Result<ExitCode, Failure> {
        self.contexts.find(name)?;
        let view = self.view(name);
        globals.output().item("context", &view, |_| view.page())?;
        Ok(ExitCode::SUCCESS)
    }

    fn delete(mut self, globals: &Globals, name: &str) -> Result<ExitCode, Failure> {
        let addresses = self.contexts.find(name)?.bootstrap.join(",");
        let current = self.contexts.current.as_deref() == Some(name);
        let after = if current { ", the current one" } else { "" };
        confirm_local(globals, &format!("this deletes context {name} ({addresses}){after}"))?;
        self.contexts.by_name.remove(name);
        if current {
            self.contexts.current = None;
        }
        self.contexts.write(&self.path)?;
        say(&format!("deleted context {name}"))
    }

    fn view(&self, name: &str) -> View {
        let context = &self.contexts.by_name[name];
        View {
            name: Some(name.to_owned()),
            current: self.contexts.current.as_deref() == Some(name),
            bootstrap: context.bootstrap.clone(),
            cluster: context.cluster.clone(),
            tls: context.tls.clone(),
            credentials: context.credentials.clone(),
            chosen_by: None,
        }
    }
}

impl View {
    fn cells(&self) -> Vec<String> {
        let current = if self.current { "*" } else { "" };
        vec![
            current.to_owned(),
            or_dash(self.name.as_ref()),
            self.bootstrap.join(","),
            or_dash(self.cluster.as_ref()),
        ]
    }

    fn page(&self) -> Page {
        let properties = [
            ("context", self.name.clone()),
            ("bootstrap", Some(self.bootstrap.join(","))),
            ("cluster", self.cluster.clone()),
            ("tls", self.tls.as_ref().map(ToString::to_string)),
            ("credentials", self.credentials.as_ref().map(ToString::to_string)),
            ("chosen by", self.chosen_by.clone()),
        ];
        Page::new()
            .properties(properties.into_iter().filter_map(|(name, value)| Some((name, value?))))
    }
}

/// Returns the credentials that a new context saves.
fn credentials(globals: &Globals) -> Result<Option<CredentialOptions>, Failure> {
    let options =
        CredentialOptions::resolve(&globals.credentials, |name| std::env::var_os(name), None)?;
    let Some(options) = options else { return Ok(None) };
    if let Some(variable) = options.variable {
        let advice = "a context holds only paths, so pass --token-file or --password-file";
        warn(globals.color(), &format!("not saving {variable}: {advice}"));
    }
    options.for_context()
}

/// Prints a status message on stderr, since stdout is reserved for results.
fn say(sentence: &str) -> Result<ExitCode, Failure> {
    writeln!(std::io::stderr(), "{}", escape_controls(sentence))?;
    Ok(ExitCode::SUCCESS)
}

fn name(text: &str) -> Result<String, String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(allowed) {
        return Ok(text.to_owned());
    }
    Err(format!("expected 1 to {NAME_BYTES_MAX} characters from a-z A-Z 0-9 . _ -"))
}
