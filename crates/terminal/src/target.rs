//! Selects the cluster for a command: by flag, then environment, then context, then the default.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use crate::contexts::{Contexts, path};
use crate::{CredentialOptions, Failure, Globals, TlsOptions, address};

/// The client address of a broker with the default configuration.
const DEFAULT: &str = "127.0.0.1:7071";
const BOOTSTRAP: &str = "TIDELOG_BOOTSTRAP";
const CONTEXT: &str = "TIDELOG_CONTEXT";

/// The cluster that a command connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The bootstrap brokers.
    pub bootstrap: Vec<String>,
    /// The expected cluster ID, if the context specifies one.
    pub cluster: Option<String>,
    /// The name of the context, if one was used.
    pub context: Option<String>,
    /// What selected this cluster.
    pub source: Source,
    /// The TLS options, or `None` for plaintext.
    pub tls: Option<TlsOptions>,
    /// Where to find the credentials, or `None` to send none.
    pub credentials: Option<CredentialOptions>,
    /// Why the connection uses plaintext, if the user may expect a context to turn TLS on.
    tls_warning: Option<String>,
    /// Why no credentials are sent, if the user may expect those of a context.
    credentials_warning: Option<String>,
}

/// The setting that selected the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Source {
    /// `-b`.
    #[display("--bootstrap")]
    BootstrapFlag,
    /// `--context`.
    #[display("--context")]
    ContextFlag,
    /// `TIDELOG_BOOTSTRAP`.
    #[display("{BOOTSTRAP}")]
    BootstrapVariable,
    /// `TIDELOG_CONTEXT`.
    #[display("{CONTEXT}")]
    ContextVariable,
    /// `context use`.
    #[display("the current context")]
    Current,
    /// Nothing was set.
    #[display("the default")]
    Default,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let brokers = self.bootstrap.join(",");
        match &self.context {
            Some(name) => write!(f, "cluster {name} at {brokers}"),
            None => write!(f, "the cluster at {brokers}"),
        }
    }
}

