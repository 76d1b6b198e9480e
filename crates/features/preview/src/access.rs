//! The risks of a change to users and ACLs: suspended routes, and rights that the deployment needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_core::auth::{Operation, Resource};
use tidelog_core::cluster::rejected;
use tidelog_core::config::CertificatePrincipal;
use tidelog_core::security::calls::acls::add_acl;
use tidelog_core::security::policy::Action;
use tidelog_core::{Error, Session};
use tidelog_metadata::{Machine, SecurityChange};
use tidelog_proto::v1::PreviewChangesRequest;
use tidelog_queues::calls::handover::inherited_routes;
use tidelog_queues::calls::route_users::resolve;
use tidelog_queues::rights::{Ends, Rights, describe};
use tidelog_state::queue::Delegator;

use crate::Finding;

/// The most routes that a preview names.
const ROUTES_MAX: usize = 1_000;

pub(crate) fn compare(
    session: &Session,
    machine: &Machine,
    request: &PreviewChangesRequest,
) -> Result<Vec<Finding>, Error> {
    let changes = changes(request)?;
    let Some(before) = Rights::of(&session.core, machine)
        .filter(|_| !changes.is_empty() || !request.route_users.is_empty())
    else {
        return Ok(Vec::new());
    };
    session.authorize_strictly(Operation::Describe)?;
    let tables = before.tables.changed(&changes, session.core.now()).map_err(rejected)?;
    let after = Rights { config: before.config, tables: Arc::new(tables) };
    let mut findings = lost_duties(session, &before, &after);
    let mut new_users = BTreeMap::new();
    for name in &request.deleted_users {
        for (route, heir) in inherited_routes(session, machine, name) {
            if new_users.len() < ROUTES_MAX {
                let text = format!("this hands {} to User:{}", describe(machine, route), heir.user);
                findings.push(Finding::new("route", route.source(), text, None));
            }
            new_users.insert(route.id(), Some(heir));
        }
    }
    for change in &request.route_users {
        let (id, user) = resolve(session, change.clone())?;
        new_users.insert(id, user);
    }
    let mut suspended = machine.queues().routes(None).filter_map(|route| {
        let user = new_users.get(&route.id()).map_or(route.user(), Option::as_ref)?;
        let problem = after
            .problem_of(user, &Ends::of(machine, route)?)
            .filter(|_| before.problem(machine, route).is_none())?;
        Some(Finding::new(
            "route",
            route.source(),
            format!("this suspends {}: {problem}", describe(machine, route)),
            None,
        ))
    });
    findings.extend(suspended.by_ref().take(ROUTES_MAX));
    let more = suspended.count();
    findings.extend((more > 0).then(|| {
        Finding::of_cluster(format!("this suspends {}", tidelog_types::plural(more, "more route")))
    }));
    Ok(findings)
}

fn changes(request: &PreviewChangesRequest) -> Result<Vec<SecurityChange>, Error> {
    let created = request.created_acls.iter().cloned().map(add_acl);
    let deleted = request
        .deleted_acls
        .iter()
        .map(|acl| acl.clone().try_into().map(SecurityChange::DeleteAcl));
    let users = request.deleted_users.iter().flat_map(|name| {
        [
            SecurityChange::DeleteUser(name.clone()),
            SecurityChange::DeleteAclsOf(format!("User:{name}")),
        ]
    });
    let users = request.created_users.iter().cloned().map(SecurityChange::AddUser).chain(users);
    created.chain(deleted).chain(users.map(Ok)).collect()
}

/// The rights on the cluster that the monitoring certificate or the caller would lose.
fn lost_duties(session: &Session, before: &Rights<'_>, after: &Rights<'_>) -> Vec<Finding> {
    let mut monitor = Delegator::default();
    let by_common_name = before.config.certificate_principal == CertificatePrincipal::CommonName;
    monitor.user = if by_common_name { "monitor" } else { "CN=monitor" }.to_owned();
    let duties = [
        (Some(monitor), Operation::Describe, "Prometheus and the Kubernetes preStop hook need"),
        (session.as_delegator(), Operation::Alter, "you need to undo this change"),
    ];
    let lost = duties.into_iter().filter_map(|(user, operation, purpose)| {
        let action = Action::new(operation, Resource::Cluster);
        let user =
            user.filter(|user| before.allows(user, action) && !after.allows(user, action))?;
        Some(Finding::of_cluster(format!("User:{} loses {action}, which {purpose}", user.user)))
    });
    lost.collect()
}
