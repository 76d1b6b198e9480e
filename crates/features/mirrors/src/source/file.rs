//! The file that describes a source. `docs/mirrors-reference.md` lists its keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tidelog_core::config::HostPort;
use tidelog_types::user::ScramMechanism;

/// A source's file, with absolute paths and with the password files read.
#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct SourceFile {
    pub(super) bootstrap: Vec<String>,
    pub(super) tls: Option<TlsFiles>,
    pub(super) sasl: Option<Sasl>,
    pub(super) registry: Option<RegistrySection>,
    pub(super) tidelog: Option<TidelogSection>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsFiles {
    pub(super) ca: Option<PathBuf>,
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct Sasl {
    pub(super) mechanism: Mechanism,
    #[serde(default)]
    pub(super) username: String,
    #[serde(default)]
    pub(super) password: Secret,
    password_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    /// The content of `token_file`.
    #[serde(skip)]
    pub(super) token: Secret,
    pub(super) token_url: Option<String>,
    pub(super) token_ca: Option<PathBuf>,
    pub(super) scope: Option<String>,
    #[serde(default)]
    pub(super) extensions: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub(super) enum Mechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
    #[serde(rename = "OAUTHBEARER")]
    OAuthBearer,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct RegistrySection {
    pub(super) url: String,
    pub(super) ca: Option<PathBuf>,
    pub(super) username: Option<String>,
    #[serde(default)]
    pub(super) password: Secret,
    password_file: Option<PathBuf>,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct TidelogSection {
    pub(super) bootstrap: Vec<String>,
}

/// A password, which neither `Debug` nor a parse error shows.
#[derive(Clone, Default, Deserialize, PartialEq, Eq, derive_more::Debug)]
#[serde(try_from = "toml::Value")]
#[debug("(hidden)")]
pub(super) struct Secret(pub(super) String);

impl SourceFile {
    /// Reads and checks the file, which blocks.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let dir = path.parent().unwrap_or(path);
        Self::parse(&read_text(path)?, dir)
            .map_err(|problem| format!("{}: {problem}", path.display()))
    }

    fn parse(text: &str, dir: &Path) -> Result<Self, String> {
        // The error's own text would quote the line, which may hold a password.
        let mut file: Self = toml::from_str(text).map_err(|err| {
            let before = text.bytes().take(err.span().map_or(0, |span| span.start));
            format!("line {}: {}", before.filter(|byte| *byte == b'\n').count() + 1, err.message())
        })?;
        check_addresses("bootstrap", &file.bootstrap)?;
        file.tidelog
            .iter()
            .try_for_each(|native| check_addresses("tidelog.bootstrap", &native.bootstrap))?;
        if let Some(TlsFiles { ca, cert, key }) = &mut file.tls {
            if cert.is_some() != key.is_some() {
                return Err("tls.cert and tls.key must be set together".to_owned());
            }
            [ca, cert, key].into_iter().flatten().for_each(|path| *path = dir.join(&*path));
        }
        if let Some(sasl) = &mut file.sasl {
            sasl.complete(dir)?;
        }
        if let Some(registry) = &mut file.registry {
            registry.ca = registry.ca.take().map(|ca| dir.join(ca));
            if registry.username.is_some() {
                registry.password.complete("registry", dir, registry.password_file.as_deref())?;
            } else if registry.password != Secret::default() || registry.password_file.is_some() {
                return Err("the registry has a password, but no username".to_owned());
            }
        }
        Ok(file)
    }
}

impl Sasl {
    fn complete(&mut self, dir: &Path) -> Result<(), String> {
        let is_oauth = self.mechanism == Mechanism::OAuthBearer;
        let is_extension = |(name, value): (&String, &String)| {
            !name.is_empty()
                && name != "auth"
                && name.bytes().all(|byte| byte.is_ascii_alphabetic())
                && !value.contains(char::is_control)
        };
        let has_login = !self.username.is_empty()
            || self.password != Secret::default()
            || self.password_file.is_some();
        self.token_ca = self.token_ca.take().map(|ca| dir.join(ca));
        let problem = match (&self.token_file, &self.token_url) {
            (None, None) | (Some(_), Some(_)) if is_oauth => {
                "set either sasl.token_file or sasl.token_url"
            }
            (file, url)
                if !is_oauth
                    && (file.is_some() || url.is_some() || !self.extensions.is_empty()) =>
            {
                "sasl.token_file, sasl.token_url and sasl.extensions need the mechanism OAUTHBEARER"
            }
            (_, None) if self.scope.is_some() || self.token_ca.is_some() => {
                "sasl.scope and sasl.token_ca need sasl.token_url"
            }
            _ if !self.extensions.iter().all(is_extension) => {
                "each of sasl.extensions needs a name of letters other than auth, and a value without control characters"
            }
            (Some(_), _) if has_login => "sasl.token_file replaces the username and the password",
            (Some(file), _) => {
                self.token = Secret(read_text(&dir.join(file))?.trim().to_owned());
                return Ok(());
            }
            _ if self.username.is_empty() => "sasl.username is missing",
            _ => return self.password.complete("sasl", dir, self.password_file.as_deref()),
        };
        Err(problem.to_owned())
    }
}

impl Mechanism {
    pub(super) const fn scram(self) -> Option<ScramMechanism> {
        match self {
            Self::Plain | Self::OAuthBearer => None,
            Self::ScramSha256 => Some(ScramMechanism::Sha256),
            Self::ScramSha512 => Some(ScramMechanism::Sha512),
        }
    }
}

impl Secret {
    fn complete(&mut self, section: &str, dir: &Path, file: Option<&Path>) -> Result<(), String> {
        match file {
            Some(file) if self.0.is_empty() => {
                read_text(&dir.join(file))?.trim_end_matches(['\r', '\n']).clone_into(&mut self.0)
            }
            None if !self.0.is_empty() => {}
            _ => return Err(format!("set either {section}.password or {section}.password_file")),
        }
        Ok(())
    }
}

impl TryFrom<toml::Value> for Secret {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        value.as_str().map(|text| Self(text.to_owned())).ok_or("a password must be in quotes")
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    tidelog_text::read_text(path).map_err(|err| format!("cannot read {}: {err}", path.display()))
}

fn check_addresses(key: &str, addresses: &[String]) -> Result<(), String> {
    match addresses.iter().position(|address| address.parse::<HostPort>().is_err()) {
        Some(index) => Err(format!("entry {} of {key} is not of the form host:port", index + 1)),
        None if addresses.is_empty() => Err(format!("{key} needs at least one address")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SASL: &str = "bootstrap = ['k:9092']\n[sasl]\nmechanism = 'PLAIN'\nusername = 'u'\n";

    #[test]
    fn files_from_any_editor_are_read_relative_to_their_folder() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("\u{feff}{SASL}password_file = 'p'\n[tls]\nca = 'ca.pem'")
            .replace('\n', "\r\n");
        std::fs::write(dir.path().join("old.toml"), text).unwrap();
        std::fs::write(dir.path().join("p"), "\u{feff} 4711 \r\n").unwrap();
        let file = SourceFile::read(&dir.path().join("old.toml")).unwrap();
        assert!(!format!("{:?}", file.sasl).contains("4711"));
        assert_eq!(file.sasl.unwrap().password.0, " 4711 ");
        assert_eq!(file.tls.unwrap().ca, Some(dir.path().join("ca.pem")));
    }

    #[test]
    fn errors_name_the_cause_and_never_the_password() {
        for (text, cause) in [
            (String::new(), "missing field `bootstrap`"),
            ("bootstrap = []".to_owned(), "at least one address"),
            ("bootstrap = ['k']".to_owned(), "host:port"),
            ("bootstrap = ['k:1']\ntls.cert = 'c'".to_owned(), "set together"),
            (SASL.to_owned(), "set either sasl.password or"),
            (SASL.replace("PLAIN", "GSSAPI"), "SCRAM-SHA-256"),
            (format!("{SASL}password = 4711"), "line 5: a password must be in quotes"),
            (format!("{SASL}password = '4711"), "line 5"),
            (format!("{SASL}pasword = '4711'"), "unknown field `pasword`"),
        ] {
            let error = SourceFile::parse(&text, Path::new("")).unwrap_err();
            assert!(error.contains(cause) && !error.contains("4711"), "{error}");
        }
    }
}
