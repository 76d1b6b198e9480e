//! The table `queue`.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use tidelog_client::Client;
use tidelog_client::queue::{
    ConfiguredQueue, Destination, QueueChange, QueueDefinition, RouteKind,
};
use tidelog_terminal::Failure;
use tidelog_types::{TopicName, Tree};

use super::configs::texts;
use super::difference::Difference;
use super::plan::{Plan, Resource, Stage};
use super::route_users::{declared_user, plan_user};
use crate::apply::declarations::{Declarations, QueueSpec};
use crate::route::spec::Routes;

/// Limits that drop messages. `apply` sets them last, once the dead-letter route exists.
const LIMITS: [&str; 2] = ["length_max", "ttl"];

/// Queues and exchanges, each with its namespace.
pub(super) type Destinations = BTreeSet<(String, Destination)>;

/// What the other tables need to know about the declared queues.
#[derive(Default)]
pub(super) struct Queues {
    /// The queues and their dead-letter queues.
    pub(super) all: Destinations,
    /// The dead-letter queues that only a change of an existing queue may create.
    pub(super) late: Destinations,
    /// The queues that don't exist yet.
    pub(super) new: Destinations,
    /// The topics that have the name of their queue, by that name.
    pub(super) roles: BTreeMap<String, Role>,
}

pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
    routes: &Routes,
) -> Result<Queues, Failure> {
    let in_files = Destinations::from_items(
        declared.queues.iter().map(|(_, spec)| queue_key(&spec.namespace, &spec.name)),
    );
    let mut queues = Queues { all: in_files.clone(), ..Queues::default() };
    for (location, spec) in &declared.queues {
        let resource = Resource::new("queue", &spec.name, location).in_namespace(&spec.namespace);
        let mut settings = BTreeMap::new();
        for (name, value) in &spec.settings {
            settings.extend(texts(name, value).map_err(|problem| resource.invalid(problem))?);
        }
        let queue = client.queue(&spec.name).in_namespace(&spec.namespace);
        // The broker normalizes the values.
        let preview = queue
            .configure(spec.change(&settings).validate_only(true))
            .await
            .map_err(|error| resource.locate(error))?;
        let dead_letters = preview.after.settings.get("dead_letter_queue");
        let is_declared =
            dead_letters.is_some_and(|name| in_files.contains(&queue_key(&spec.namespace, name)));
        queues.note(spec, &preview, dead_letters.filter(|_| !is_declared));

        let differences = queue_differences(&resource, &preview);
        if !differences.is_empty() {
            plan.changes.queue(&queue, spec.change(&settings));
        }
        let limits = take_late_limits(client, &preview, &mut settings).await;
        let user = declared_user(&resource, spec.dead_letter_user.as_ref())?;
        let change = spec
            .change(&settings)
            .skip_dead_letter_queue(is_declared)
            .dead_letter_user(user.clone());
        let stage = if is_redirected(&preview) { Stage::Redirects } else { Stage::Harmless };
        let handle = queue.clone();
        plan.add_at(stage, &resource, differences, async move { handle.configure(change).await });
        if !limits.is_empty() {
            plan.follow_up(Stage::Queues, &resource, async move {
                queue.configure(QueueChange::new(limits)).await
            });
        }
        let route = routes.find(&spec.namespace, &spec.name, RouteKind::DeadLetters);
        let has_target = dead_letters.is_some_and(|name| !name.is_empty())
            || preview.after.settings.contains_key("dead_letter_exchange");
        plan_user(
            plan,
            client,
            &resource,
            "dead_letter_user",
            route.filter(|_| has_target).zip(user),
        );
    }
    Ok(queues)
}

impl QueueSpec {
    fn change(&self, settings: &BTreeMap<String, String>) -> QueueChange {
        QueueChange::new(settings)
            .or_create(self.partitions.map_or(1, NonZeroU32::get))
            .topic(self.topic.clone().unwrap_or_default())
            .owns_topic(self.owns_topic == Some(true))
    }
}

