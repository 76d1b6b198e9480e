//! A CA that writes its certificates to a temporary directory.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tidelog_tls::{Authority, BrokerName, KeyFiles, Subject};
use tidelog_types::BrokerId;

pub(crate) const HOUR: Duration = Duration::from_secs(3600);

pub(crate) fn valid() -> Range<SystemTime> {
    SystemTime::now() - HOUR..SystemTime::now() + HOUR
}

pub(crate) struct Ca {
    pub(crate) authority: Authority,
    dir: TempDir,
}

impl Ca {
    pub(crate) fn new() -> Self {
        let validity = SystemTime::now() - HOUR * 9..SystemTime::now() + HOUR * 9;
        let (authority, issued) = Authority::create("test", validity).unwrap();
        let ca = Self { authority, dir: TempDir::new().unwrap() };
        fs::write(ca.path("ca.pem"), issued.cert).unwrap();
        fs::write(ca.path("ca.key"), issued.key).unwrap();
        ca
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn files(&self, name: &str) -> KeyFiles {
        KeyFiles::new(self.path(&format!("{name}.pem")), self.path(&format!("{name}.key")))
    }

    pub(crate) fn issue(
        &self,
        name: &str,
        to: Subject<'_>,
        validity: Range<SystemTime>,
    ) -> KeyFiles {
        let issued = self.authority.issue(to, validity).unwrap();
        fs::write(self.path(&format!("{name}.pem")), issued.cert).unwrap();
        fs::write(self.path(&format!("{name}.key")), issued.key).unwrap();
        self.files(name)
    }

    pub(crate) fn server(&self, name: &str, validity: Range<SystemTime>) -> KeyFiles {
        self.issue(name, Subject::Server(&["a.test".to_owned(), "::1".to_owned()]), validity)
    }

    pub(crate) fn broker(&self, name: &str, cluster: &str, id: u32) -> KeyFiles {
        self.issue(name, Subject::Broker(&BrokerName::new(cluster, BrokerId(id)).unwrap()), valid())
    }
}

#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, impl ToString>, expected: &str) {
    let message = result.err().map(|err| err.to_string()).unwrap_or_default();
    assert!(message.contains(expected), "expected {expected:?}, got {message:?}");
}
