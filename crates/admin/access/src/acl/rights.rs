//! The flags that name operations on resources, for `acl grant`, `deny`, `revoke` and `check`.

use std::net::IpAddr;

use clap::Args;
use tidelog_terminal::Failure;
use tidelog_terminal::principal::principal;
use tidelog_types::acl::{Acl, AclOperation, CLUSTER_NAME, PatternType, ResourceType, WILDCARD};

/// A principal, and operations on resources. Each flag can be repeated.
#[derive(Args, Debug)]
pub(crate) struct Rights {
    /// User:NAME, Group:NAME, or a bare NAME for User:NAME. A certificate is CN=NAME, an OIDC
    /// subject is oidc:NAME, and '*' is everyone
    #[arg(value_parser = principal)]
    pub(super) principal: String,
    /// Write on this topic; can be repeated
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    produce: Vec<String>,
    /// Read on this topic, and on each --group; can be repeated
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    consume: Vec<String>,
    /// Operations on each --topic, --group, --transactional-id and --cluster, comma-separated: all, read, write, create,
    /// delete, alter, describe, describe-configs, alter-configs or idempotent-write
    #[arg(long, value_name = "OPERATION", value_delimiter = ',')]
    operation: Vec<AclOperation>,
    /// A topic, or '*' for all; can be repeated
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    topic: Vec<String>,
    /// A consumer group, or '*' for all; can be repeated
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// A transactional id, or '*' for all. With --produce, Write on it; can be repeated
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// IP address of the client [default: any]
    #[arg(long, value_name = "IP")]
    pub(super) host: Option<IpAddr>,
}

impl Rights {
    /// Whether the flags name no resource and no operation.
    pub(super) fn is_empty(&self) -> bool {
        let names =
            [&self.produce, &self.consume, &self.topic, &self.group, &self.transactional_id];
        names.iter().all(|it| it.is_empty()) && self.operation.is_empty() && !self.cluster
    }

    /// Returns one rule that allows each operation on each resource.
    pub(super) fn acls(&self, pattern_type: PatternType) -> Result<Vec<Acl>, Failure> {
        self.check_flags()?;
        let read_groups = if self.consume.is_empty() { &[][..] } else { &self.group };
        let write_ids = if self.produce.is_empty() { &[][..] } else { &self.transactional_id };
        let cluster = Vec::from_iter(self.cluster.then(|| CLUSTER_NAME.to_owned()));
        let mut acls = Vec::new();
        for (operations, resource_type, names) in [
            (&[AclOperation::Write][..], ResourceType::Topic, &self.produce[..]),
            (&[AclOperation::Read], ResourceType::Topic, &self.consume),
            (&[AclOperation::Read], ResourceType::Group, read_groups),
            (&self.operation, ResourceType::Topic, &self.topic),
            (&self.operation, ResourceType::Group, &self.group),
            (&[AclOperation::Write], ResourceType::TransactionalId, write_ids),
            (&self.operation, ResourceType::TransactionalId, &self.transactional_id),
            (&self.operation, ResourceType::Cluster, &cluster),
        ] {
            for name in names {
                for operation in operations {
                    let acl = Acl::allow(&self.principal, *operation, resource_type, name);
                    acls.push(self.complete(acl, pattern_type)?);
                }
            }
        }
        acls.sort();
        acls.dedup();
        Ok(acls)
    }

    /// Rejects a resource without an operation, and the reverse. Ignoring either would grant or
    /// revoke less than the user expects.
    fn check_flags(&self) -> Result<(), Failure> {
        let needs_operation = !self.topic.is_empty() || self.cluster;
        let (has_group, has_id) = (!self.group.is_empty(), !self.transactional_id.is_empty());
        let problem = match self.operation.is_empty() {
            _ if self.is_empty() => {
                "pass --produce TOPIC, --consume TOPIC, or --operation with a resource"
            }
            true if needs_operation => "--topic and --cluster need --operation",
            true if has_group && self.consume.is_empty() => {
                "--group needs --consume or --operation"
            }
            true if has_id && self.produce.is_empty() => {
                "--transactional-id needs --produce or --operation"
            }
            false if !needs_operation && !has_group && !has_id => {
                "--operation needs --topic, --group, --transactional-id or --cluster"
            }
            _ => return Ok(()),
        };
        Err(Failure::usage(problem))
    }

    fn complete(&self, mut acl: Acl, pattern_type: PatternType) -> Result<Acl, Failure> {
        if acl.resource_type != ResourceType::Cluster {
            acl.pattern_type = pattern_type;
        }
        if let Some(host) = self.host {
            acl.host = host.to_canonical().to_string();
        }
        acl.validate().map_err(|err| Failure::usage(err.to_string()))?;
        // Such a rule would match no topic. As a deny rule, it would protect nothing.
        let is_wildcard = acl.name == WILDCARD && acl.pattern_type == PatternType::Literal;
        if acl.name.ends_with('*') && !is_wildcard {
            return Err(Failure::usage(format!(
                "{:?} is not a pattern: * matches all only on its own",
                acl.name
            ))
            .next_step("pass the start of the names with --prefix, or '*' without it"));
        }
        Ok(acl)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        rights: Rights,
    }

    fn rules(flags: &str, pattern_type: PatternType) -> String {
        let line = Line::parse_from(["acl", "a"].into_iter().chain(flags.split_whitespace()));
        match line.rights.acls(pattern_type) {
            Ok(acls) => Vec::from_iter(acls.iter().map(Acl::to_string)).join("; "),
            Err(failure) => failure.to_string(),
        }
    }

    #[test]
    fn the_shortcuts_give_the_usual_rules() {
        assert_eq!(
            rules("--consume t --group g", PatternType::Literal),
            r#"Allow User:a Read on Topic "t"; Allow User:a Read on Group "g""#
        );
        assert_eq!(
            rules("--produce t --operation alter --cluster --host ::1", PatternType::Prefixed),
            r#"Allow User:a Write on Topic prefix "t" from ::1; Allow User:a Alter on Cluster from ::1"#
        );
    }

    #[test]
    fn flags_that_would_have_no_effect_are_rejected() {
        for (flags, cause) in [
            ("", "pass --produce"),
            ("--produce t --topic u", "need --operation"),
            ("--produce t --group g", "--group needs"),
            ("--produce t --operation read", "--operation needs"),
            ("--produce orders-*", "--prefix"),
            ("--produce a,,b", "a resource name must have"),
        ] {
            let error = rules(flags, PatternType::Literal);
            assert!(error.contains(cause), "{flags}: {error}");
        }
    }
}
