//! The tables `queue` and `exchange`.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use tidelog_client::Client;
use tidelog_client::queue::{
    ConfiguredQueue, Destination, ExchangeDescription, QueueChange, QueueDefinition,
};

use super::args::Prune;
use super::configs::texts;
use super::difference::Difference;
use super::input::Declarations;
use super::plan::{Plan, Resource};
use crate::commands::exchange::spec::{ExchangeSpec, KINDS, properties};
use crate::terminal::Failure;

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QueueSpec {
    pub(super) name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) namespace: String,
    topic: Option<String>,
    partitions: Option<NonZeroU32>,
    #[serde(default)]
    owns_topic: bool,
    #[serde(default)]
    settings: toml::Table,
}

/// Queues and exchanges, each with its namespace.
type Destinations = BTreeSet<(String, Destination)>;

pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
    prune: &[Prune],
) -> Result<(), Failure> {
    let mut known = plan_queues(plan, client, declared).await?;
    if declared.exchanges.is_empty() {
        return Ok(());
    }
    let queues = client.queue_definitions().await?;
    let exchanges = client.list_exchanges().await?;
    known.extend(queues.iter().map(|queue| queue_key(&queue.namespace, &queue.name)));
    let existing = BTreeMap::from_iter(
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
        resource: Resource::new("exchange", &spec.name, location).in_namespace(&spec.namespace),
        spec,
        existing: existing.get(&(&spec.namespace, &spec.name)).copied(),
    }));
    // A binding can lead to an exchange that is declared later.
    pairs.iter().try_for_each(|pair| pair.plan_creation(plan))?;
    let spared = prune.contains(&Prune::Bindings).then(|| temporary(&queues));
    pairs.iter().try_for_each(|pair| pair.plan_bindings(plan, &known, spared.as_ref()))
}

/// Returns the declared queues and their dead-letter queues.
async fn plan_queues<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
) -> Result<Destinations, Failure> {
    let in_files = Destinations::from_iter(
        declared.queues.iter().map(|(_, spec)| queue_key(&spec.namespace, &spec.name)),
    );
    let mut all = in_files.clone();
    for (location, spec) in &declared.queues {
        let resource = Resource::new("queue", &spec.name, location).in_namespace(&spec.namespace);
        let mut settings = BTreeMap::new();
        for (name, value) in &spec.settings {
            settings.extend(texts(name, value).map_err(|problem| resource.invalid(problem))?);
        }
        let change = QueueChange::new(&settings)
            .or_create(spec.partitions.map_or(1, NonZeroU32::get))
            .topic(spec.topic.clone().unwrap_or_default())
            .owns_topic(spec.owns_topic);
        let queue = client.queue(&spec.name).in_namespace(&spec.namespace);
        // The broker normalizes the values.
        let preview = queue
            .configure(change.clone().validate_only(true))
            .await
            .map_err(|error| resource.locate(error))?;
        let dead_letters = preview
            .after
            .settings
            .get("dead_letter_queue")
            .map(|name| queue_key(&spec.namespace, name));
        let change = change.skip_dead_letter_queue(
            dead_letters.as_ref().is_some_and(|key| in_files.contains(key)),
        );
        all.extend(dead_letters);
        plan.add(&resource, queue_differences(&resource, &preview), async move {
            queue.configure(change).await
        });
    }
    Ok(all)
}

fn queue_differences(
    resource: &Resource,
    ConfiguredQueue { before, after, .. }: &ConfiguredQueue,
) -> Vec<Difference> {
    let Some(before) = before else { return Vec::from_iter(resource.added("queue")) };
    let names = BTreeSet::from_iter(before.settings.keys().chain(after.settings.keys()));
    names
        .into_iter()
        .filter_map(|name| {
            resource.compare(name, before.settings.get(name), after.settings.get(name))
        })
        .collect()
}

/// An exchange as it is declared, and as the cluster has it.
struct ExchangePair<'a, 'b> {
    client: &'a Client,
    resource: Resource,
    spec: &'b ExchangeSpec,
    existing: Option<&'b ExchangeDescription>,
}

