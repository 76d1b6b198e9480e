//! Hands the routes of a user to the caller who deletes that user, so that their queues keep getting
//! messages.
//!
//! The handover must not open a way that was closed. So it leaves out the routes that are suspended
//! already, and those whose reach is limited only by their user's rights. They wait for `route adopt`.

use std::collections::BTreeSet;

use tidelog_core::features::Internals;
use tidelog_core::{Error, Session};
use tidelog_metadata::{Machine, QueueTables, RouteRef};
use tidelog_proto::v1::{DeleteUserRequest, DeleteUserResponse};
use tidelog_state::queue::Delegator;
use tidelog_types::ErrorCode;

use crate::rights::{Ends, Rights, named_queue};
use crate::{DeadLetterTarget, Destination, QualifiedName, QueueAccess};

/// Deletes a user after giving the caller the routes that [`inherited_routes`] names.
pub(crate) async fn delete_user(
    session: &Session,
    request: DeleteUserRequest,
) -> Result<DeleteUserResponse, Error> {
    session.check_user_deletion(&request.name).await?;
    hand_over_routes(session, &request.name).await?;
    session.handle_delete_user(request).await
}

async fn hand_over_routes(session: &Session, user: &str) -> Result<(), Error> {
    let machine = session.core.cluster()?.machine();
    let routes = inherited_routes(session, &machine, user);
    for (route, heir) in Vec::from_iter(routes.into_iter().map(|(route, heir)| (route.id(), heir)))
    {
        match session.queues().set_user(route, Some(heir)).await {
            // The route was removed meanwhile.
            Err(error) if error.error_code() == Ok(ErrorCode::ResourceNotFound) => {}
            set => set?,
        }
    }
    Ok(())
}

/// The routes that the caller gets by deleting `user`, each with its new user.
pub fn inherited_routes<'a>(
    session: &Session,
    machine: &'a Machine,
    user: &str,
) -> Vec<(RouteRef<'a>, Delegator)> {
    let heir = session.as_delegator().filter(|heir| heir.user != user);
    let Some((heir, rights)) = heir.zip(Rights::of(&session.core, machine)) else {
        return Vec::new();
    };
    let is_inherited = |route: &RouteRef<'_>| {
        route.user().is_some_and(|own| own.user == user)
            && rights.problem(machine, *route).is_none()
            && Ends::of(machine, *route)
                .is_some_and(|ends| rights.problem_of(&heir, &ends).is_none())
            && !lets_senders_choose(machine.queues(), *route)
    };
    machine.queues().routes(None).filter(is_inherited).map(|route| (route, heir.clone())).collect()
}

/// Whether a message's routing key can send its dead letter to any queue that the route's user may write.
fn lets_senders_choose(tables: &QueueTables, route: RouteRef<'_>) -> bool {
    let RouteRef::DeadLetters(queue) = route else { return false };
    match &queue.settings.dead_letter {
        target @ DeadLetterTarget::Exchange(name, _) if named_queue(target).is_none() => {
            leads_to_default_exchange(tables, &queue.name.sibling(name))
        }
        _ => false,
    }
}

fn leads_to_default_exchange(tables: &QueueTables, first: &QualifiedName) -> bool {
    let mut visited = BTreeSet::new();
    let mut pending = vec![first.name.to_string()];
    while let Some(name) = pending.pop() {
        if name.is_empty() {
            return true;
        }
        let Some(exchange) =
            tables.exchange(&first.sibling(&name)).filter(|_| visited.insert(name))
        else {
            continue;
        };
        pending.extend(exchange.alternate.clone());
        pending.extend(exchange.bindings.iter().filter_map(|binding| match &binding.destination {
            Destination::Exchange(next) => Some(next.clone()),
            _ => None,
        }));
    }
    false
}
