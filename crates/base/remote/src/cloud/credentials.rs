//! Reads credentials from the one source that `remote.credentials` names.
//!
//! The library asks the cloud's metadata service whenever it has no credentials. So a missing value
//! is an error here, and only `instance` leaves the search to the library.

use std::collections::BTreeMap;
use std::fmt;

use super::config::{CloudConfig, Provider};

/// What the source holds.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    /// The identity of the machine or the pod.
    Instance,
    S3 {
        id: String,
        secret: String,
        token: Option<String>,
    },
    AzureKey {
        account: String,
        key: String,
    },
    AzureSas {
        account: String,
        token: String,
    },
    /// The key of a Google service account, in JSON.
    ServiceAccount(String),
}

impl Credentials {
    pub(super) fn read(config: &CloudConfig, provider: Provider) -> Result<Self, String> {
        // A value that is no path may be the secret itself, so the error leaves it out.
        let read = |path: &str| {
            (config.read_text)(path.as_ref()).map_err(|err| {
                format!("cannot read the credentials file that remote.credentials leads to: {err}")
            })
        };
        match (config.credentials.as_deref().unwrap_or_default(), provider) {
            ("instance", _) => Ok(Self::Instance),
            ("environment", Provider::Gcs) => {
                const VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
                read(
                    &std::env::var(VARIABLE)
                        .map_err(|_| format!("the environment lacks {VARIABLE}"))?,
                )
                .map(Self::ServiceAccount)
            }
            ("environment", _) => Self::from_variables(provider, |name| std::env::var(name).ok())
                .map_err(|name| format!("the environment lacks {name}")),
            (path, Provider::Gcs) => read(path).map(Self::ServiceAccount),
            (path, _) => Self::parse(provider, &read(path)?)
                .map_err(|problem| format!("the credentials file {path} {problem}")),
        }
    }

    /// Parses lines of `NAME=VALUE`, as in a shell script or in AWS's file with one profile.
    fn parse(provider: Provider, text: &str) -> Result<Self, String> {
        let mut values = BTreeMap::new();
        for (line, number) in text.replace("\r\n", "\n").split(['\n', '\r']).map(str::trim).zip(1..)
        {
            if line.is_empty() || line.starts_with(['#', ';', '[']) {
                continue;
            }
            let (name, value) = line
                .trim_start_matches("export ")
                .split_once('=')
                .ok_or_else(|| format!("has no NAME=VALUE in line {number}"))?;
            if values
                .insert(
                    name.trim().to_ascii_uppercase(),
                    value.trim().trim_matches(['"', '\'']).to_owned(),
                )
                .is_some()
            {
                return Err(format!(
                    "repeats a name in line {number}: it must have only one profile"
                ));
            }
        }
        Self::from_variables(provider, |name| values.get(name).cloned())
            .map_err(|name| format!("lacks {name}"))
    }

    /// Fails with a description of the missing variable.
    fn from_variables(
        provider: Provider,
        find: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        // The library panics on a value that does not fit in an HTTP header.
        let optional = |name| match find(name).as_deref().map(str::trim) {
            None | Some("") => Ok(None),
            Some(value) if value.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Ok(Some(value.to_owned()))
            }
            Some(_) => Err(format!("a value of {name} without spaces and special characters")),
        };
        let required = |name| optional(name)?.ok_or_else(|| String::from(name));
        if provider == Provider::S3 {
            return Ok(Self::S3 {
                id: required("AWS_ACCESS_KEY_ID")?,
                secret: required("AWS_SECRET_ACCESS_KEY")?,
                token: optional("AWS_SESSION_TOKEN")?,
            });
        }
        let account = required("AZURE_STORAGE_ACCOUNT_NAME")?;
        Ok(match optional("AZURE_STORAGE_SAS_TOKEN")? {
            Some(token) => Self::AzureSas { account, token },
            None => Self::AzureKey { account, key: required("AZURE_STORAGE_ACCOUNT_KEY")? },
        })
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_scripts_and_profiles_give_the_same_keys() {
        for text in [
            "export AWS_ACCESS_KEY_ID='a'\r\n# note\r\nAWS_SECRET_ACCESS_KEY=\"b=\"",
            "[default]\naws_access_key_id = a\naws_secret_access_key = b=\n",
        ] {
            assert_eq!(
                Credentials::parse(Provider::S3, text),
                Ok(Credentials::S3 { id: "a".into(), secret: "b=".into(), token: None })
            );
        }
    }

    #[test]
    fn incomplete_files_are_refused_without_their_values() {
        for (provider, text, problem) in [
            (Provider::S3, "", "lacks AWS_ACCESS_KEY_ID"),
            (
                Provider::S3,
                "AWS_ACCESS_KEY_ID=hidden\nAWS_SECRET_ACCESS_KEY=",
                "lacks AWS_SECRET_ACCESS_KEY",
            ),
            (Provider::S3, "AWS_ACCESS_KEY_ID=hidden\u{1}", "special characters"),
            (Provider::S3, "\nhidden", "line 2"),
            (Provider::S3, "[a]\nid=hidden\n[b]\nid=hidden", "only one profile"),
            (
                Provider::Azure,
                "AZURE_STORAGE_ACCOUNT_NAME=hidden",
                "lacks AZURE_STORAGE_ACCOUNT_KEY",
            ),
        ] {
            let found = Credentials::parse(provider, text).unwrap_err();
            assert!(found.contains(problem) && !found.contains("hidden"), "{found}");
        }
    }
}
