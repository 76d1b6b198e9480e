//! The users that the files name for dead-letter targets, bindings and alternate exchanges.

use tidelog_client::Client;
use tidelog_client::queue::{Route, RouteUser};
use tidelog_terminal::Failure;

use super::args::{Prune, Pruning};
use super::plan::{Plan, Resource, Stage};
use crate::apply::declarations::Declarations;
use crate::route::spec::{RouteUserSpec, Routes};

/// Loads the routes if their users matter.
pub(super) async fn load(
    client: &Client,
    declared: &Declarations,
    pruning: &Pruning,
) -> Result<Routes, Failure> {
    let is_needed = declared.queues.iter().any(|(_, queue)| queue.dead_letter_user.is_some())
        || declared.exchanges.iter().any(|(_, exchange)| {
            exchange.alternate_user.is_some()
                || exchange.bindings.iter().any(|binding| binding.user.is_some())
        })
        || (pruning.includes(Prune::Bindings) && !pruning.prune_principal.is_empty());
    if !is_needed {
        return Ok(Routes::default());
    }
    Routes::load(client).await.map_err(|error| {
        Failure::from(error).at(|why| format!("cannot compare the users of routes: {why}"))
    })
}

pub(super) fn declared_user(
    resource: &Resource,
    spec: Option<&RouteUserSpec>,
) -> Result<Option<RouteUser>, Failure> {
    spec.map(RouteUserSpec::user).transpose().map_err(|problem| resource.invalid(problem))
}

/// Adds a step if an existing route has another user than the files name.
pub(super) fn plan_user<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    resource: &Resource,
    setting: &str,
    pair: Option<(&Route, RouteUser)>,
) {
    let Some((route, user)) = pair else { return };
    let name = |user: &RouteUser| Some(user.name.clone()).filter(|name| !name.is_empty());
    let difference = resource.compare(setting, name(&route.user), name(&user));
    if difference.is_some() {
        plan.changes.route_user(route, Some(user.clone()));
    }
    let route = route.clone();
    plan.add_at(Stage::RouteUsers, resource, difference, async move {
        client.set_route_user(&route, Some(user)).await
    });
}
