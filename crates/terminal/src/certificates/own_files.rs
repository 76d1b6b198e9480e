//! Copies one broker's files out of a mounted Secret with the layout of `tidelog-brokers`.

use std::path::Path;

use super::files::{Files, read};
use crate::Failure;

const OWN: [&str; 4] = ["server.pem", "server.key", "broker.pem", "broker.key"];
/// With cert-manager, each broker has its own copy of these.
const SHARED: [&str; 2] = ["clients-ca.pem", "brokers-ca.pem"];

/// Copies all files of `broker` or, if one is missing, none. Returns whether any had changed.
pub fn copy_own_files(from: &Path, to: &Path, broker: u32) -> Result<bool, Failure> {
    // The kubelet updates a volume by swapping the link `..data`. Following it only once keeps a
    // certificate and its key from the same version.
    let from = from.join("..data").canonicalize().unwrap_or_else(|_| from.to_owned());
    let (mut files, mut has_changed) = (Files::default(), false);
    for name in OWN.into_iter().chain(SHARED) {
        let own = from.join(format!("broker-{broker}.{name}"));
        let source = if SHARED.contains(&name) && !own.exists() { from.join(name) } else { own };
        let text = read(&source).map_err(|failure| {
            failure.next_step(format!("issue the certificates of broker {broker} into the Secret"))
        })?;
        let target = to.join(name);
        if !read(&target).is_ok_and(|current| current == text) {
            files.secret(target, text);
            has_changed = true;
        }
    }
    files.replace().map(|()| has_changed)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    /// Publishes a version of the volume as the kubelet does. Each file holds its name and version.
    fn publish(volume: &Path, version: &str, brokers: &[u32], more: &[&str]) {
        let dir = volume.join(version);
        fs::create_dir_all(&dir).unwrap();
        let own = brokers.iter().flat_map(|id| OWN.map(|name| format!("broker-{id}.{name}")));
        for name in own.chain(SHARED.iter().chain(more).map(|name| (*name).to_owned())) {
            fs::write(dir.join(&name), format!("{name} {version}")).unwrap();
        }
        symlink(version, volume.join("..next")).unwrap();
        fs::rename(volume.join("..next"), volume.join("..data")).unwrap();
    }

    #[test]
    fn a_broker_gets_only_its_own_files_and_their_renewals() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("all"), dir.path().join("own"));
        let text = |name: &str| fs::read_to_string(to.join(name)).unwrap();
        publish(&from, "v1", &[1, 11], &["admin-token.sha256"]);
        assert!(copy_own_files(&from, &to, 1).unwrap());
        assert_eq!(fs::read_dir(&to).unwrap().count(), 6);
        assert_eq!(text("broker.key"), "broker-1.broker.key v1");
        assert_eq!(text("clients-ca.pem"), "clients-ca.pem v1");
        let mode = fs::metadata(to.join("broker.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!copy_own_files(&from, &to, 1).unwrap());

        publish(&from, "v2", &[1], &["broker-1.clients-ca.pem"]);
        assert!(copy_own_files(&from, &to, 1).unwrap());
        assert_eq!(text("broker.key"), "broker-1.broker.key v2");
        assert_eq!(text("clients-ca.pem"), "broker-1.clients-ca.pem v2");
    }

    #[test]
    fn an_incomplete_volume_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("all"), dir.path().join("own"));
        publish(&from, "v1", &[1], &[]);
        copy_own_files(&from, &to, 1).unwrap();
        publish(&from, "v2", &[2], &["broker-1.server.pem"]);
        let error = copy_own_files(&from, &to, 1).unwrap_err().to_string();
        assert!(error.contains("broker-1.server.key"), "{error}");
        assert_eq!(fs::read_to_string(to.join("server.pem")).unwrap(), "broker-1.server.pem v1");
    }
}
