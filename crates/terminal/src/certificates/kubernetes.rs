//! Packs a directory into the Secrets that the manifests in `deploy/kubernetes` mount.
//!
//! ```text
//! tidelog-brokers  broker-ID.{server,broker}.{pem,key}, {clients,brokers}-ca.pem, admin-token.sha256
//! tidelog-monitor  client.{pem,key}, ca.pem: the identity of the preStop hook and of Prometheus
//! ```
//!
//! The pods of a StatefulSet all mount the same Secret, so it holds the files of every broker.
//! Neither Secret holds a CA's key or a credential of the administrator.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::files::{Files, read};
use super::{BrokerSpec, Directory};
use crate::Failure;

/// The client whose certificate the pods and Prometheus use.
const MONITOR: &str = "monitor";
/// The brokers of the StatefulSet in `deploy/kubernetes`.
const DEFAULT_BROKERS: [u32; 3] = [1, 2, 3];

/// A Kubernetes namespace.
#[derive(Clone, Debug)]
pub struct Namespace(String);

impl Namespace {
    /// Accepts what Kubernetes does: an RFC 1123 label.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_label = (1..=63).contains(&text.len()) && text.chars().all(is_allowed);
        if !is_label || text.starts_with('-') || text.ends_with('-') {
            return Err("expected 1 to 63 of a-z 0-9 -, with no hyphen at either end".to_owned());
        }
        Ok(Self(text.to_owned()))
    }

    /// Creates the directory, or adds what an existing one lacks, and writes its Secrets. Returns
    /// the lines that tell the operator what to do next.
    pub fn init(
        &self,
        root: &Path,
        name: &str,
        brokers: &[BrokerSpec],
        days: u32,
    ) -> Result<(Directory, Vec<String>), Failure> {
        let mut ids = brokers.iter().map(id_alone).collect::<Result<Vec<_>, _>>()?;
        let mut directory = if Directory::exists(root) {
            Directory::open(root)?
        } else {
            if ids.is_empty() {
                ids.extend(DEFAULT_BROKERS);
            }
            Directory::init(root, name, &Vec::from_iter(ids.iter().map(|id| self.pod(*id))), days)?
        };
        self.check(&directory)?;
        self.issue_missing(&mut directory, &ids)?;
        let path = self.write_secrets(&directory)?;
        let lines = self.instructions(&directory, &path);
        Ok((directory, lines))
    }

    /// Returns a broker with the host name that its pod advertises.
    fn pod(&self, id: u32) -> BrokerSpec {
        let host = format!("tidelog-{id}.tidelog-brokers.{}.svc", self.0);
        BrokerSpec { id, host: Some(host), port: None }
    }

    /// Returns the names that reach any broker: the bootstrap service's, and the pod's own.
    fn shared_names(&self) -> Vec<String> {
        let service =
            ["", ".svc", ".svc.cluster.local"].map(|it| format!("tidelog.{}{it}", self.0));
        ["tidelog", "localhost", "127.0.0.1"]
            .map(str::to_owned)
            .into_iter()
            .chain(service)
            .collect()
    }

    fn check(&self, directory: &Directory) -> Result<(), Failure> {
        let mut brokers = directory.manifest.brokers.iter();
        let Some(other) = brokers.find(|it| self.pod(it.id).host.as_ref() != Some(&it.host)) else {
            return Ok(());
        };
        let (root, id, host) = (directory.root().display(), other.id, &other.host);
        Err(Failure::usage(format!(
            "{root} is not for namespace {}: broker {id} is {host}",
            self.0
        ))
        .next_step("name the namespace that it was created for, or choose another directory"))
    }

    /// Issues the certificates that don't exist or lack a name, and leaves the others unchanged.
    fn issue_missing(&self, directory: &mut Directory, wanted: &[u32]) -> Result<(), Failure> {
        let names = self.shared_names();
        let mut ids = present(directory);
        ids.extend(wanted);
        for id in ids {
            let known = directory.manifest.brokers.iter().find(|it| it.id == id);
            let has_names = known.is_some_and(|it| names.iter().all(|one| it.names.contains(one)));
            if !has_names || !directory.broker_dir(id).exists() {
                directory.issue_broker(&self.pod(id), &names, None)?;
            }
        }
        if !directory.client_dir(MONITOR).exists() {
            directory.issue_client(MONITOR, None)?;
        }
        Ok(())
    }

    fn write_secrets(&self, directory: &Directory) -> Result<PathBuf, Failure> {
        let text = format!(
            "# Written by `tidelog security init --kubernetes`. It holds private keys: do not \
             commit it.\n{}{}",
            self.secret("tidelog-brokers", &broker_files(directory)?),
            self.secret("tidelog-monitor", &monitor_files(directory)?),
        );
        let (path, mut files) = (directory.root().join("secrets.yaml"), Files::default());
        files.secret(path.clone(), text);
        files.replace().map(|()| path)
    }

    fn secret(&self, name: &str, files: &BTreeMap<String, String>) -> String {
        // Unquoted, YAML would read a namespace such as `123` or `no` as another type.
        let mut text = format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata:\n  name: {name}\n  namespace: \"{}\"\n\
             type: Opaque\ndata:\n",
            self.0
        );
        for (key, contents) in files {
            text += &format!("  {key}: \"{}\"\n", STANDARD.encode(contents));
        }
        text
    }

    fn instructions(&self, directory: &Directory, secrets: &Path) -> Vec<String> {
        let quoted = |path: &Path| crate::shell_word(&path.to_string_lossy());
        let ids = Vec::from_iter(present(directory).iter().map(u32::to_string)).join(", ");
        vec![
            format!("wrote the Secrets of brokers {ids} in namespace {}", self.0),
            format!("keep {} private: its keys can admit anyone", quoted(directory.root())),
            "apply the Secrets before you start the pods:".to_owned(),
            format!("  kubectl apply --server-side -f {}", quoted(secrets)),
            "once the cluster runs, allow the preStop hook and Prometheus to describe it:".into(),
            format!(
                "  kubectl -n {} exec -i tidelog-1 -- /usr/bin/tidelog acl grant {} --operation \
                 describe --cluster --token-file /dev/stdin < {}",
                self.0,
                super::principal(MONITOR),
                quoted(&directory.admin_token_file()),
            ),
            "after `security issue` or `security rotate-ca`, run this command and apply again"
                .into(),
        ]
    }
}

