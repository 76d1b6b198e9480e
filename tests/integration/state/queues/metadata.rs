//! Queues, exchanges and share group configs in the metadata.

use std::collections::BTreeMap;

use tidelog_metadata::{
    Binding, BrokerSpec, Command, Destination, Exchange, ExchangeKind, HeaderMatch, Machine,
    NewQueueTopic, QueueChange, RouteId, RouteRef, RoutedHeader, Software,
};
use tidelog_state::ClusterId;
use tidelog_state::queue::{
    DeadLetterTarget, Delegator, Overflow, Owner, QUEUES_PER_TOPIC_MAX, QualifiedName, Queue,
    QueueId, QueueSettings, Start,
};
use tidelog_types::{
    BrokerId, ErrorCode, FeatureLevel, FeatureLevels, Incarnation, LogPosition, Timestamp, TopicId,
};

use super::{TOPIC, queue};
use crate::bytes::survives_corruption;
use crate::golden::{check, hex};

const NOW: Timestamp = Timestamp(1_700_000_000_000);

pub(super) struct Cluster(pub(super) Machine);

impl Cluster {
    pub(super) fn at(level: FeatureLevel) -> Self {
        let levels =
            FeatureLevels { min: FeatureLevel::FIRST, max: level.max(FeatureLevel::QUEUES) };
        let brokers = vec![BrokerSpec {
            id: BrokerId(1),
            incarnation: Incarnation(1),
            rack: None,
            addresses: Vec::new(),
            software: Some(Software::new("0.1.0", "4f2a", levels)),
        }];
        let mut cluster = Self(Machine::new());
        cluster.apply(&Command::FormCluster { cluster: ClusterId(1), level, brokers }).unwrap();
        cluster
    }

    /// A cluster with the topic `events`, which has two partitions.
    fn new() -> Self {
        let mut cluster = Self::at(FeatureLevel::QUEUES);
        cluster.apply(&new_topic("events").command(TOPIC)).unwrap();
        cluster
    }

    /// Also checks that the resulting state survives a snapshot.
    pub(super) fn apply(&mut self, command: &Command) -> Result<(), ErrorCode> {
        let last = self.0.applied().unwrap_or_default();
        let applied = self.0.apply(LogPosition { index: last.index.next(), ..last }, command, NOW);
        assert_eq!(Machine::decode(&self.0.encode()).as_ref(), Ok(&self.0));
        applied.reply.map(drop).map_err(|rejection| rejection.code)
    }

    pub(super) fn change(&mut self, change: QueueChange) -> Result<(), ErrorCode> {
        self.apply(&Command::ChangeQueues { change })
    }

    pub(super) fn create(&mut self, queue: Queue, topic: Option<NewQueueTopic>) -> Queue {
        let name = queue.name.clone();
        self.change(QueueChange::Create(Box::new(queue), topic)).unwrap();
        Queue::clone(self.0.queues().named(&name).unwrap())
    }

    fn declare(&mut self, name: &str) -> Destination {
        Destination::Queue(self.create(plain(name, TOPIC), None).id)
    }

    fn add_exchange(&mut self, exchange: &str, configure: impl FnOnce(&mut Exchange)) {
        let mut new = Exchange::default();
        configure(&mut new);
        self.change(QueueChange::CreateExchange(name(exchange), new)).unwrap();
    }

    fn bind(&mut self, exchange: &str, key: &str, destination: &Destination) {
        let binding = Binding::new(destination.clone(), key);
        self.change(QueueChange::Bind(name(exchange), binding)).unwrap();
    }

