//! The table `exchange`, with its bindings.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_client::Client;
use tidelog_client::queue::{
    Binding, Destination, Exchange, ExchangeDescription, QueueDefinition, RouteKind,
};
use tidelog_terminal::Failure;
use tidelog_types::{CollectTree, Tree};

use super::args::{Prune, Pruning};
use super::plan::{Plan, Resource, Stage};
use super::queues::{Destinations, Queues, is_temporary, queue_key};
use super::route_users::{declared_user, plan_user};
use crate::apply::declarations::Declarations;
use crate::exchange::spec::{ExchangeSpec, KINDS, properties};
use crate::route::spec::Routes;

pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
    planned: &Queues,
    routes: &Routes,
    pruning: &Pruning,
) -> Result<(), Failure> {
    if declared.exchanges.is_empty() {
        return Ok(());
    }
    let queues = client.queue_definitions().await?;
    let exchanges = client.list_exchanges().await?;
    let mut known = Destinations::from_items(
        queues.iter().map(|queue| queue_key(&queue.namespace, &queue.name)),
    );
    let late = &planned.late - &known;
    known.extend(planned.all.clone());
    let existing = BTreeMap::from_items(
        exchanges.iter().map(|exchange| ((&exchange.namespace, &exchange.name), exchange)),
    );
    let names = declared
        .exchanges
        .iter()
        .map(|(_, spec)| (&spec.namespace, &spec.name))
        .chain(existing.keys().copied());
    known.extend(
        names.map(|(namespace, name)| (namespace.clone(), Destination::Exchange(name.clone()))),
    );

    let pairs = Vec::from_iter(declared.exchanges.iter().map(|(location, spec)| ExchangePair {
        client,
        routes,
        resource: Resource::new("exchange", &spec.name, location).in_namespace(&spec.namespace),
        spec,
        existing: existing.get(&(&spec.namespace, &spec.name)).copied(),
    }));
    // A binding can lead to an exchange that is declared later.
    pairs.iter().try_for_each(|pair| pair.plan_creation(plan))?;
    let spared = temporary(&queues);
    for pair in &pairs {
        let stray = pair.plan_bindings(plan, &known, &late)?;
        let stray =
            stray.into_iter().filter(|binding| !spared.contains(&pair.destination(binding)));
        stray.for_each(|binding| pair.plan_removal(plan, binding, pruning));
    }
    Ok(())
}

/// An exchange as it is declared, and as the cluster has it.
struct ExchangePair<'a, 'b> {
    client: &'a Client,
    routes: &'b Routes,
    resource: Resource,
    spec: &'b ExchangeSpec,
    existing: Option<&'b ExchangeDescription>,
}