impl<'a> ExchangePair<'a, '_> {
    fn plan_creation(&self, plan: &mut Plan<'a>) -> Result<(), Failure> {
        let Self { client, resource, spec, existing } = self;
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
        let exchange = client.exchange(&spec.name).in_namespace(&spec.namespace);
        plan.add(resource, differences, async move { exchange.create(settings).await });
        Ok(())
    }

    /// With `spared`, also removes the undeclared bindings to all other destinations.
    fn plan_bindings(
        &self,
        plan: &mut Plan<'a>,
        known: &Destinations,
        spared: Option<&Destinations>,
    ) -> Result<(), Failure> {
        let Self { client, resource, spec, existing } = self;
        let open = || client.exchange(&spec.name).in_namespace(&spec.namespace);
        let key = |destination: &Destination| (spec.namespace.clone(), destination.clone());
        let wanted: Result<BTreeSet<_>, _> =
            spec.bindings.iter().map(|binding| binding.binding()).collect();
        let wanted = wanted.map_err(|problem| resource.invalid(problem))?;
        let current =
            BTreeSet::from_iter(existing.iter().flat_map(|exchange| exchange.bindings.clone()));
        for binding in wanted.difference(&current).cloned() {
            let to_built_in =
                matches!(&binding.destination, Destination::Exchange(name) if is_built_in(name));
            if !to_built_in && !known.contains(&key(&binding.destination)) {
                plan.conflict(
                    resource,
                    Failure::new(format!("cannot bind {binding}: the destination does not exist")),
                );
            }
            let exchange = open();
            plan.add(
                resource,
                resource.added(&binding),
                async move { exchange.bind(binding).await },
            );
        }
        for binding in current.difference(&wanted).cloned() {
            if spared.is_some_and(|spared| !spared.contains(&key(&binding.destination))) {
                plan.removals.push(format!("the binding from {} to {binding}", resource.name));
                let exchange = open();
                plan.prune(resource, resource.removed(&binding), async move {
                    exchange.unbind(binding).await
                });
            }
        }
        Ok(())
    }
}

fn is_built_in(exchange: &str) -> bool {
    exchange.starts_with("amq.")
}

fn queue_key(namespace: &str, name: &str) -> (String, Destination) {
    (namespace.to_owned(), Destination::Queue(name.to_owned()))
}

/// Whether a queue belongs to its clients, and not in a file.
pub(super) fn is_temporary(queue: &QueueDefinition) -> bool {
    queue.is_temporary || queue.namespace.starts_with("share:")
}

fn temporary(queues: &[QueueDefinition]) -> Destinations {
    queues
        .iter()
        .filter(|queue| is_temporary(queue))
        .map(|queue| queue_key(&queue.namespace, &queue.name))
        .collect()
}

/// Leaves out temporary queues, and the bindings to them.
pub(super) fn export(
    queues: &[QueueDefinition],
    mut exchanges: Vec<ExchangeDescription>,
) -> (Vec<QueueSpec>, Vec<ExchangeSpec>) {
    let lasting = Vec::from_iter(queues.iter().filter(|queue| !is_temporary(queue)).cloned());
    // A binding may also name a queue that was created after `queues` was listed.
    let keys = Destinations::from_iter(
        lasting.iter().map(|queue| queue_key(&queue.namespace, &queue.name)),
    );
    for ExchangeDescription { namespace, bindings, .. } in &mut exchanges {
        bindings.retain(|binding| {
            matches!(binding.destination, Destination::Exchange(_))
                || keys.contains(&(namespace.clone(), binding.destination.clone()))
        });
    }
    let spec = |queue: QueueDefinition| QueueSpec {
        name: queue.name,
        namespace: queue.namespace,
        topic: Some(queue.topic),
        partitions: None,
        owns_topic: queue.owns_topic,
        settings: queue.settings.into_iter().map(|(name, value)| (name, value.into())).collect(),
    };
    (lasting.into_iter().map(spec).collect(), exchanges.into_iter().map(Into::into).collect())
}
