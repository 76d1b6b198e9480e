//! The TLS options of a connection, from flags, environment variables or a context.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::{Deserialize, Serialize};
use tidelog_client::Tls;
use tidelog_text::expand_home;

use crate::saved_path::saved_path;
use crate::{Failure, shell_word};

/// The environment variables for `--tls`, `--tls-ca`, `--tls-cert` and `--tls-key`.
pub const VARIABLES: [&str; 4] =
    ["TIDELOG_TLS", "TIDELOG_TLS_CA", "TIDELOG_TLS_CERT", "TIDELOG_TLS_KEY"];

/// The TLS flags, which apply to every command.
#[derive(Args, Clone, Debug, Default)]
pub struct TlsFlags {
    /// Connect with TLS; each of the file options implies it. Falls back to TIDELOG_TLS, then the
    /// context
    #[arg(long, global = true, help_heading = "Global options")]
    tls: bool,
    /// PEM file of the CAs to trust instead of the operating system's. Falls back to
    /// TIDELOG_TLS_CA, then the context
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    tls_ca: Option<PathBuf>,
    /// PEM file of the client certificate. Falls back to TIDELOG_TLS_CERT, then the context
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    tls_cert: Option<PathBuf>,
    /// PEM file of the client certificate's private key. Falls back to TIDELOG_TLS_KEY, then the
    /// context
    #[arg(long, global = true, value_name = "FILE", help_heading = "Global options")]
    tls_key: Option<PathBuf>,
}

impl TlsFlags {
    /// Returns the options on the command line, or `None` if there are none.
    pub fn options(&self) -> Option<TlsOptions> {
        let Self { tls, tls_ca, tls_cert, tls_key } = self.clone();
        TlsOptions { ca: tls_ca, cert: tls_cert, key: tls_key }.if_on(tls)
    }
}

/// The files for a TLS connection. Where this is optional, `None` means plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsOptions {
    /// The CAs to trust instead of the operating system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// The client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<PathBuf>,
    /// The certificate's private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
}

impl TlsOptions {
    /// Takes each option from the flags, or else the environment, or else `context`. Any of them can
    /// turn TLS on, and none can turn it off.
    pub fn resolve(
        flags: &TlsFlags,
        variable: impl Fn(&str) -> Option<OsString>,
        context: Option<Self>,
    ) -> Result<Option<Self>, Failure> {
        let layers = [flags.options(), Self::from_variables(variable)?, context];
        let merged = layers.into_iter().flatten().reduce(|first, second| Self {
            ca: first.ca.or(second.ca),
            cert: first.cert.or(second.cert),
            key: first.key.or(second.key),
        });
        match merged.as_ref().map(|it| (&it.cert, &it.key)) {
            Some((Some(_), None)) => Err(Failure::usage("the client certificate has no key")
                .next_step("pass its private key with --tls-key FILE")),
            Some((None, Some(_))) => Err(Failure::usage("the client key has no certificate")
                .next_step("pass its certificate with --tls-cert FILE")),
            _ => Ok(merged),
        }
    }

    fn from_variables(
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Option<Self>, Failure> {
        let [switch, ca, cert, key] =
            VARIABLES.map(|name| variable(name).filter(|value| !value.is_empty()));
        let switch = switch.unwrap_or_default();
        let is_on = match switch.to_string_lossy().trim().to_ascii_lowercase().as_str() {
            "true" | "1" => true,
            "false" | "0" | "" => false,
            _ => {
                return Err(Failure::usage(format!("TIDELOG_TLS={switch:?} is not true or false")));
            }
        };
        let [ca, cert, key] = [ca, cert, key].map(|path| path.map(PathBuf::from));
        Ok(Self { ca, cert, key }.if_on(is_on))
    }

    fn if_on(self, is_on: bool) -> Option<Self> {
        let [ca, cert, key] =
            [self.ca, self.cert, self.key].map(|path| path.map(|path| expand_home(&path)));
        Some(Self { ca, cert, key }).filter(|options| is_on || *options != Self::default())
    }

    /// Makes the paths independent of the working directory. Fails if a file cannot be read.
    pub fn absolute(mut self) -> Result<Self, Failure> {
        for path in [&mut self.ca, &mut self.cert, &mut self.key].into_iter().flatten() {
            *path = saved_path(path)?;
        }
        Ok(self)
    }

    /// Returns the settings for a client.
    pub(crate) fn for_client(&self) -> Tls {
        let tls = self.ca.iter().fold(Tls::new(), |tls, ca| tls.ca(ca));
        match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => tls.certificate(cert, key),
            _ => tls,
        }
    }

    /// Returns the command-line arguments that select these options.
    pub fn arguments(&self) -> Vec<OsString> {
        let files = [("--tls-ca", &self.ca), ("--tls-cert", &self.cert), ("--tls-key", &self.key)];
        let pair = |flag: &str, path: &Path| [OsString::from(flag), path.into()];
        let pairs = files.iter().filter_map(|(flag, path)| Some(pair(flag, path.as_ref()?)));
        let arguments: Vec<OsString> = pairs.flatten().collect();
        if arguments.is_empty() { vec!["--tls".into()] } else { arguments }
    }
}

/// Formats the options as flags for a shell.
impl fmt::Display for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.arguments().into_iter().map(|word| shell_word(&word.to_string_lossy()));
        f.write_str(&Vec::from_iter(words).join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(set: &[(&str, &str)], context: Option<TlsOptions>) -> String {
        let variable = |name: &str| set.iter().find(|it| it.0 == name).map(|it| it.1.into());
        match TlsOptions::resolve(&TlsFlags::default(), variable, context) {
            Ok(options) => options.map_or("plaintext".to_owned(), |it| it.to_string()),
            Err(failure) => failure.to_string(),
        }
    }

    #[test]
    fn a_file_implies_tls() {
        assert_eq!(resolve(&[], None), "plaintext");
        assert_eq!(resolve(&[("TIDELOG_TLS", "false"), ("TIDELOG_TLS_CA", "")], None), "plaintext");
        assert_eq!(resolve(&[("TIDELOG_TLS", "true")], None), "--tls");
        assert_eq!(resolve(&[("TIDELOG_TLS_CA", "my ca")], None), "--tls-ca 'my ca'");
    }

    #[test]
    fn variables_override_a_context_but_cannot_turn_its_tls_off() {
        let context = TlsOptions { ca: Some("a".into()), ..TlsOptions::default() };
        assert_eq!(resolve(&[("TIDELOG_TLS", "0")], Some(context.clone())), "--tls-ca a");
        assert_eq!(resolve(&[("TIDELOG_TLS_CA", "b")], Some(context)), "--tls-ca b");
    }

    #[test]
    fn incomplete_options_are_rejected() {
        assert!(resolve(&[("TIDELOG_TLS", "maybe")], None).contains("true or false"));
        assert!(resolve(&[("TIDELOG_TLS_CERT", "c")], None).contains("--tls-key"));
        assert!(resolve(&[("TIDELOG_TLS_KEY", "k")], None).contains("--tls-cert"));
    }
}