impl<'a> ExchangePair<'a, '_> {
    fn plan_creation(&self, plan: &mut Plan<'a>) -> Result<(), Failure> {
        let Self { client, routes, resource, spec, existing } = self;
        if !KINDS.contains(&spec.kind.as_str()) {
            return Err(resource.invalid(format!("type must be one of {}", KINDS.join(", "))));
        }
        let settings = spec.settings();
        let differences = match existing {
            Some(existing) => {
                let both = properties(&existing.settings).into_iter().zip(properties(&settings));
                both.filter_map(|((name, cluster), (_, file))| {
                    resource.compare(name, cluster, file)
                })
                .collect()
            }
            None if is_built_in(&spec.name) => Vec::new(),
            None => Vec::from_iter(resource.added("exchange")),
        };
        if existing.is_some() && !differences.is_empty() {
            plan.conflict(
                resource,
                Failure::new("its type and settings cannot change: delete it first"),
            );
        }
        let user = declared_user(resource, spec.alternate_user.as_ref())?;
        let route = routes.find(&spec.namespace, &spec.name, RouteKind::Alternate);
        plan_user(plan, client, resource, "alternate_user", route.zip(user.clone()));
        let exchange = self.open().on_behalf_of(user);
        plan.add(resource, differences, async move { exchange.create(settings).await });
        Ok(())
    }

    /// Returns the bindings that the files omit. The queues in `late` exist only after the changes to queues.
    fn plan_bindings(
        &self,
        plan: &mut Plan<'a>,
        known: &Destinations,
        late: &Destinations,
    ) -> Result<BTreeSet<Binding>, Failure> {
        let Self { client, routes, resource, spec, existing } = self;
        let mut wanted = BTreeMap::new();
        for binding in &spec.bindings {
            let user = declared_user(resource, binding.user.as_ref())?;
            wanted.insert(binding.binding().map_err(|problem| resource.invalid(problem))?, user);
        }
        let mut stray =
            BTreeSet::from_items(existing.iter().flat_map(|exchange| exchange.bindings.clone()));
        for (binding, user) in wanted {
            if stray.remove(&binding) {
                let setting = format!("user of {binding}");
                let route = routes.find(&spec.namespace, &spec.name, RouteKind::Binding(binding));
                plan_user(plan, client, resource, &setting, route.zip(user));
                continue;
            }
            let destination = self.destination(&binding);
            let to_built_in =
                matches!(&binding.destination, Destination::Exchange(name) if is_built_in(name));
            if !to_built_in && !known.contains(&destination) {
                plan.conflict(
                    resource,
                    Failure::new(format!("cannot bind {binding}: the destination does not exist")),
                );
            }
            let stage = if late.contains(&destination) { Stage::Queues } else { Stage::Harmless };
            let exchange = self.open().on_behalf_of(user);
            plan.add_at(stage, resource, resource.added(&binding), async move {
                exchange.bind(binding).await
            });
        }
        Ok(stray)
    }

    fn plan_removal(&self, plan: &mut Plan<'a>, binding: Binding, pruning: &Pruning) {
        let Self { routes, resource, spec, .. } = self;
        let (Destination::Queue(name) | Destination::Exchange(name)) = &binding.destination else {
            return;
        };
        let route = routes.find(&spec.namespace, &spec.name, RouteKind::Binding(binding.clone()));
        let principal = route.map(|route| format!("User:{}", route.user.name)).unwrap_or_default();
        if pruning.removes(Prune::Bindings, name, &principal) {
            plan.removals.push(format!("the binding from {} to {binding}", resource.name));
            let exchange = self.open();
            plan.add_at(Stage::Pruning, resource, resource.removed(&binding), async move {
                exchange.unbind(binding).await
            });
        }
    }

    fn open(&self) -> Exchange {
        self.client.exchange(&self.spec.name).in_namespace(&self.spec.namespace)
    }

    fn destination(&self, binding: &Binding) -> (String, Destination) {
        (self.spec.namespace.clone(), binding.destination.clone())
    }
}

fn is_built_in(exchange: &str) -> bool {
    exchange.starts_with("amq.")
}

fn temporary(queues: &[QueueDefinition]) -> Destinations {
    queues
        .iter()
        .filter(|queue| is_temporary(queue))
        .map(|queue| queue_key(&queue.namespace, &queue.name))
        .collect_tree()
}

/// Leaves out the bindings to temporary queues.
pub(super) fn export(
    queues: &[QueueDefinition],
    exchanges: Vec<ExchangeDescription>,
    routes: &Routes,
) -> Vec<ExchangeSpec> {
    // A binding may also name a queue that was created after `queues` was listed.
    let lasting = queues.iter().filter(|queue| !is_temporary(queue));
    let lasting =
        Destinations::from_items(lasting.map(|queue| queue_key(&queue.namespace, &queue.name)));
    let spec = |mut exchange: ExchangeDescription| {
        exchange.bindings.retain(|binding| {
            matches!(binding.destination, Destination::Exchange(_))
                || lasting.contains(&(exchange.namespace.clone(), binding.destination.clone()))
        });
        let mut spec = ExchangeSpec::from(exchange.clone());
        let user_of = |kind| routes.user_of(&exchange.namespace, &exchange.name, kind);
        spec.alternate_user = user_of(RouteKind::Alternate);
        for (spec, binding) in spec.bindings.iter_mut().zip(exchange.bindings) {
            spec.user = user_of(RouteKind::Binding(binding));
        }
        spec
    };
    exchanges.into_iter().map(spec).collect()
}
