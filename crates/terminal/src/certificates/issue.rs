//! Adds and renews the certificates of brokers and clients.

use std::path::PathBuf;
use std::time::SystemTime;

use tidelog_tls::Subject;

use super::broker::{Broker, BrokerSpec};
use super::files::Files;
use super::{BACKDATE, Directory, Signer, validity};
use crate::Failure;

/// The limit of a common name in X.509.
const NAME_BYTES_MAX: usize = 64;

impl Directory {
    /// Adds a broker or renews its certificates, and returns when they expire. A renewal adds to the
    /// hosts of the old certificate, and keeps the broker's configuration.
    pub fn issue_broker(
        &mut self,
        spec: &BrokerSpec,
        hosts: &[String],
        days: Option<u32>,
    ) -> Result<SystemTime, Failure> {
        let signer = self.signer(days)?;
        let brokers = &mut self.manifest.brokers;
        let index = brokers.iter().position(|it| it.id == spec.id).unwrap_or(brokers.len());
        if index == brokers.len() {
            brokers.push(Broker::place(spec, brokers, &[])?);
        }
        brokers[index].add_names(spec.host.iter().chain(hosts).map(String::as_str));
        let mut files = Files::default();
        let expires = self.sign_broker(&self.manifest.brokers[index], &signer, &mut files)?;
        self.add_manifest(&mut files)?;
        files.replace().map(|()| expires)
    }

    /// Adds a client or renews its certificate, and returns when that expires.
    pub fn issue_client(&self, name: &str, days: Option<u32>) -> Result<SystemTime, Failure> {
        let name = client_name(name).map_err(Failure::usage)?;
        let mut files = Files::default();
        let expires = self.sign_client(&name, &self.signer(days)?, &mut files)?;
        files.replace().map(|()| expires)
    }

    pub(super) fn sign_broker(
        &self,
        broker: &Broker,
        signer: &Signer,
        files: &mut Files,
    ) -> Result<SystemTime, Failure> {
        let (dir, name) = (self.broker_dir(broker.id), self.manifest.broker_name(broker.id)?);
        let server = Subject::Server(&broker.names);
        let server = signer.clients.issue(server, validity(BACKDATE, signer.days))?;
        let period = validity(signer.broker_backdate, signer.days);
        let internal = signer.brokers.issue(Subject::Broker(&name), period)?;
        files.secret(dir.join("server.key"), server.key);
        files.public(dir.join("server.pem"), server.cert);
        files.secret(dir.join("broker.key"), internal.key);
        files.public(dir.join("broker.pem"), internal.cert);
        add_if_missing(files, dir.join("clients-ca.pem"), &signer.clients_bundle);
        add_if_missing(files, dir.join("brokers-ca.pem"), &signer.brokers_bundle);
        let configuration = self.configuration(broker, signer.admin_token);
        add_if_missing(files, dir.join("tidelog.toml"), &configuration);
        if let Some(hash) = signer.admin_token {
            add_if_missing(files, dir.join("admin-token.sha256"), &hash.to_string());
        }
        Ok(server.not_after.min(internal.not_after))
    }

    pub(super) fn sign_client(
        &self,
        name: &str,
        signer: &Signer,
        files: &mut Files,
    ) -> Result<SystemTime, Failure> {
        let dir = self.client_dir(name);
        let issued =
            signer.clients.issue(Subject::Client(name), validity(BACKDATE, signer.days))?;
        // Kafka's Java client reads the key and the certificate from one file.
        files.secret(dir.join("keystore.pem"), format!("{}{}", issued.key, issued.cert));
        files.secret(dir.join("client.key"), issued.key);
        files.public(dir.join("client.pem"), issued.cert);
        add_if_missing(files, dir.join("ca.pem"), &signer.clients_bundle);
        Ok(issued.not_after)
    }
}

/// Adds a file that the operator may have edited, unless it exists.
fn add_if_missing(files: &mut Files, path: PathBuf, text: &str) {
    if !path.exists() {
        files.public(path, text.to_owned());
    }
}

/// Returns the principal of a client's certificate, with the brokers' default mapping.
pub fn principal(client: &str) -> String {
    format!("User:CN={client}")
}

/// Checks a client's name, which is also the name of its directory.
pub fn client_name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let starts_well = text.starts_with(|c: char| c.is_ascii_alphanumeric());
    if starts_well && text.len() <= NAME_BYTES_MAX && text.chars().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "a client's name has 1 to {NAME_BYTES_MAX} characters from a-z A-Z 0-9 . _ - and starts \
         with a letter or digit"
    ))
}
