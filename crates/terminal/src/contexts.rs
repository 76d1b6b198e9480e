//! The contexts file, which saves cluster addresses under names.
//!
//! ```toml
//! current = "staging"
//!
//! [context.staging]
//! bootstrap = ["10.0.0.1:7071", "10.0.0.2:7071"]
//! cluster = "0190c5d2-…"
//!
//! [context.staging.tls]
//! ca = "/etc/tidelog/ca.pem"
//!
//! [context.staging.credentials]
//! token_file = "/home/ada/staging.token"
//! ```
//!
//! The path is `TIDELOG_CONFIG` if set, and otherwise `tidelog/config.toml` in the XDG config
//! directory. The file holds the paths of secrets, never the secrets.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tidelog_text::{expand_home, read_text};

use crate::{CredentialOptions, Failure, TlsOptions};

/// A named cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// The bootstrap brokers.
    pub bootstrap: Vec<String>,
    /// The expected cluster ID. If set, commands reject any other cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The TLS options. Even an empty table turns TLS on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsOptions>,
    /// Where to find the credentials for these brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialOptions>,
}

/// All contexts of a user.
///
/// Invariant: `current` names an existing context, and every context has a bootstrap address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// The context that commands use by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// The contexts by name.
    #[serde(default, rename = "context")]
    pub by_name: BTreeMap<String, Context>,
}

/// Returns the file's path, or `None` if no environment variable determines it.
pub fn path(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let set = |name: &str| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(path) = set("TIDELOG_CONFIG") {
        return Some(expand_home(&path));
    }
    // The XDG specification requires ignoring relative paths.
    let directory = set("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
    let directory = directory.or_else(|| set("HOME").map(|home| home.join(".config")))?;
    Some(directory.join("tidelog").join("config.toml"))
}

impl Contexts {
    /// Reads the contexts. A missing file counts as empty.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        match read_text(path) {
            Ok(text) => Self::parse(&text)
                .map_err(|problem| Failure::usage(format!("{}: {problem}", path.display()))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(Failure::because(format!("cannot read {}", path.display()), &error)),
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let contexts: Self = toml::from_str(text).map_err(|error| {
            let line = error.span().map_or(1, |at| text[..at.start].matches('\n').count() + 1);
            format!("line {line}: {}", error.message().trim().replace('\n', ", "))
        })?;
        if let Some(name) = contexts.by_name.iter().find(|(_, c)| c.bootstrap.is_empty()) {
            return Err(format!("context {} has no bootstrap address", name.0));
        }
        match &contexts.current {
            Some(name) if !contexts.by_name.contains_key(name) => {
                Err(format!("the current context {name:?} is not defined"))
            }
            _ => Ok(contexts),
        }
    }

    /// Replaces the file atomically.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        self.try_write(path)
            .map_err(|error| Failure::because(format!("cannot write {}", path.display()), &error))
    }

    fn try_write(&self, path: &Path) -> io::Result<()> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = directory.unwrap_or(Path::new("."));
        std::fs::create_dir_all(directory)?;
        let mut file = NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.persist(path)?;
        Ok(())
    }

    /// Looks up a context by name.
    pub fn find(&self, name: &str) -> Result<&Context, Failure> {
        self.by_name.get(name).ok_or_else(|| {
            let names: Vec<&str> = self.by_name.keys().map(String::as_str).collect();
            let failure = Failure::usage(format!("context {name} does not exist"));
            match names.is_empty() {
                true => {
                    failure.next_step(format!("add it: tidelog context add {name} -b HOST:PORT"))
                }
                false => failure.next_step(format!("available contexts: {}", names.join(", "))),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(variables: &[(&str, &str)]) -> Option<PathBuf> {
        path(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into())
        })
    }

    #[test]
    fn the_path_follows_the_xdg_specification() {
        let home = ("HOME", "/home/ada");
        let at = |path: &str| Some(PathBuf::from(path));
        assert_eq!(found(&[home]), at("/home/ada/.config/tidelog/config.toml"));
        let relative = ("XDG_CONFIG_HOME", "etc");
        assert_eq!(found(&[home, relative]), at("/home/ada/.config/tidelog/config.toml"));
        let xdg = ("XDG_CONFIG_HOME", "/etc/ada");
        assert_eq!(found(&[home, xdg]), at("/etc/ada/tidelog/config.toml"));
        assert_eq!(found(&[home, xdg, ("TIDELOG_CONFIG", "x.toml")]), at("x.toml"));
        assert_eq!(found(&[]), None);
    }

    #[test]
    fn contexts_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new").join("config.toml");
        assert_eq!(Contexts::read(&path).unwrap(), Contexts::default());
        let bootstrap = vec!["a:1".to_owned(), "b:2".to_owned()];
        let mut contexts = Contexts::default();
        for (name, cluster) in [("one", None), ("two", Some("id".to_owned()))] {
            let tls = cluster.as_ref().map(|_| TlsOptions::default());
            let context = Context { bootstrap: bootstrap.clone(), cluster, tls, credentials: None };
            contexts.by_name.insert(name.to_owned(), context);
        }
        contexts.current = Some("two".to_owned());
        contexts.write(&path).unwrap();
        assert_eq!(Contexts::read(&path).unwrap(), contexts);
        let edited =
            format!("\u{feff}{}", std::fs::read_to_string(&path).unwrap().replace('\n', "\r\n"));
        let utf16: Vec<u8> = edited.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&path, utf16).unwrap();
        assert_eq!(Contexts::read(&path).unwrap(), contexts);
    }

    #[test]
    fn an_invalid_file_is_rejected_with_the_cause() {
        for (text, words) in [
            ("current = \"x\"\n", "current context \"x\" is not defined"),
            ("[context.a]\nbootstrap = []\n", "context a has no bootstrap"),
            ("[context.a]\nbootstrap = [\"a:1\"]\nbotstrap = 1\n", "line 3: unknown field"),
            ("= 1", "line 1: "),
        ] {
            let error = Contexts::parse(text).unwrap_err();
            assert!(error.contains(words) && !error.contains('\n'), "{error}");
        }
    }
}