    /// The names of the queues that get a record, separated by spaces.
    fn route(&self, exchange: &str, key: &str, headers: &[RoutedHeader<'_>]) -> String {
        let tables = self.0.queues();
        let ids = tables.route(&name(exchange), key, headers).into_iter();
        ids.map(|id| &*tables.get(id).unwrap().name.name).collect::<Vec<_>>().join(" ")
    }
}

fn name(name: &str) -> QualifiedName {
    QualifiedName::new("", name)
}

fn exchange(name: &str) -> Destination {
    Destination::Exchange(name.into())
}

pub(super) fn plain(name: &str, topic: TopicId) -> Queue {
    let mut queue = queue(name, QueueSettings::default());
    queue.topic = topic;
    queue
}

pub(super) fn new_topic(name: &str) -> NewQueueTopic {
    let mut topic = NewQueueTopic::default();
    (topic.name, topic.partitions) = (name.into(), Some(2));
    topic
}

/// Settings that differ from the defaults and from each other.
fn unusual_settings() -> QueueSettings {
    let mut it = QueueSettings::default();
    (it.lease_ms, it.delivery_limit, it.backoff_min_ms, it.backoff_max_ms) = (1, Some(2), 3, 4);
    (it.ttl_ms, it.dedup_window_ms) = (Some(5), Some(6));
    (it.length_max, it.expires_ms) = (Some(7), Some(8));
    (it.ordered, it.discards_expired, it.read_committed) = (true, true, false);
    (it.overflow, it.single_active_consumer, it.auto_delete) = (Overflow::Reject, true, true);
    it.dead_letter = DeadLetterTarget::Exchange("dead".into(), Some("key".into()));
    it.attributes = [("tag".into(), "value".into())].into();
    it
}

/// The id of the queue that [`additions`] creates first, in a new cluster.
const FIRST: QueueId = QueueId::new(2);

fn header_binding() -> Binding {
    let mut binding = Binding::new(Destination::Queue(FIRST), "key");
    binding.header_match = HeaderMatch::Any;
    binding.headers = [("a".into(), Some(b"1".to_vec())), ("b".into(), None)].into();
    binding
}

fn additions() -> Vec<QueueChange> {
    let mut jobs = queue("jobs", unusual_settings());
    (jobs.start, jobs.owner) = (Start::Time(NOW), Some(Owner::new(BrokerId(1), 0x99)));
    let mut topic = new_topic("jobs");
    topic.configs = vec![("retention.ms".into(), "60000".into())];
    (topic.replication_factor, topic.rotation, topic.unreachable) = (Some(1), 3, vec![BrokerId(2)]);
    let mut shared = plain("shared", TOPIC);
    (shared.name, shared.start) = (QualifiedName::new("share:billing", "jobs"), Start::Latest);
    let mut settings = unusual_settings();
    (settings.dead_letter, settings.auto_delete) = (DeadLetterTarget::Queue("dead".into()), false);
    let mut headers = Exchange::default();
    (headers.kind, headers.durable, headers.internal) = (ExchangeKind::Headers, true, true);
    headers.alternate = Some("other".into());
    let configs = [("share.auto.offset.reset".into(), "earliest".into())].into();
    vec![
        QueueChange::Create(Box::new(jobs), Some(topic)),
        QueueChange::Create(Box::new(shared), None),
        QueueChange::Configure(FIRST, Box::new(settings)),
        QueueChange::CreateExchange(name("x"), headers),
        QueueChange::Bind(name("x"), header_binding()),
        QueueChange::Bind(name("amq.topic"), Binding::new(exchange("x"), "#")),
        QueueChange::ConfigureShareGroup("billing".parse().unwrap(), configs),
    ]
}

fn deletions() -> Vec<QueueChange> {
    vec![
        QueueChange::Unbind(name("x"), header_binding()),
        QueueChange::DeleteExchange(name("x")),
        QueueChange::Delete(QueueId::new(FIRST.0 + 1)),
        QueueChange::Delete(FIRST),
        QueueChange::ConfigureShareGroup("billing".parse().unwrap(), BTreeMap::new()),
    ]
}

#[test]
fn commands_and_snapshots_keep_their_format() {
    let mut text = String::new();
    for change in [additions(), deletions()].concat() {
        let debug = format!("{change:?}");
        let command = Command::ChangeQueues { change };
        let bytes = command.encode();
        assert_eq!(Command::decode(&bytes), Ok(command));
        survives_corruption(&bytes, Command::decode);
        text += &format!("{}\n{}\n", debug.split('(').next().unwrap(), hex(&bytes));
    }
    check("bytes/metadata_commands_of_queues_v1.hex", &text);

    let mut cluster = Cluster::at(FeatureLevel::QUEUES);
    additions().into_iter().for_each(|change| cluster.change(change).unwrap());
    let bytes = cluster.0.encode();
    assert_eq!(bytes[0], 8);
    check("bytes/metadata_snapshot_v8.hex", &hex(&bytes));
    survives_corruption(&bytes, Machine::decode);
}

#[test]
fn changes_can_be_repeated_and_deleting_everything_restores_the_older_format() {
    let mut cluster = Cluster::at(FeatureLevel::QUEUES);
    for change in [additions(), deletions()].concat() {
        let before = cluster.0.queues().clone();
        cluster.change(change.clone()).unwrap();
        assert_ne!(cluster.0.queues(), &before, "{change:?}");
        let mut again = Cluster(cluster.0.clone());
        again.change(change.clone()).unwrap();
        assert_eq!(again.0.queues(), cluster.0.queues(), "{change:?}");
    }
    assert!(cluster.0.queues().is_empty());
    assert_eq!(cluster.0.encode()[0], 4);
}

#[test]
fn every_change_needs_the_feature_level() {
    let mut cluster = Cluster::at(FeatureLevel::TRANSACTIONS);
    for change in [additions(), deletions()].concat() {
        let command = Command::ChangeQueues { change };
        assert_eq!(cluster.0.permits(&command).unwrap_err().code, ErrorCode::Unsupported);
        assert_eq!(cluster.apply(&command), Err(ErrorCode::Unsupported));
    }
    assert!(cluster.0.queues().is_empty() && cluster.0.topic(TOPIC).is_none());
    cluster.apply(&Command::FinalizeUpgrade { level: FeatureLevel::QUEUES }).unwrap();
    assert_eq!(cluster.change(additions().remove(0)), Ok(()));
}

#[test]
fn first_creation_wins_and_an_id_is_never_reused() {
    let mut cluster = Cluster::new();
    let first = cluster.create(plain("jobs", TOPIC), None);
    assert_eq!(first.id.0, cluster.0.applied().unwrap().index.0);
    assert_eq!((first.owns_topic, first.initial_partitions, first.created), (false, 2, NOW));
    assert_eq!(cluster.create(plain("jobs", TopicId(TOPIC.0 + 1)), Some(new_topic("jobs"))), first);
    assert_eq!(cluster.0.topic_by_name("jobs"), None);

    cluster.change(QueueChange::Delete(first.id)).unwrap();
    let second = cluster.create(plain("jobs", TOPIC), None);
    cluster.change(QueueChange::Delete(first.id)).unwrap();
    assert_eq!(cluster.0.queues().named(&name("jobs")).unwrap().id, second.id);
}

#[test]
fn deleting_a_queue_deletes_only_a_topic_that_it_owns_and_no_other_queue_uses() {
    for (owns_topic, is_shared) in [(true, false), (true, true), (false, false)] {
        let mut cluster =
            if owns_topic { Cluster::at(FeatureLevel::QUEUES) } else { Cluster::new() };
        let jobs = cluster.create(plain("jobs", TOPIC), owns_topic.then(|| new_topic("events")));
        if is_shared {
            cluster.declare("other");
        }
        cluster.change(QueueChange::Delete(jobs.id)).unwrap();
        assert_eq!(cluster.0.topic_by_name("events").is_none(), owns_topic && !is_shared);
        assert_eq!(cluster.0.queues().all().len(), usize::from(is_shared));
    }
}

#[test]
fn deleting_a_topic_deletes_its_queues_and_their_bindings() {
    let mut cluster = Cluster::new();
    for queue in ["a", "b"].map(|name| cluster.declare(name)) {
        cluster.bind("amq.fanout", "", &queue);
    }
    cluster.apply(&Command::DeleteTopic { topic: TOPIC }).unwrap();
    assert!(cluster.0.queues().is_empty());
    let late = QueueChange::Create(Box::new(plain("c", TOPIC)), None);
    assert_eq!(cluster.change(late), Err(ErrorCode::UnknownTopicOrPartition));
}

#[test]
fn rejected_change_leaves_no_trace() {
    let mut cluster = Cluster::new();
    let id = cluster.create(plain("jobs", TOPIC), None).id;
    let (gone, other) = (QueueId::new(99), TopicId(TOPIC.0 + 1));
    let create = |topic| QueueChange::Create(Box::new(plain("new", other)), topic);
    let bind = |exchange, destination| QueueChange::Bind(exchange, Binding::new(destination, ""));
    let foreign = QualifiedName::new("vhost:a", "amq.direct");
    for (change, code) in [
        (create(None), ErrorCode::UnknownTopicOrPartition),
        (create(Some(new_topic("events"))), ErrorCode::TopicAlreadyExists),
        (create(Some(new_topic("a b"))), ErrorCode::InvalidTopic),
        (QueueChange::Configure(gone, Box::default()), ErrorCode::ResourceNotFound),
        (QueueChange::Configure(id, Box::new(unusual_settings())), ErrorCode::InvalidConfig),
        (bind(name("x"), Destination::Queue(id)), ErrorCode::ResourceNotFound),
        (bind(name("amq.direct"), Destination::Queue(gone)), ErrorCode::ResourceNotFound),
        (bind(name("amq.direct"), exchange("x")), ErrorCode::ResourceNotFound),
        (bind(name("amq.direct"), exchange("")), ErrorCode::ResourceNotFound),
        (bind(foreign, Destination::Queue(id)), ErrorCode::ResourceNotFound),
    ] {
        let before = cluster.0.clone();
        assert_eq!(cluster.change(change.clone()), Err(code), "{change:?}");
        assert_eq!(cluster.0.queues(), before.queues(), "{change:?}");
        assert!(cluster.0.topics().eq(before.topics()), "{change:?}");
    }
}

#[test]
fn topic_has_a_limited_number_of_queues() {
    let mut cluster = Cluster::new();
    for number in 0..QUEUES_PER_TOPIC_MAX {
        cluster.declare(&number.to_string());
    }
    let create = |name| QueueChange::Create(Box::new(plain(name, TOPIC)), None);
    assert_eq!(cluster.change(create("more")), Err(ErrorCode::InvalidRequest));
    assert_eq!(cluster.change(create("0")), Ok(()));
}

#[test]
fn topic_of_an_ordered_queue_gets_no_more_partitions() {
    let mut cluster = Cluster::new();
    let add = Command::AddPartitions {
        topic: TOPIC,
        partitions: 3,
        rotation: 0,
        unreachable: Vec::new(),
    };
    cluster.declare("unordered");
    assert_eq!(cluster.0.admit(&add), Ok(()));
    cluster.create(queue("ordered", unusual_settings()), None);
    assert_eq!(cluster.0.admit(&add).unwrap_err().code, ErrorCode::InvalidPartitions);
}

#[test]
fn exchanges_route_by_key_and_deliver_once_per_queue() {
    let mut cluster = Cluster::new();
    let [a, b] = ["a", "b"].map(|name| cluster.declare(name));
    for exchange in ["amq.direct", "amq.fanout", "amq.topic"] {
        for (key, queue) in [("eu.order", &a), ("eu.*", &a), ("#.order", &b)] {
            cluster.bind(exchange, key, queue);
        }
    }
    for (exchange, key, queues) in [
        ("amq.direct", "eu.order", "a"),
        ("amq.direct", "eu.refund", ""),
        ("amq.fanout", "other", "a b"),
        ("amq.topic", "eu.order", "a b"),
        ("amq.topic", "eu.refund", "a"),
        ("amq.topic", "order", "b"),
        ("", "b", "b"),
        ("", "c", ""),
    ] {
        assert_eq!(cluster.route(exchange, key, &[]), queues, "{exchange} {key}");
    }
    for exchange in ["", "amq.fanout"] {
        let foreign = QualifiedName::new("vhost:a", exchange);
        assert!(cluster.0.queues().route(&foreign, "a", &[]).is_empty());
    }
}

#[test]
fn headers_exchange_matches_all_or_any() {
    let mut cluster = Cluster::new();
    for (queue, header_match) in [("all", HeaderMatch::All), ("any", HeaderMatch::Any)] {
        let mut binding = header_binding();
        (binding.destination, binding.header_match) = (cluster.declare(queue), header_match);
        cluster.change(QueueChange::Bind(name("amq.headers"), binding)).unwrap();
    }
    let route = |headers: &[RoutedHeader<'_>]| cluster.route("amq.headers", "", headers);
    assert_eq!(route(&[("a", Some(b"1")), ("b", Some(b"whatever"))]), "all any");
    assert_eq!(route(&[("a", Some(b"2")), ("b", None)]), "any");
    assert_eq!(route(&[("a", Some(b"2"))]), "");
}

#[test]
fn routing_follows_alternates_and_other_exchanges_and_survives_cycles() {
    let mut cluster = Cluster::new();
    let [bound, rest] = ["bound", "rest"].map(|name| cluster.declare(name));
    cluster.add_exchange("x", |it| it.alternate = Some("y".into()));
    cluster.add_exchange("y", |it| it.alternate = Some("x".into()));
    cluster.bind("x", "known", &bound);
    cluster.bind("x", "known", &exchange("x"));
    cluster.bind("y", "known", &rest);
    cluster.bind("y", "other", &rest);
    cluster.bind("amq.fanout", "", &exchange("x"));
    let routes = ["known", "other", "none"].map(|key| cluster.route("amq.fanout", key, &[]));
    assert_eq!(routes, ["bound", "rest", ""]);
}

#[test]
fn auto_delete_exchanges_go_with_their_last_binding() {
    let mut cluster = Cluster::new();
    let jobs = cluster.create(plain("jobs", TOPIC), None).id;
    for name in ["inner", "outer", "unused"] {
        cluster.add_exchange(name, |it| it.auto_delete = true);
    }
    cluster.add_exchange("kept", |_| {});
    cluster.bind("inner", "", &Destination::Queue(jobs));
    cluster.bind("outer", "", &exchange("inner"));
    cluster.bind("kept", "", &exchange("outer"));
    cluster.change(QueueChange::Unbind(name("unused"), header_binding())).unwrap();
    cluster.change(QueueChange::Delete(jobs)).unwrap();
    let bindings = |it| cluster.0.queues().exchange(&name(it)).map(|it| it.bindings.len());
    assert_eq!(["inner", "outer", "unused", "kept"].map(bindings), [None, None, Some(0), Some(0)]);
}

fn with_priorities() -> Queue {
    let mut queue = plain("urgent", TOPIC);
    (queue.settings.priority_max, queue.settings.length_bytes_max) = (9, Some(0x0102));
    queue
}

#[test]
fn priorities_need_their_feature_level_and_snapshot_version() {
    let create = QueueChange::Create(Box::new(with_priorities()), Some(new_topic("urgent")));
    let mut old = Cluster::at(FeatureLevel::PROTECTION);
    old.change(create.clone()).unwrap_err();
    assert!(old.0.queues().named(&name("urgent")).is_none());

    let mut cluster = Cluster::at(FeatureLevel::PRIORITIES);
    cluster.change(create).unwrap();
    let bytes = cluster.0.encode();
    assert_eq!(bytes[0], 11);
    check("bytes/metadata_snapshot_v11.hex", &hex(&bytes));
    survives_corruption(&bytes, Machine::decode);
}

#[test]
fn the_size_of_a_byte_limit_can_change_but_not_the_lanes() {
    let mut cluster = Cluster::at(FeatureLevel::PRIORITIES);
    let queue = cluster.create(with_priorities(), Some(new_topic("urgent")));
    let mut configure = |priority_max, length_bytes_max| {
        let mut settings = queue.settings.clone();
        (settings.priority_max, settings.length_bytes_max) = (priority_max, length_bytes_max);
        cluster.change(QueueChange::Configure(queue.id, Box::new(settings)))
    };
    assert_eq!(configure(9, Some(5)), Ok(()));
    assert_eq!(configure(8, Some(5)), Err(ErrorCode::InvalidConfig));
    assert_eq!(configure(9, None), Err(ErrorCode::InvalidConfig));
}

#[test]
fn routes_keep_their_users_and_are_listed_from_any_position() {
    let user = |name: &str| {
        let mut user = Delegator::default();
        name.clone_into(&mut user.user);
        user
    };
    let mut cluster = Cluster::at(FeatureLevel::ROUTES);
    cluster.apply(&new_topic("events").command(TOPIC)).unwrap();
    let jobs = cluster.declare("jobs");
    let mut retry = plain("retry", TOPIC);
    retry.settings.dead_letter = DeadLetterTarget::Exchange("shop".into(), None);
    retry.awaited_queues = vec!["jobs".into()];
    retry.delegator = Some(user("a"));
    let mut shop = Exchange::default();
    shop.alternate = Some("other".into());
    shop.alternate_user = Some(user("b"));
    let [first, second] = ["1", "2"].map(|key| Binding::new(jobs.clone(), key));
    for change in [
        QueueChange::Create(Box::new(retry), None),
        QueueChange::CreateExchange(name("shop"), shop),
        QueueChange::BindAs(name("shop"), first.clone(), user("c")),
        QueueChange::BindAs(name("shop"), second.clone(), user("c")),
        QueueChange::SetUser(RouteId::Binding(name("shop"), second), Some(user("d"))),
    ] {
        let command = Command::ChangeQueues { change };
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        survives_corruption(&command.encode(), Command::decode);
        assert_eq!(Cluster::at(FeatureLevel::MERGING).apply(&command), Err(ErrorCode::Unsupported));
        cluster.apply(&command).unwrap();
    }
    survives_corruption(&cluster.0.encode(), Machine::decode);
    let users = |cluster: &Cluster, after: Option<RouteId>| -> String {
        let routes = cluster.0.queues().routes(after.as_ref());
        routes.map(RouteRef::user).map(|user| user.map_or("-", |user| &user.user)).collect()
    };
    let retry = cluster.0.queues().named(&name("retry")).unwrap().id;
    let bound = RouteId::Binding(name("shop"), first.clone());
    assert_eq!(users(&cluster, None), "abcd");
    assert_eq!(users(&cluster, Some(RouteId::DeadLetters(retry))), "bcd");
    assert_eq!(users(&cluster, Some(RouteId::Alternate(name("shop")))), "cd");

    cluster.change(QueueChange::Unbind(name("shop"), first)).unwrap();
    assert_eq!(users(&cluster, Some(bound.clone())), "d");
    assert_eq!(cluster.change(QueueChange::SetUser(bound, None)), Err(ErrorCode::ResourceNotFound));
    cluster.bind("shop", "1", &jobs);
    assert_eq!(users(&cluster, None), "ab-d");
}
