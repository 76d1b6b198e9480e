//! What a rejoining cluster takes over from the mirrors that once copied it.
//!
//! Their lists of copies are the state that both clusters last shared. With those, the new mirror tells what the
//! promoted cluster has deleted from what it never had, and what this cluster has deleted from what is new.

use std::collections::BTreeSet;

use tidelog_core::Error;
use tidelog_metadata::{
    Ledger, MirrorChange, MirrorSettings, Section, SecurityChange, SecurityTables,
};
use tidelog_proto::v1::{self, ExportToMirrorRequest};
use tidelog_types::Tree;

use crate::ledger;
use crate::link::{Link, find};
use crate::source::failed;
use crate::sync::security::{CHANGES_PER_COMMAND, describe};

#[derive(Debug, Default)]
pub(super) struct Inheritance {
    security: Vec<SecurityChange>,
    ledgers: Vec<Ledger>,
}

impl Inheritance {
    pub(super) async fn read(
        link: &Link,
        settings: &MirrorSettings,
        theirs: &[&v1::Mirror],
    ) -> Result<Self, Error> {
        let mut inheritance = Self::default();
        let copies_security = settings.copies_users || settings.copies_acls;
        for v1::Mirror { name, .. } in theirs {
            let copied_by = if copies_security { name.clone() } else { String::new() };
            let exported = link
                .export(ExportToMirrorRequest {
                    copied_by,
                    ledger_of: name.clone(),
                    ..Default::default()
                })
                .await?;
            if copies_security {
                inheritance
                    .security
                    .extend(SecurityTables::decode(&exported.copied).map_err(failed)?.to_changes());
            }
            inheritance.ledgers.push(Ledger::decode(&exported.ledger).map_err(failed)?.copies());
        }
        Ok(inheritance)
    }

    /// Names the users, tokens and ACLs that were deleted here after their last copy.
    pub(super) fn warnings(&self, link: &Link) -> Vec<String> {
        let is_access = |change: &&SecurityChange| match change {
            SecurityChange::AddAcl(acl) => acl.permission == tidelog_types::acl::Permission::Allow,
            other => matches!(other, SecurityChange::AddUser(_) | SecurityChange::AddToken(_)),
        };
        self.split(link).1.iter().filter(is_access).map(|change| format!("{} was deleted here after its last copy, and stays deleted here: delete it at the source too", describe(change).1)).collect()
    }

    /// Creates the mirror, or starts it again.
    pub(super) async fn start_mirror(
        self,
        link: &Link,
        settings: MirrorSettings,
    ) -> Result<(), Error> {
        let known = find(&link.cluster.machine(), &link.name).ok().cloned();
        if known.as_ref().is_some_and(|known| known.is_finished) {
            // The records that only this cluster has are all that still holds from the mirror's last run.
            for section in Section::ALL.iter().filter(|section| **section != Section::OwnRecords) {
                link.record(*section, ledger::removed(&link.ledger(), *section, |_| true)).await?;
            }
        }
        // The job starts with the mirror, and must not copy a deleted token first.
        for (index, changes) in self.security.chunks(CHANGES_PER_COMMAND).enumerate() {
            link.change(MirrorChange::Inherit {
                source_cluster: settings.source_cluster.clone(),
                is_first: index == 0,
                changes: changes.to_vec(),
            })
            .await?;
        }
        link.change(MirrorChange::Put(settings)).await?;
        if known.is_some_and(|known| known.is_paused) {
            link.change(MirrorChange::Resume).await?;
        }
        for section in Section::ALL {
            let copies = ledger::added(
                self.ledgers
                    .iter()
                    .flat_map(|theirs| theirs.section(*section))
                    .map(|(key, _)| key.to_owned()),
            );
            link.record(*section, copies).await?;
        }
        Ok(())
    }

    /// The inherited entries that this cluster has, and the others.
    fn split(&self, link: &Link) -> (Vec<SecurityChange>, Vec<SecurityChange>) {
        let machine = link.cluster.machine();
        let local = machine.security();
        let acls = BTreeSet::from_items(local.acls().iter());
        let quotas = BTreeSet::from_items(local.quotas());
        self.security.iter().cloned().partition(|change| match change {
            SecurityChange::AddUser(name) => local.user(name).is_some(),
            SecurityChange::AddToken(token) => local.token(token.id) == Some(token),
            SecurityChange::AddAcl(acl) => acls.contains(acl),
            SecurityChange::SetQuota(user, key, Some(value)) => {
                quotas.contains(&(*key, user.as_str(), *value))
            }
            _ => false,
        })
    }
}
