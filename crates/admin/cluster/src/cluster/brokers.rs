//! `tidelog cluster brokers`.

use std::process::ExitCode;

use indicatif::HumanBytes;
use serde::Serialize;
use tidelog_admin_topics::topic::{TopicView, describe};
use tidelog_client::Client;
use tidelog_client::admin::{BrokerDescription, Listener};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, or_dash};
use tidelog_text::{Endpoint, ListenerId};
use tidelog_types::{FeatureLevel, FeatureLevels};

/// A broker with its replica and leader counts.
#[derive(Debug, Serialize)]
pub struct BrokerView {
    broker: u32,
    incarnation: u32,
    alive: bool,
    controller: bool,
    draining: bool,
    rack: Option<String>,
    leaders: usize,
    replicas: u32,
    version: Option<String>,
    commit: Option<String>,
    feature_levels: Option<LevelsView>,
    addresses: Vec<AddressView>,
    disk_used_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    /// Whether it is a voter of the metadata Raft group.
    voter: Option<bool>,
    /// The address on the network that this command has connected to.
    #[serde(skip)]
    own_address: String,
}

/// The range of feature levels (like Kafka's `metadata.version`) that a broker supports.
#[derive(Debug, Serialize)]
struct LevelsView {
    min: u32,
    max: u32,
}

/// A broker's address on one listener.
#[derive(Debug, Serialize)]
struct AddressView {
    listener: String,
    address: String,
}

const COLUMNS: &[Column] = &[
    Column::number("BROKER"),
    Column::text("STATUS"),
    Column::text("RACK"),
    Column::number("LEADERS"),
    Column::number("REPLICAS"),
    Column::text("CLIENT"),
    Column::text("INTERNAL").only_wide(),
    Column::text("HTTP").only_wide(),
    Column::number("INCARNATION").only_wide(),
    Column::text("VERSION").only_wide(),
    Column::text("COMMIT").only_wide(),
    Column::text("LEVELS").only_wide(),
    // New columns go last, because scripts select fields by position.
    Column::text("KAFKA"),
    Column::number("USED"),
    Column::number("FREE"),
    Column::text("VOTER"),
];

/// Runs `cluster brokers`.
pub async fn run(globals: &Globals) -> Result<ExitCode, Failure> {
    let brokers = fetch(&connect(globals).await?).await?;
    globals.output().table("cluster.brokers", &brokers, COLUMNS, BrokerView::cells)?;
    Ok(ExitCode::SUCCESS)
}

/// Describes all brokers.
pub async fn fetch(client: &Client) -> Result<Vec<BrokerView>, Failure> {
    let cluster = client.admin().cluster().await?;
    let mut all: Vec<TopicView> = Vec::new();
    for (_, topic) in describe(client, &[]).await? {
        all.push(topic?);
    }
    let partitions = || all.iter().flat_map(|topic| &topic.partitions);
    let view = |broker: BrokerDescription| {
        let id = broker.id.0;
        let address = |listener: Listener| AddressView {
            address: tidelog_text::HostPort { host: listener.host, port: listener.port }
                .to_string(),
            listener: listener.name,
        };
        let levels = broker.software.as_ref().map(|software| software.levels);
        let software = broker.software.map(|software| (software.version, software.commit));
        let (version, commit) = software.unzip();
        BrokerView {
            broker: id,
            incarnation: broker.incarnation,
            alive: broker.alive,
            controller: cluster.controller == Some(broker.id),
            draining: broker.draining,
            rack: broker.rack,
            leaders: partitions().filter(|p| p.leader == Some(id)).count(),
            replicas: broker.replicas,
            version,
            commit,
            feature_levels: levels
                .map(|levels| LevelsView { min: levels.min.0, max: levels.max.0 }),
            addresses: broker.listeners.into_iter().map(address).collect(),
            disk_used_bytes: broker.disk_used_bytes,
            disk_free_bytes: broker.disk_free_bytes,
            voter: broker.is_voter,
            own_address: broker.address,
        }
    };
    Ok(cluster.brokers.into_iter().map(view).collect())
}

impl LevelsView {
    fn show(&self) -> String {
        let (min, max) = (FeatureLevel(self.min), FeatureLevel(self.max));
        FeatureLevels { min, max }.to_string()
    }
}

impl BrokerView {
    fn cells(&self) -> Vec<String> {
        let mut status = vec![if self.alive { "alive" } else { "dead" }];
        status.extend((self.alive && self.controller).then_some("controller"));
        status.extend(self.draining.then_some("draining"));
        let own = self.addresses.iter().find(|it| it.address == self.own_address);
        let network = own.and_then(|own| ListenerId::parse(&own.listener)?.network);
        let on_own_network = |endpoint| ListenerId::new(endpoint, network.clone()).name();
        vec![
            self.broker.to_string(),
            status.join(", "),
            or_dash(self.rack.as_ref()),
            self.leaders.to_string(),
            self.replicas.to_string(),
            self.address(&on_own_network(Endpoint::Client)),
            self.address("internal"),
            self.address("http"),
            self.incarnation.to_string(),
            or_dash(self.version.as_ref()),
            or_dash(self.commit.as_ref()),
            or_dash(self.feature_levels.as_ref().map(LevelsView::show)),
            self.address(&on_own_network(Endpoint::Kafka)),
            or_dash(self.disk_used_bytes.map(HumanBytes)),
            or_dash(self.disk_free_bytes.map(HumanBytes)),
            or_dash(self.voter.map(|is_voter| if is_voter { "yes" } else { "no" })),
        ]
    }

    fn address(&self, listener: &str) -> String {
        let found = self.addresses.iter().find(|address| address.listener == listener);
        or_dash(found.map(|found| &found.address))
    }
}
