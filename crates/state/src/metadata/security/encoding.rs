//! The format of security changes. A snapshot stores the tables as the list of changes that builds
//! them: each user followed by its verifiers, then the tokens, ACLs and quotas, all in ascending
//! order.
//!
//! ```text
//! tag u8 | body
//!   1 add user         name text
//!   2 delete user      name text
//!   3 set verifier     name text, mechanism u8, iterations u32, salt, stored key, server key
//!   4 delete verifier  name text, mechanism u8
//!   5 add token        id u64, user text, hash, description text, created i64, expires option i64
//!   6 delete token     id u64
//!   7 add ACL          principal text, resource type u8, name text, pattern type u8, host text,
//!                      operation u8, permission u8
//!   8 delete ACL       the same
//!   9 delete ACLs of   principal text
//!  10 set quota        user text, key text, value option u64
//! ```
//!
//! Salts, keys and hashes have the layout of a text. Mechanisms and ACL terms have Kafka's numbers.

use tidelog_types::Timestamp;
use tidelog_types::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use tidelog_types::user::{QuotaKey, ScramMechanism, ScramVerifier};

use super::{SecurityChange, SecurityTables, Token};
use crate::DecodeError;
use crate::codec::{Reader, Writer};

pub(in crate::metadata) fn write_tables(writer: &mut Writer, tables: &SecurityTables) {
    writer.list(as_changes(tables).iter(), write_change);
}

pub(in crate::metadata) fn read_tables(
    reader: &mut Reader<'_>,
) -> Result<SecurityTables, DecodeError> {
    let (changes, mut tables) = (reader.list(read_change)?, SecurityTables::default());
    let built = changes.iter().try_for_each(|change| tables.apply(change.clone()));
    // Accept only the list that `write_tables` writes, so that the tables have one encoding.
    let is_valid =
        built.and_then(|()| tables.check_limits()).is_ok() && as_changes(&tables) == changes;
    if is_valid { Ok(tables) } else { Err(reader.malformed()) }
}

impl SecurityTables {
    /// Encodes the users, tokens and quotas for a mirror in another cluster.
    #[must_use]
    pub fn encode_without_acls(&self) -> Vec<u8> {
        Self { acls: Default::default(), ..self.clone() }.encode()
    }

    /// The changes that build the tables.
    #[must_use]
    pub fn to_changes(&self) -> Vec<SecurityChange> {
        as_changes(self)
    }

    /// Encodes all tables.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new(1);
        write_tables(&mut writer, self);
        writer.finish()
    }

    /// The inverse of [`SecurityTables::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Reader::new("list of users", 1, bytes)?.read_all(read_tables)
    }
}

fn as_changes(tables: &SecurityTables) -> Vec<SecurityChange> {
    let mut changes = Vec::new();
    for (name, user) in tables.users() {
        changes.push(SecurityChange::AddUser(name.to_owned()));
        let verifiers = user.verifiers().map(|it| ScramVerifier::clone(it));
        changes.extend(verifiers.map(|it| SecurityChange::SetVerifier(name.to_owned(), it)));
    }
    changes.extend(tables.tokens().cloned().map(SecurityChange::AddToken));
    changes.extend(tables.acls().iter().cloned().map(SecurityChange::AddAcl));
    let set =
        |(key, user, value): (_, &str, _)| SecurityChange::SetQuota(user.into(), key, Some(value));
    changes.extend(tables.quotas().map(set));
    changes
}