impl Target {
    /// Returns the environment variable that takes precedence over the current context (named
    /// `current`), if one is set.
    pub fn overriding_variable(current: &str) -> Option<&'static str> {
        let value = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        match (value(BOOTSTRAP), value(CONTEXT)) {
            (Some(_), _) => Some(BOOTSTRAP),
            (None, Some(name)) if name != current => Some(CONTEXT),
            (None, _) => None,
        }
    }

    /// Selects the cluster from the command line and this process's environment.
    pub fn find(globals: &Globals) -> Result<Self, Failure> {
        Self::choose(globals, |name| std::env::var_os(name))
    }

    /// Says which options of a context don't apply, although the user may expect them to.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = &String> {
        let tls = self.tls_warning.iter().filter(|_| self.tls.is_none());
        tls.chain(self.credentials_warning.iter().filter(|_| self.credentials.is_none()))
    }

    fn choose(
        globals: &Globals,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, Failure> {
        let mut target = Self::select(globals, &variable)?;
        if target.context.is_none() {
            target.inherit(globals, &variable);
        }
        target.tls = TlsOptions::resolve(&globals.tls, &variable, target.tls)?;
        target.credentials =
            CredentialOptions::resolve(&globals.credentials, &variable, target.credentials)?;
        Ok(target)
    }

    /// Keeps the TLS options of a context whose addresses were overridden, if the user named the
    /// context or one of its brokers. Other addresses probably belong to another cluster.
    ///
    /// Keeps its credentials only if it lists every address, because a server that receives a secret
    /// can use it.
    fn inherit(&mut self, globals: &Globals, variable: impl Fn(&str) -> Option<OsString>) {
        let named = globals.context.clone().or_else(|| text(&variable, CONTEXT).ok().flatten());
        let contexts = path(&variable).and_then(|file| Contexts::read(&file).ok());
        let contexts = contexts.unwrap_or_default();
        let Some(name) = named.as_deref().or(contexts.current.as_deref()) else { return };
        let Ok(context) = Self::of(&contexts, name.trim(), self.source) else {
            self.tls_warning = Some(format!("connecting in plaintext: cannot read context {name}"));
            return;
        };
        if named.is_some() || self.bootstrap.iter().any(|it| context.bootstrap.contains(it)) {
            self.tls = context.tls;
            match self.bootstrap.iter().find(|it| !context.bootstrap.contains(it)) {
                None => self.credentials = context.credentials,
                Some(other) => {
                    self.credentials_warning = context.credentials.map(|_| {
                        format!("not sending the credentials of context {name}, which does not list {other}")
                    });
                }
            }
        } else if context.tls.is_some() {
            self.tls_warning = Some(format!(
                "connecting in plaintext, because {} overrides context {name}; add --context \
                 {name} to use its TLS options",
                self.source
            ));
        }
    }

    fn select(
        globals: &Globals,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, Failure> {
        let plain = |bootstrap: Vec<String>, source| {
            Ok(Self {
                bootstrap,
                cluster: None,
                context: None,
                source,
                tls: None,
                credentials: None,
                tls_warning: None,
                credentials_warning: None,
            })
        };
        if !globals.bootstrap.is_empty() {
            return plain(address::normalize(&globals.bootstrap)?, Source::BootstrapFlag);
        }
        let file = path(&variable);
        if let Some(name) = &globals.context {
            return Self::named(file, name, Source::ContextFlag);
        }
        if let Some(list) = text(&variable, BOOTSTRAP)? {
            let list = address::normalize(&[list])
                .map_err(|failure| failure.at(|cause| format!("{BOOTSTRAP}: {cause}")))?;
            return plain(list, Source::BootstrapVariable);
        }
        if let Some(name) = text(&variable, CONTEXT)? {
            return Self::named(file, name.trim(), Source::ContextVariable);
        }
        // Read the contexts file last, so that an invalid file does not affect users who give the
        // broker addresses with `-b` or an environment variable.
        let contexts = file.as_deref().map(Contexts::read).transpose()?.unwrap_or_default();
        match contexts.current.clone() {
            Some(name) => Self::of(&contexts, &name, Source::Current),
            None => plain(vec![DEFAULT.to_owned()], Source::Default),
        }
    }

    fn named(file: Option<PathBuf>, name: &str, source: Source) -> Result<Self, Failure> {
        let contexts = file.as_deref().map(Contexts::read).transpose()?.unwrap_or_default();
        Self::of(&contexts, name, source)
    }

    fn of(contexts: &Contexts, name: &str, source: Source) -> Result<Self, Failure> {
        let context = contexts.find(name)?;
        Ok(Self {
            bootstrap: address::normalize(&context.bootstrap)?,
            cluster: context.cluster.clone(),
            context: Some(name.to_owned()),
            source,
            tls: context.tls.clone(),
            credentials: context.credentials.clone(),
            tls_warning: None,
            credentials_warning: None,
        })
    }
}

/// Reads an environment variable, treating an empty one as unset.
fn text(
    variable: impl Fn(&str) -> Option<OsString>,
    name: &str,
) -> Result<Option<String>, Failure> {
    let Some(value) = variable(name).filter(|value| !value.is_empty()) else { return Ok(None) };
    let value = value.into_string();
    value.map(Some).map_err(|value| Failure::usage(format!("{name}={value:?} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "current = \"home\"\n\
                        [context.home]\nbootstrap = [\"home:1\"]\n\
                        [context.away]\nbootstrap = [\"away:1\", \"away:2\"]\ncluster = \"id\"\n";

    #[test]
    fn flag_beats_environment_beats_context_beats_default() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.toml");
        let empty = dir.path().join("none.toml");
        std::fs::write(&file, FILE).unwrap();
        let choose = |file: &std::path::Path, bootstrap: &[&str], context, set: &[(&str, &str)]| {
            let mut globals = Globals::for_tests("");
            globals.bootstrap = bootstrap.iter().map(ToString::to_string).collect();
            globals.context = Option::map(context, str::to_owned);
            let variable = |name: &str| match set.iter().find(|(known, _)| *known == name) {
                Some((_, value)) => Some(value.into()),
                None => (name == "TIDELOG_CONFIG").then(|| file.into()),
            };
            let target = Target::choose(&globals, variable).unwrap();
            (target.bootstrap.join(","), target.source)
        };
        let both = [(BOOTSTRAP, "env:1,env:2"), (CONTEXT, "away")];
        let got = |text: &str, source| (text.to_owned(), source);
        assert_eq!(
            choose(&file, &["flag:1"], Some("away"), &both),
            got("flag:1", Source::BootstrapFlag)
        );
        assert_eq!(
            choose(&file, &[], Some("away"), &both),
            got("away:1,away:2", Source::ContextFlag)
        );
        assert_eq!(choose(&file, &[], None, &both), got("env:1,env:2", Source::BootstrapVariable));
        assert_eq!(
            choose(&file, &[], None, &[(BOOTSTRAP, ""), (CONTEXT, "away")]),
            got("away:1,away:2", Source::ContextVariable)
        );
        assert_eq!(choose(&file, &[], None, &[]), got("home:1", Source::Current));
        assert_eq!(choose(&empty, &[], None, &[]), got(DEFAULT, Source::Default));
    }

    #[test]
    fn other_addresses_never_silently_drop_the_tls_of_a_context() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.toml");
        std::fs::write(&file, format!("{FILE}[context.home.tls]\n")).unwrap();
        let choose = |address: &str, context: Option<&str>| {
            let mut globals = Globals::for_tests("");
            globals.bootstrap = vec![address.to_owned()];
            globals.context = context.map(str::to_owned);
            let variable = |name: &str| (name == "TIDELOG_CONFIG").then(|| file.clone().into());
            let target = Target::choose(&globals, variable).unwrap();
            (target.tls.is_some(), target.warnings().next().is_some())
        };
        assert_eq!(choose("other:1", Some("home")), (true, false));
        assert_eq!(choose("home:1", None), (true, false));
        assert_eq!(choose("other:1", None), (false, true));
        assert_eq!(choose("other:1", Some("hmoe")), (false, true));
        assert_eq!(choose("other:1", Some("away")), (false, false));
    }

    #[test]
    fn the_credentials_of_a_context_go_only_to_its_brokers() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.toml");
        let credentials = "[context.home.credentials]\ntoken_file = \"t\"\n";
        std::fs::write(&file, format!("{FILE}{credentials}")).unwrap();
        let choose = |addresses: &[&str], context: Option<&str>| {
            let mut globals = Globals::for_tests("");
            globals.bootstrap = addresses.iter().map(ToString::to_string).collect();
            globals.context = context.map(str::to_owned);
            let variable = |name: &str| (name == "TIDELOG_CONFIG").then(|| file.clone().into());
            let target = Target::choose(&globals, variable).unwrap();
            (target.credentials.is_some(), target.warnings().next().is_some())
        };
        assert_eq!(choose(&[], None), (true, false));
        assert_eq!(choose(&["home:1"], None), (true, false));
        assert_eq!(choose(&["home:1", "other:1"], None), (false, true));
        assert_eq!(choose(&["other:1"], Some("home")), (false, true));
        assert_eq!(choose(&["other:1"], None), (false, false));
        assert_eq!(choose(&[], Some("away")), (false, false));
    }

    #[test]
    fn the_error_for_an_unknown_context_lists_the_known_ones() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.toml");
        std::fs::write(&file, FILE).unwrap();
        let mut globals = Globals::for_tests("");
        globals.context = Some("nowhere".to_owned());
        let variable = |name: &str| (name == "TIDELOG_CONFIG").then(|| file.clone().into());
        let error = Target::choose(&globals, variable).unwrap_err().to_string();
        assert_eq!(error, "context nowhere does not exist; available contexts: away, home");
    }
}
