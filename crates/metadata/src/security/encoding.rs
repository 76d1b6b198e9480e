//! The format of security changes, and of the tables in a snapshot.

use tidelog_types::user::ScramVerifier;

use super::{SecurityChange, SecurityTables, Token};

encode_and_decode!(SecurityTables, "list of users");

stored! {
    enum SecurityChange {
        1 => AddUser(name),
        2 => DeleteUser(name),
        3 => SetVerifier(user, verifier),
        4 => DeleteVerifier(user, mechanism),
        5 => AddToken(token),
        6 => DeleteToken(id),
        7 => AddAcl(acl),
        8 => DeleteAcl(acl),
        9 => DeleteAclsOf(principal),
        10 => SetQuota(user, key, value),
    };
    type SecurityTables as Vec<SecurityChange> = Self::to_changes, Self::from_changes;
    struct Token { id, user, hash, description, created, expires };
}

impl SecurityTables {
    /// Encodes the users, tokens and quotas for a mirror in another cluster.
    #[must_use]
    pub fn encode_without_acls(&self) -> Vec<u8> {
        Self { acls: Default::default(), ..self.clone() }.encode()
    }

    /// The changes that build the tables: each user followed by its verifiers, then the tokens, ACLs
    /// and quotas, all in ascending order.
    #[must_use]
    pub fn to_changes(&self) -> Vec<SecurityChange> {
        let mut changes = Vec::new();
        for (name, user) in self.users() {
            changes.push(SecurityChange::AddUser(name.to_owned()));
            let verifiers = user.verifiers().map(|it| ScramVerifier::clone(it));
            changes.extend(verifiers.map(|it| SecurityChange::SetVerifier(name.to_owned(), it)));
        }
        changes.extend(self.tokens().cloned().map(SecurityChange::AddToken));
        changes.extend(self.acls().iter().cloned().map(SecurityChange::AddAcl));
        let set = |(key, user, value): (_, &str, _)| {
            SecurityChange::SetQuota(user.into(), key, Some(value))
        };
        changes.extend(self.quotas().map(set));
        changes
    }

    /// Accepts only what [`Self::to_changes`] returns, so that the tables have one encoding.
    fn from_changes(changes: Vec<SecurityChange>) -> Option<Self> {
        let mut tables = Self::default();
        changes.iter().try_for_each(|change| tables.apply(change.clone())).ok()?;
        (tables.check_limits().is_ok() && tables.to_changes() == changes).then_some(tables)
    }
}
