//! What later commands need to know about the cluster that a directory was created for.

use std::path::Path;

use serde::{Deserialize, Serialize};
use tidelog_tls::BrokerName;
use tidelog_types::BrokerId;

use super::broker::{Broker, BrokerSpec};
use super::files;
use crate::Failure;

/// The contents of `ca/cluster.toml`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// The cluster's name in the brokers' certificates.
    pub(super) name: String,
    /// The default lifetime of a certificate.
    pub(super) days: u32,
    /// The number of the oldest CAs that are trusted.
    pub(super) generation: u32,
    pub(super) rotation: Rotation,
    pub(super) brokers: Vec<Broker>,
}

/// The last completed step of a CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Rotation {
    /// No rotation is in progress.
    None,
    /// The old and the new CAs are trusted, and the old ones sign.
    Added,
    /// The old and the new CAs are trusted, and the new ones sign.
    Reissued,
}

impl Manifest {
    pub(super) fn new(name: &str, specs: &[BrokerSpec], days: u32) -> Result<Self, Failure> {
        if ![1, 3, 5].contains(&specs.len()) {
            let problem = format!("a new cluster has 1, 3 or 5 brokers, not {}", specs.len());
            return Err(Failure::usage(problem)
                .next_step("add more brokers later with `tidelog security issue`"));
        }
        let mut brokers: Vec<Broker> = Vec::new();
        for spec in specs {
            if brokers.iter().any(|broker| broker.id == spec.id) {
                return Err(Failure::usage(format!("broker {} is listed twice", spec.id)));
            }
            brokers.push(Broker { initial: true, ..Broker::place(spec, &brokers, specs)? });
        }
        Ok(Self { name: name.to_owned(), days, generation: 1, rotation: Rotation::None, brokers })
    }

    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        toml::from_str(&files::read(path)?)
            .map_err(|err| Failure::usage(format!("{}: {}", path.display(), err.message().trim())))
    }

    pub(super) fn to_text(&self) -> Result<String, Failure> {
        let text = toml::to_string(self).map_err(|err| Failure::new(err.to_string()))?;
        Ok(format!("# Maintained by `tidelog security`.\n{text}"))
    }

    pub(super) fn broker_name(&self, id: u32) -> Result<BrokerName, Failure> {
        BrokerName::new(&self.name, BrokerId(id)).ok_or_else(|| {
            let allowed = "1 to 63 letters, digits, dots and hyphens";
            Failure::usage(format!("the cluster name {:?} is not {allowed}", self.name))
        })
    }
}
