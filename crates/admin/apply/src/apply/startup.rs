//! The cluster files that `tidelog standalone` applies before it serves clients.

use std::path::PathBuf;

use tidelog_client::Client;
use tidelog_terminal::{Exit, Failure, Globals, confirm_local, plural, warn};

use super::args::{DiffArgs, Pruning};
use super::comparison::Comparison;
use super::{check, input};
use crate::apply::declarations::Declarations;

/// Files that have been read, and checked as far as that is possible without a cluster.
#[derive(derive_more::Debug)]
#[debug("StartupFiles {{ .. }}")]
pub struct StartupFiles(Declarations);

impl StartupFiles {
    /// Reads and checks the cluster files at `paths`.
    pub fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        input::read(paths).map(Self)
    }

    /// Leaves out the users, ACLs and quotas, which a broker without authorization refuses. Tests can then
    /// use the files of a secured cluster.
    pub fn without_access_control(mut self, globals: &Globals) -> Self {
        let users = std::mem::take(&mut self.0.users).len() as u64;
        let acls = std::mem::take(&mut self.0.acls).len() as u64;
        let quotas = std::mem::take(&mut self.0.quotas).len() as u64;
        let counts = [(users, "user"), (acls, "ACL"), (quotas, "quota")].into_iter();
        let skipped =
            counts.filter(|(count, _)| *count > 0).map(|(count, noun)| plural(count, noun));
        let skipped = Vec::from_iter(skipped).join(", ");
        if !skipped.is_empty() {
            let message = format!("security.authorization is off, so these are skipped: {skipped}");
            warn(globals.color(), &message);
        }
        self
    }

    /// Makes a single broker match the files. Prints nothing on stdout.
    ///
    /// It asks only if the files put records at risk that an earlier run has stored.
    pub async fn apply(self, globals: &Globals, client: &Client) -> Result<(), Failure> {
        let pruning = Pruning::default();
        let args = DiffArgs { files: Vec::new(), replication_factor: Some(1), pruning };
        let mut comparison = Comparison::new(client, self.0, &args).await?;
        let risks = check(globals, &mut comparison).await?;
        if risks.may_have(|risk| risk.needs_consent) {
            confirm_local(globals, "the files put stored records at risk, as listed above")?;
        }
        let (_, outcomes) = comparison.run(&risks).await;
        outcomes.finish().map(drop).map_err(|failure| failure.exit(Exit::Failed))
    }
}