impl Queues {
    /// `implied` is the dead-letter queue, unless the files declare it.
    fn note(
        &mut self,
        spec: &QueueSpec,
        ConfiguredQueue { before, after, .. }: &ConfiguredQueue,
        implied: Option<&String>,
    ) {
        let is_bindable = before
            .as_ref()
            .is_none_or(|before| before.settings.get("dead_letter_queue") == implied);
        self.late
            .extend(implied.filter(|_| !is_bindable).map(|name| queue_key(&spec.namespace, name)));
        self.all.extend(implied.map(|name| queue_key(&spec.namespace, name)));
        self.new.extend(before.is_none().then(|| queue_key(&spec.namespace, &spec.name)));
        // An export states `owns_topic`, and has the exact configs of its topics.
        if spec.owns_topic.is_some() || !spec.namespace.is_empty() {
            return;
        }
        self.roles.extend(implied.map(|name| (name.clone(), Role::DeadLetters)));
        if after.topic == spec.name {
            let is_ordered = after.settings.get("ordered").is_some_and(|value| value == "true");
            self.roles.insert(
                spec.name.clone(),
                Role::Work { is_ordered, partitions: spec.partitions.map(NonZeroU32::get) },
            );
        }
    }
}

/// A new queue on an existing topic could give up its records at once, before their dead-letter route exists.
/// So it gets its limits in a later step, if the caller may make that step.
async fn take_late_limits(
    client: &Client,
    ConfiguredQueue { before, after, .. }: &ConfiguredQueue,
    settings: &mut BTreeMap<String, String>,
) -> Vec<(String, String)> {
    let has_limit =
        LIMITS.iter().any(|name| settings.get(*name).is_some_and(|value| value != "none"));
    if before.is_none()
        && has_limit
        && let Ok(topic) = TopicName::new(&after.topic)
        && client
            .admin()
            .check_configs(&topic, Vec::<(String, Option<String>)>::new())
            .await
            .is_ok()
    {
        return LIMITS.iter().filter_map(|name| settings.remove_entry(*name)).collect();
    }
    Vec::new()
}

fn is_redirected(ConfiguredQueue { before, after, .. }: &ConfiguredQueue) -> bool {
    let names = ["dead_letter_queue", "dead_letter_exchange", "dead_letter_routing_key"];
    before.as_ref().is_some_and(|before| {
        names.iter().any(|name| before.settings.get(*name) != after.settings.get(*name))
    })
}

fn queue_differences(
    resource: &Resource,
    ConfiguredQueue { before, after, .. }: &ConfiguredQueue,
) -> Vec<Difference> {
    let Some(before) = before else { return Vec::from_iter(resource.added("queue")) };
    let names = BTreeSet::from_items(before.settings.keys().chain(after.settings.keys()));
    names
        .into_iter()
        .filter_map(|name| {
            resource.compare(name, before.settings.get(name), after.settings.get(name))
        })
        .collect()
}

pub(super) fn queue_key(namespace: &str, name: &str) -> (String, Destination) {
    (namespace.to_owned(), Destination::Queue(name.to_owned()))
}

/// Whether a queue belongs to its clients, and not in a file.
pub(super) fn is_temporary(queue: &QueueDefinition) -> bool {
    queue.is_temporary || queue.namespace.starts_with("share:")
}

/// Leaves out temporary queues.
pub(super) fn export(queues: &[QueueDefinition], routes: &Routes) -> Vec<QueueSpec> {
    let spec = |queue: QueueDefinition| QueueSpec {
        dead_letter_user: routes.user_of(&queue.namespace, &queue.name, RouteKind::DeadLetters),
        name: queue.name,
        namespace: queue.namespace,
        topic: Some(queue.topic),
        partitions: None,
        owns_topic: Some(queue.owns_topic),
        settings: queue.settings.into_iter().map(|(name, value)| (name, value.into())).collect(),
    };
    queues.iter().filter(|queue| !is_temporary(queue)).cloned().map(spec).collect()
}

/// What the queue on a topic is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Work { is_ordered: bool, partitions: Option<u32> },
    DeadLetters,
}