fn id_alone(spec: &BrokerSpec) -> Result<u32, Failure> {
    match &spec.host {
        None => Ok(spec.id),
        Some(host) => Err(Failure::usage(format!("a pod cannot have the host name {host}"))
            .next_step("with --kubernetes, list only the ids, as in --brokers 1,2,3")),
    }
}

/// Returns the brokers that have a directory. The operator deletes that of a removed broker.
fn present(directory: &Directory) -> Vec<u32> {
    let ids = directory.brokers().map(|(id, _)| id);
    ids.filter(|id| directory.broker_dir(*id).exists()).collect()
}

fn broker_files(directory: &Directory) -> Result<BTreeMap<String, String>, Failure> {
    let ids = present(directory);
    let first = ids.first().map(|id| directory.broker_dir(*id)).ok_or_else(|| {
        Failure::usage(format!("{} holds no broker's files", directory.root().display()))
            .next_step("list the brokers to issue them for, as in --brokers 1,2,3")
    })?;
    let mut files = BTreeMap::new();
    for name in ["clients-ca.pem", "brokers-ca.pem"] {
        files.insert(name.to_owned(), read(&first.join(name))?);
    }
    // The operator may have replaced the token, or moved it to a safer place.
    let hash = match directory.admin_token_hash()? {
        Some(hash) => hash.to_string(),
        None => read(&first.join("admin-token.sha256"))?.trim().to_owned(),
    };
    files.insert("admin-token.sha256".to_owned(), hash);
    for id in ids {
        for name in ["server.pem", "server.key", "broker.pem", "broker.key"] {
            files
                .insert(format!("broker-{id}.{name}"), read(&directory.broker_dir(id).join(name))?);
        }
    }
    Ok(files)
}

fn monitor_files(directory: &Directory) -> Result<BTreeMap<String, String>, Failure> {
    let file = |name: &str| Ok((name.to_owned(), read(&directory.client_dir(MONITOR).join(name))?));
    ["ca.pem", "client.pem", "client.key"].into_iter().map(file).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Runs `init`, and returns the decoded entries of both Secrets.
    fn init(root: &Path, name: &str, brokers: &str) -> Result<BTreeMap<String, String>, Failure> {
        let brokers = Vec::from_iter(brokers.split_whitespace().map(|it| it.parse().unwrap()));
        Namespace::parse(name).unwrap().init(root, "tidelog", &brokers, 30)?;
        let text = fs::read_to_string(root.join("secrets.yaml")).unwrap();
        let entries = text.lines().filter_map(|line| line.trim().split_once(": \""));
        let decode = |value: &str| STANDARD.decode(value.trim_end_matches('"')).unwrap();
        let entries = entries.filter(|(key, _)| key.contains('.'));
        Ok(entries.map(|(key, it)| (key.into(), String::from_utf8(decode(it)).unwrap())).collect())
    }

    #[test]
    fn secrets_hold_no_ca_key_and_no_credential_of_the_administrator() {
        let dir = tempfile::tempdir().unwrap();
        let secrets = init(dir.path(), "events", "").unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(secrets["broker-3.broker.key"], read("broker-3/broker.key"));
        assert_eq!(secrets["admin-token.sha256"], read("broker-1/admin-token.sha256"));
        assert_eq!(secrets["client.key"], read("clients/monitor/client.key"));
        let admin = ["clients/admin/token", "clients/admin/client.key"];
        for name in ["ca/clients-ca-1.key", "ca/brokers-ca-1.key"].into_iter().chain(admin) {
            assert!(secrets.values().all(|value| !value.contains(&read(name))), "{name}");
        }
        let mode = fs::metadata(dir.path().join("secrets.yaml")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn later_runs_follow_renewed_added_and_removed_brokers() {
        let dir = tempfile::tempdir().unwrap();
        let first = init(dir.path(), "events", "").unwrap();
        fs::remove_file(dir.path().join("clients/admin/token")).unwrap();
        assert_eq!(init(dir.path(), "events", "").unwrap(), first);

        Directory::open(dir.path())
            .unwrap()
            .issue_broker(&"2".parse().unwrap(), &[], None)
            .unwrap();
        fs::remove_dir_all(dir.path().join("broker-3")).unwrap();
        let second = init(dir.path(), "events", "4").unwrap();
        assert_eq!(second["broker-1.server.pem"], first["broker-1.server.pem"]);
        assert_ne!(second["broker-2.server.pem"], first["broker-2.server.pem"]);
        assert!(!second.contains_key("broker-3.broker.key"));
        assert!(second.contains_key("broker-4.broker.key"));
    }

    #[test]
    fn hosts_and_other_namespaces_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let error = |name, brokers| init(dir.path(), name, brokers).unwrap_err().to_string();
        assert!(error("events", "1@a").contains("host name a"));
        init(dir.path(), "events", "1").unwrap();
        assert!(error("other", "").contains("is not for namespace other"));
        for name in ["", "Events", "a.b", "-a", "a-", &"a".repeat(64)] {
            assert!(Namespace::parse(name).is_err(), "{name}");
        }
    }
}
