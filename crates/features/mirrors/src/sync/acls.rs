//! Decides which ACLs a mirror's cluster should have, so that a copy allows no more than its source.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tidelog_core::Error;
use tidelog_kafka_wire::messages::DescribeAclsRequest;
use tidelog_state::partition::WriteMode;
use tidelog_types::acl::{
    ANY_USER, Acl, AclOperation, PatternType, Permission, ResourceType, WILDCARD,
};
use tidelog_types::inventory::Kind;
use tidelog_types::{CollectTree, Tree};

use super::Run;
use crate::source::{Layout, check};

/// The value of a filter's field that matches everything.
const ANY: i8 = 1;

/// The source's ACLs that are safe to copy.
pub(crate) async fn read(run: &Run<'_>, layout: &Layout) -> Result<BTreeSet<Acl>, Error> {
    let scope = run.about(Kind::Acls);
    let mut acls = BTreeSet::new();
    let mut dropped_denials = Vec::new();
    for acl in describe(run, layout).await? {
        let item = || {
            format!("acl:{:.200}:{:08x}", acl.principal, crc32c::crc32c(acl.to_string().as_bytes()))
        };
        match acl.validate() {
            Err(err) if is_grant(&acl) => {
                scope.note(format_args!("the ACL {acl} is not copied: {err}"))
            }
            Err(err) if run.is_accepted(&item()) => {
                scope.ask(&item(), format_args!("the denial {acl} is not copied: {err}"))
            }
            Err(err) => {
                scope.ask(&item(), format_args!("the denial {acl} is not copied, and neither are the grants that it restricts: {err}"));
                dropped_denials.push(acl);
            }
            Ok(())
                if is_grant(&acl)
                    && !run.link.is_native()
                    && !matches_in_kafka(&acl)
                    && !run.is_accepted(&item()) =>
            {
                scope.ask(&item(), format_args!("the ACL {acl} is not copied: it would take effect here, but has none in Apache Kafka"));
            }
            Ok(()) => _ = acls.insert(acl),
        }
    }
    acls.retain(|acl| !dropped_denials.iter().any(|denial| restricts(denial, acl)));
    Ok(acls)
}

/// The source's rules, which may be invalid here. Those about features that Tidelog lacks are left out.
async fn describe(run: &Run<'_>, layout: &Layout) -> Result<Vec<Acl>, Error> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let response = run.link.call(&layout.contact, &request).await?;
    check(response.error_code, "describe its ACLs")?;
    let mut acls = Vec::new();
    for resource in &response.resources {
        for entry in &resource.acls {
            let parse = || {
                let acl = Acl::allow(
                    &entry.principal,
                    AclOperation::from_code(entry.operation)?,
                    ResourceType::from_code(resource.resource_type)?,
                    &resource.resource_name,
                );
                Some(
                    acl.with_host(&entry.host)
                        .with_pattern_type(PatternType::from_code(resource.pattern_type)?)
                        .with_permission(Permission::from_code(entry.permission_type)?),
                )
            };
            match parse() {
                Some(acl) => acls.push(acl),
                None => run.about(Kind::Acls).note(format_args!("an ACL of {} on {} is not copied: Tidelog lacks its resource type or operation", entry.principal, resource.resource_name)),
            }
        }
    }
    Ok(acls)
}

/// Undoes the changes in `wanted` that would take away access to promoted topics. An operator makes those at
/// the source to fence the applications that have moved here. `held` are the copied ACLs that are in force.
pub(super) fn spare_promoted(
    run: &Run<'_>,
    layout: &Layout,
    held: &BTreeSet<&Acl>,
    wanted: &mut BTreeSet<Acl>,
) {
    let [copies, promoted] =
        [WriteMode::Mirror, WriteMode::Writable].map(|mode| topics_in(run, layout, mode));
    let scope = run.about(Kind::Acls);
    let removed = Vec::from_iter(held.iter().copied().filter(|acl| !wanted.contains(acl)));
    let is_fence = |acl: &Acl| {
        !is_grant(acl)
            && !held.contains(acl)
            && !narrow(acl, &promoted).is_empty()
            && held.iter().any(|grant| restricts(acl, grant))
    };
    for fence in Vec::from_iter(wanted.iter().filter(|acl| is_fence(acl)).cloned()) {
        wanted.remove(&fence);
        scope.note(format_args!(
            "the source's new denial {fence} applies here only to the topics that are not promoted"
        ));
        // A denial has no exceptions. So replace the grants that it restricts by one for each known topic.
        for grant in Vec::from_iter(wanted.iter().filter(|acl| restricts(&fence, acl)).cloned()) {
            wanted.remove(&grant);
            wanted.extend(narrow(&grant, &copies));
            if held.contains(&grant) {
                wanted.extend(narrow(&grant, &promoted));
            }
        }
        wanted.extend(narrow(&fence, &copies));
    }
    let mut kept = Vec::from_iter(removed.iter().flat_map(|acl| narrow(acl, &promoted)));
    let moved = BTreeSet::from_items(
        kept.iter().filter(|acl| is_grant(acl)).map(|acl| acl.principal.clone()),
    );
    let accompanies = |acl: &&Acl| {
        let is_for_clients =
            matches!(acl.resource_type, ResourceType::Group | ResourceType::TransactionalId)
                || acl.operation == AclOperation::IdempotentWrite;
        is_for_clients
            && if is_grant(acl) { moved.contains(&acl.principal) } else { !moved.is_empty() }
    };
    kept.extend(removed.into_iter().filter(accompanies).cloned());
    for acl in kept {
        scope.note(format_args!(
            "the ACL {acl} stays for a promoted topic, although the source has removed it"
        ));
        wanted.insert(acl);
    }
}