pub(in crate::metadata) fn write_change(writer: &mut Writer, change: &SecurityChange) {
    match change {
        SecurityChange::AddUser(name) => writer.tag(1).text(name),
        SecurityChange::DeleteUser(name) => writer.tag(2).text(name),
        SecurityChange::SetVerifier(name, verifier) => {
            writer.tag(3).text(name);
            writer.u8(verifier.mechanism.code());
            writer.u32(verifier.iterations);
            writer.blob(&verifier.salt);
            writer.blob(&verifier.stored_key);
            writer.blob(&verifier.server_key);
        }
        SecurityChange::DeleteVerifier(name, mechanism) => {
            writer.tag(4).text(name);
            writer.u8(mechanism.code());
        }
        SecurityChange::AddToken(token) => {
            writer.tag(5).u64(token.id);
            writer.text(&token.user);
            writer.blob(&token.hash);
            writer.text(&token.description);
            writer.i64(token.created.0);
            writer.option(token.expires.map(|at| at.0), Writer::i64);
        }
        SecurityChange::DeleteToken(id) => writer.tag(6).u64(*id),
        SecurityChange::AddAcl(acl) => write_acl(writer.tag(7), acl),
        SecurityChange::DeleteAcl(acl) => write_acl(writer.tag(8), acl),
        SecurityChange::DeleteAclsOf(principal) => writer.tag(9).text(principal),
        SecurityChange::SetQuota(user, key, value) => {
            writer.tag(10).text(user);
            writer.text(key.name());
            writer.option(*value, Writer::u64);
        }
    }
}

pub(in crate::metadata) fn read_change(
    reader: &mut Reader<'_>,
) -> Result<SecurityChange, DecodeError> {
    Ok(match reader.u8()? {
        1 => SecurityChange::AddUser(reader.text()?),
        2 => SecurityChange::DeleteUser(reader.text()?),
        3 => SecurityChange::SetVerifier(reader.text()?, read_verifier(reader)?),
        4 => SecurityChange::DeleteVerifier(
            reader.text()?,
            read_code(reader, ScramMechanism::from_code)?,
        ),
        5 => SecurityChange::AddToken(Token {
            id: reader.u64()?,
            user: reader.text()?,
            hash: reader.blob()?.try_into().map_err(|_| reader.malformed())?,
            description: reader.text()?,
            created: Timestamp(reader.i64()?),
            expires: reader.option(Reader::i64)?.map(Timestamp),
        }),
        6 => SecurityChange::DeleteToken(reader.u64()?),
        7 => SecurityChange::AddAcl(read_acl(reader)?),
        8 => SecurityChange::DeleteAcl(read_acl(reader)?),
        9 => SecurityChange::DeleteAclsOf(reader.text()?),
        10 => SecurityChange::SetQuota(
            reader.text()?,
            QuotaKey::from_name(&reader.text()?).ok_or_else(|| reader.malformed())?,
            reader.option(Reader::u64)?,
        ),
        _ => return Err(reader.malformed()),
    })
}

fn read_verifier(reader: &mut Reader<'_>) -> Result<ScramVerifier, DecodeError> {
    let (mechanism, iterations) = (read_code(reader, ScramMechanism::from_code)?, reader.u32()?);
    let mut blob = || reader.blob().map(<[u8]>::to_vec);
    Ok(ScramVerifier::new(mechanism, iterations, blob()?, [blob()?, blob()?]))
}

fn write_acl(writer: &mut Writer, acl: &Acl) {
    writer.text(&acl.principal);
    writer.u8(acl.resource_type.code());
    writer.text(&acl.name);
    writer.u8(acl.pattern_type.code());
    writer.text(&acl.host);
    writer.u8(acl.operation.code());
    writer.u8(acl.permission.code());
}

fn read_acl(reader: &mut Reader<'_>) -> Result<Acl, DecodeError> {
    let (principal, resource_type) = (reader.text()?, read_code(reader, ResourceType::from_code)?);
    let (name, pattern_type) = (reader.text()?, read_code(reader, PatternType::from_code)?);
    let (host, operation) = (reader.text()?, read_code(reader, AclOperation::from_code)?);
    Ok(Acl::allow(principal, operation, resource_type, name)
        .with_pattern_type(pattern_type)
        .with_host(host)
        .with_permission(read_code(reader, Permission::from_code)?))
}

fn read_code<T>(reader: &mut Reader<'_>, parse: fn(u8) -> Option<T>) -> Result<T, DecodeError> {
    parse(reader.u8()?).ok_or_else(|| reader.malformed())
}
