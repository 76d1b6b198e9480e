//! Chooses the user of a new route, and serves `RouteService`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use prost::Message;
use tidelog_core::auth::{Operation, Resource};
use tidelog_core::config::AuthorizationMode;
use tidelog_core::features::Internals;
use tidelog_core::request::task_failed;
use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Session, invalid};
use tidelog_metadata::{Machine, QueueChange, RouteId, RouteRef};
use tidelog_proto::v1::{self, RouteKind};
use tidelog_state::queue::Delegator;
use tidelog_types::{ErrorCode, Tree};

use super::Queues;
use super::maker::Maker;
use super::native::{name_of, name_to_proto};
use super::topology::{PAGE_BYTES, binding_of, visible_binding};
use crate::rights::{Ends, Rights, describe};
use crate::{Destination, QueueAccess, QueueId};

impl Queues {
    /// The user to record for a route that `maker` creates.
    pub(super) fn route_user(&self, maker: &Maker) -> Option<Delegator> {
        match maker {
            Maker::Caller => self.session.as_delegator(),
            Maker::Named(user) => user.clone(),
        }
    }

    /// The caller needs a new route's rights itself, even if it names another user for the route.
    pub(super) fn authorize_route(&self, ends: &Ends) -> Result<(), Error> {
        self.session.authorize(Operation::Read, Resource::Topic(&ends.source))?;
        self.session.authorize(Operation::Write, Resource::Topic(&ends.destination))
    }

    pub(super) async fn set_user(
        &self,
        route: RouteId,
        user: Option<Delegator>,
    ) -> Result<(), Error> {
        let machine = self.session.core.cluster()?.machine();
        let tables = machine.queues();
        let found = tables
            .find_route(&route)
            .ok_or_else(|| Error::new(ErrorCode::ResourceNotFound, "the route does not exist"))?;
        if found.user() == user.as_ref() {
            return Ok(());
        }
        let name = user.as_ref().map(|user| user.user.as_str()).unwrap_or_default();
        let detail = format!("user={name:?} for {}", describe(&machine, found));
        let kind = if matches!(found, RouteRef::DeadLetters(_)) { "Queue" } else { "Exchange" };
        let audit = Change::new("SetRouteUser", kind, found.source(), detail);
        self.change(QueueChange::SetUser(route, user), audit).await
    }
}

pub(crate) async fn set(
    session: &Session,
    request: v1::SetRouteUserRequest,
) -> Result<v1::SetRouteUserResponse, Error> {
    session.authorize_strictly(Operation::Alter)?;
    let (route, user) = resolve(session, request)?;
    let queues = session.queues();
    queues.refresh().await?;
    queues.set_user(route, user).await.map(|()| v1::SetRouteUserResponse {})
}

/// The route that a request names, and the user that it would get.
pub fn resolve(
    session: &Session,
    request: v1::SetRouteUserRequest,
) -> Result<(RouteId, Option<Delegator>), Error> {
    let route = id_of(request.route.unwrap_or_default())?;
    Ok((route, session.queues().route_user(&Maker::requested(session, request.user)?)))
}

pub(crate) async fn list(
    session: &Session,
    request: v1::ListRoutesRequest,
) -> Result<v1::ListRoutesResponse, Error> {
    session.check_login()?;
    let after = request.after.map(id_of).transpose()?;
    let cluster = session.core.cluster()?;
    cluster.refresh().await?;
    let caller = session.clone();
    let routes =
        session.core.env.blocking(move || page(&caller, &cluster.machine(), after.as_ref()));
    Ok(v1::ListRoutesResponse { routes: routes.await.map_err(task_failed)? })
}

fn page(
    session: &Session,
    machine: &Machine,
    after: Option<&RouteId>,
) -> Vec<v1::RouteDescription> {
    let rights = Rights::of(&session.core, machine);
    let hosts = machine.security().acls().iter().filter_map(|acl| acl.host.parse::<IpAddr>().ok());
    let hosts = BTreeSet::from_items(hosts.map(|host| host.to_canonical()));
    let listed = machine.queues().routes(after).filter_map(|route| {
        let source = Ends::of(machine, route)?.source;
        session.may_describe(Resource::Topic(&source)).then_some(())?;
        let mut user = v1::RouteUser::default();
        if let Some(stored) = route.user() {
            user.name.clone_from(&stored.user);
            if may_see_user(session, &source) {
                user.groups.clone_from(&stored.groups);
                let host =
                    stored.host.map(|host| host.to_canonical()).filter(|host| hosts.contains(host));
                user.host = host.map(|host| host.to_string()).unwrap_or_default();
            }
        }
        let problem = rights.as_ref().and_then(|rights| rights.problem(machine, route));
        Some(v1::RouteDescription {
            id: Some(visible_id(session, machine, route)?),
            description: describe(machine, route),
            user: Some(user),
            suspended: problem.is_some()
                && session.core.authorization() == AuthorizationMode::Enforce,
            problem: problem.unwrap_or_default(),
        })
    });
    let mut bytes = 0;
    let fits = |route: &v1::RouteDescription| {
        let has_room = bytes < PAGE_BYTES;
        bytes += route.encoded_len();
        has_room
    };
    listed.take_while(fits).collect()
}

/// Whether the caller may see the groups and the address of a user whose route involves `topic`.
pub(super) fn may_see_user(session: &Session, topic: &str) -> bool {
    session.is_allowed(Operation::Read, Resource::Topic(topic))
        || session.may_describe(Resource::Cluster)
}

/// Returns `None` if the caller may not describe a binding's destination.
fn visible_id(session: &Session, machine: &Machine, route: RouteRef<'_>) -> Option<v1::RouteId> {
    let mut id = v1::RouteId { source: Some(name_to_proto(route.source())), ..Default::default() };
    match route {
        RouteRef::DeadLetters(queue) => {
            id.set_kind(RouteKind::DeadLetters);
            id.queue_id = queue.id.0;
        }
        RouteRef::Binding(source, _, binding) => {
            id.set_kind(RouteKind::Binding);
            id.binding = Some(visible_binding(session, machine, source, binding)?);
            if let Destination::Queue(queue) = binding.destination {
                id.queue_id = queue.0;
            }
        }
        _ => id.set_kind(RouteKind::Alternate),
    }
    Some(id)
}

fn id_of(id: v1::RouteId) -> Result<RouteId, Error> {
    let queue = QueueId::new(id.queue_id);
    match id.kind() {
        RouteKind::DeadLetters => Ok(RouteId::DeadLetters(queue)),
        RouteKind::Alternate => Ok(RouteId::Alternate(name_of(id.source))),
        RouteKind::Binding => Ok(RouteId::Binding(
            name_of(id.source),
            binding_of(id.binding.unwrap_or_default(), queue),
        )),
        RouteKind::Unspecified => Err(invalid("the route's kind is missing or unknown")),
    }
}