/// Reports this cluster's own ACLs that apply to copies.
pub(super) fn note_own<'a>(run: &Run<'_>, layout: &Layout, own: impl Iterator<Item = &'a Acl>) {
    let copies = topics_in(run, layout, WriteMode::Mirror);
    for acl in own.filter(|acl| covered(acl, &copies).next().is_some()) {
        run.about(Kind::Acls).note(format_args!("the ACL {acl} exists only here"));
    }
}

/// The topics that came from this source, also through an earlier mirror, and are now in `wanted` mode.
fn topics_in(run: &Run<'_>, layout: &Layout, wanted: WriteMode) -> BTreeSet<String> {
    let machine = run.link.cluster.machine();
    let names = machine.live_topics().filter_map(|topic| {
        let mode = machine.mirrors().mode(topic.id).filter(|mode| mode.mode == wanted)?;
        let is_same = layout
            .topics
            .get(topic.name.as_str())
            .map_or(mode.mirror.is_empty(), |source| source.topic_id.0 == mode.source_id);
        (mode.mirror == run.link.name || mode.source_id != 0 && is_same)
            .then(|| topic.name.to_string())
    });
    names.collect_tree()
}

/// One literal rule for each of `topics` that `acl` covers.
fn narrow(acl: &Acl, topics: &BTreeSet<String>) -> Vec<Acl> {
    let literal = |name: &String| {
        let mut literal = acl.clone().with_pattern_type(PatternType::Literal);
        literal.name.clone_from(name);
        literal
    };
    covered(acl, topics).map(literal).collect()
}

fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
    // The wildcard sorts before every topic name.
    topics
        .range(acl.name.clone()..)
        .take_while(|name| acl.resource_type == ResourceType::Topic && acl.covers(name))
}

pub(super) fn is_grant(acl: &Acl) -> bool {
    acl.permission == Permission::Allow
}

/// Whether `acl` is a grant, and a request from some host could match both rules.
fn restricts(denial: &Acl, acl: &Acl) -> bool {
    let has_members = |acl: &Acl| acl.principal == ANY_USER || acl.principal.starts_with("Group:");
    is_grant(acl)
        && denial.resource_type == acl.resource_type
        && (denial.covers(&acl.name) || acl.covers(&denial.name))
        && (denial.operation == AclOperation::All || acl.operation.implies(denial.operation))
        && (denial.principal == acl.principal || has_members(denial) || has_members(acl))
}

/// Kafka's authorizer knows no groups, and compares a host with the address as Java prints it.
fn matches_in_kafka(acl: &Acl) -> bool {
    let as_in_java = |address: IpAddr| match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
    };
    acl.principal.starts_with("User:")
        && (acl.host == WILDCARD
            || acl.host.parse().is_ok_and(|address| as_in_java(address) == acl.host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(principal: &str, operation: AclOperation, name: &str) -> Acl {
        let prefix = name.strip_suffix('~');
        let pattern = prefix.map_or(PatternType::Literal, |_| PatternType::Prefixed);
        Acl::allow(principal, operation, ResourceType::Topic, prefix.unwrap_or(name))
            .with_pattern_type(pattern)
    }

    #[test]
    fn a_rule_is_narrowed_to_exactly_the_topics_that_it_covers() {
        let topics = ["audit", "orders", "orders-eu", "other"].map(String::from).into();
        for (name, expected) in [
            ("*", &["audit", "orders", "orders-eu", "other"][..]),
            ("orders~", &["orders", "orders-eu"]),
            ("orders", &["orders"]),
            ("order", &[]),
        ] {
            let literal = expected.iter().map(|name| grant("User:a", AclOperation::Read, name));
            assert_eq!(
                narrow(&grant("User:a", AclOperation::Read, name), &topics),
                Vec::from_iter(literal),
                "{name}"
            );
        }
        let of_groups = Acl::allow("User:a", AclOperation::Read, ResourceType::Group, "*");
        assert_eq!(narrow(&of_groups, &topics), []);
    }

    #[test]
    fn a_denial_restricts_each_grant_that_a_request_could_also_match() {
        use AclOperation::{All, Describe, Read, Write};
        let allowed = grant("User:a", Write, "orders~");
        for (why, denied, expected) in [
            ("a topic under the prefix", grant("User:a", Write, "orders-eu"), true),
            ("a shorter prefix", grant("User:a", Write, "or~"), true),
            ("all operations", grant("User:a", All, "*"), true),
            ("an implied operation", grant("User:a", Describe, "orders"), true),
            ("a group that the user may be in", grant("Group:ops", Write, "orders"), true),
            ("another operation", grant("User:a", Read, "orders"), false),
            ("another user", grant("User:b", Write, "orders"), false),
            ("another topic", grant("User:a", Write, "audit"), false),
        ] {
            assert_eq!(
                restricts(&denied.with_permission(Permission::Deny), &allowed),
                expected,
                "{why}"
            );
        }
    }

    #[test]
    fn a_rule_that_kafka_would_never_match_is_recognized() {
        for (principal, host, expected) in [
            ("User:a", "*", true),
            ("User:a", "10.0.0.1", true),
            ("User:a", "0:0:0:0:0:0:0:1", true),
            ("User:a", "::1", false),
            ("User:a", "10.0.0.0/8", false),
            ("Group:ops", "*", false),
        ] {
            let acl = grant(principal, AclOperation::Read, "orders").with_host(host);
            assert_eq!(matches_in_kafka(&acl), expected, "{principal} at {host}");
        }
    }
}
