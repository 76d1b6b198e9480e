//! Network partitions: symmetric, one-way, between brokers, and between brokers and clients.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tidelog::demo::connect;
use tidelog_client::{PartitionId, Record};
use tokio::time::sleep;

use crate::command::run;
use crate::kafka_client::KafkaClient;
use crate::network::{CLIENTS, Network};
use crate::stage::{PARTITIONS, Stage, TOPIC, WAIT_MAX, acks_go_on, leader, rounds, until};
use crate::witness::Witness;

const BROKERS: u32 = 3;

/// How long a network partition continues after the expected progress was observed.
const CUT_MAX: Duration = Duration::from_secs(2);

const PACE: (usize, Duration) = (500, Duration::from_millis(1));

/// The traffic that is dropped.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// Everything between the leader and all other brokers; clients still reach it.
    Leader,
    /// Packets from the leader to other brokers.
    LeaderIsMute,
    /// Packets from other brokers to the leader.
    LeaderIsDeaf,
    /// Everything between the leader and one follower.
    Follower,
    /// Everything from and to the leader, clients included.
    Machine,
    /// Everything between clients and the leader. It remains the leader, so its partitions stall.
    Clients,
}

const CUTS: [Cut; 6] =
    [Cut::Leader, Cut::LeaderIsMute, Cut::LeaderIsDeaf, Cut::Follower, Cut::Machine, Cut::Clients];

impl Cut {
    fn make(self, network: &Network, leader: u32, follower: u32) {
        let brokers = (1..=BROKERS).filter(|host| *host != leader);
        match self {
            Self::Leader => brokers.for_each(|other| both_ways(network, leader, other)),
            Self::LeaderIsMute => brokers.for_each(|other| network.cut(leader, other)),
            Self::LeaderIsDeaf => brokers.for_each(|other| network.cut(other, leader)),
            Self::Follower => both_ways(network, leader, follower),
            Self::Machine => network
                .hosts()
                .filter(|host| *host != leader)
                .for_each(|other| both_ways(network, leader, other)),
            Self::Clients => both_ways(network, leader, CLIENTS),
        }
    }
}

fn both_ways(network: &Network, one: u32, other: u32) {
    network.cut(one, other);
    network.cut(other, one);
}

/// A cluster with the topic, each broker in a network namespace of its own.
pub(crate) async fn cluster_in(network: &Network) -> Stage {
    let mut stage = Stage::with(BROKERS, |setup| {
        setup.settings = "security.insecure = true".parse().unwrap();
        for (id, ports) in (1..).zip(&mut setup.ports) {
            ports.host = network.address(id);
            setup.launchers.push(network.launcher(id));
        }
    })
    .await;
    for id in 1..=BROKERS {
        let listener = [("TIDELOG_LISTENER_KAFKA_BIND".to_owned(), kafka_address(network, id))];
        stage.cluster.broker_mut(id).set_variables(listener.into());
    }
    stage.start_all().await;
    stage.create_topic().await;
    stage
}

fn kafka_address(network: &Network, id: u32) -> String {
    format!("{}:9092", network.address(id))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces, which take root"]
async fn a_one_way_firewall_causes_one_failover_and_shows_in_health() {
    let network = Network::new(BROKERS).unwrap();
    let mut stage = cluster_in(&network).await;
    let (load, acks) = stage.load_at(PACE).await;
    let client = stage.client().await;
    acks_go_on(&load, 100).await;

    let isolated = leader(&client, 0).await;
    let others: Vec<u32> = (1..=BROKERS).filter(|id| *id != isolated).collect();
    load.stats().watch(0);
    for other in &others {
        network.block_port(isolated, *other, stage.cluster.broker(*other).ports().internal);
    }
    until("another broker leads", async || leader(&client, 0).await != isolated).await;
    acks_go_on(&load, 100).await;
    println!("figure longest pause: {:?}", load.stats().longest_pause(0));

    let address = stage.cluster.broker(others[0]).ports().client_address();
    let (partition, to) = (format!("{TOPIC}/0"), isolated.to_string());
    let transfer = ["partition", "transfer-leader", &partition, "--to", &to, "-b", &address];
    run(&transfer).refused(1, &["cannot connect to a majority"]);
    until("health names both broken directions", async || {
        let health = run(&["cluster", "health", "-o", "table", "-b", &address]);
        let names = |to| format!("broker {isolated} cannot connect to broker {to}");
        health.code == 10 && others.iter().all(|to| health.stdout.contains(&names(to)))
    })
    .await;

    network.unblock_ports(isolated);
    until("leadership can return", async || run(&transfer).code == 0).await;
    acks_go_on(&load, 100).await;
    stage.audit(load, &acks).await;
    stage.cluster.kill_all().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces, which take root"]
async fn health_names_a_cut_link_until_it_is_repaired() {
    let network = Network::new(BROKERS).unwrap();
    let mut stage = cluster_in(&network).await;
    let addresses = stage.cluster.bootstrap();
    let reports = || addresses.iter().map(|address| run(&["cluster", "health", "-b", address]));
    both_ways(&network, 1, 2);
    until("every broker names the link", async || {
        reports().all(|health| health.stdout.contains("brokers 1 and 2 cannot reach each other"))
    })
    .await;
    network.heal();
    until("every broker is healthy", async || reports().all(|health| health.code == 0)).await;
    stage.cluster.kill_all().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces, which take root"]
async fn an_isolated_leader_reports_no_high_watermark_below_an_acked_record() {
    let network = Network::new(BROKERS).unwrap();
    let mut stage = cluster_in(&network).await;
    let high_watermark =
        |id| KafkaClient::connect(&kafka_address(&network, id)).high_watermark(TOPIC);
    for acked in 1..=rounds(2) {
        let mut isolated = 0;
        until("a leader serves", async || {
            isolated = isolated % BROKERS + 1;
            high_watermark(isolated) == Some(i64::from(acked) - 1)
        })
        .await;
        let successor = isolated % BROKERS + 1;
        Cut::Leader.make(&network, isolated, successor);
        let address = stage.cluster.broker(successor).ports().client_address();
        let client = connect(&[address], "e2e").await.unwrap();
        until("another broker leads", async || leader(&client, 0).await != isolated).await;
        let producer = client.producer().build().await.unwrap();
        producer.send(Record::to(TOPIC).partition(PartitionId(0)).value("record")).await.unwrap();
        assert_eq!(high_watermark(isolated), None);
        network.heal();
        stage.cluster.ready(WAIT_MAX).await.unwrap();
    }
    stage.cluster.kill_all().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces, which take root"]
async fn brokers_that_cannot_reach_each_other_lose_nothing() {
    let network = Network::new(BROKERS).unwrap();
    let mut stage = cluster_in(&network).await;
    let (load, acks) = stage.load_at(PACE).await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    let client = stage.client().await;
    acks_go_on(&load, 100).await;

    for round in 0..rounds(CUTS.len() as u32) {
        let cut = CUTS[round as usize % CUTS.len()];
        let partition = round % PARTITIONS;
        let victim = leader(&client, partition).await;
        let others: Vec<u32> = (1..=BROKERS).filter(|id| *id != victim).collect();
        let follower = *others.choose(&mut stage.rng).unwrap();
        load.stats().watch(partition);
        cut.make(&network, victim, follower);
        if !matches!(cut, Cut::Clients) {
            acks_go_on(&load, 100).await;
        }
        let pause = load.stats().longest_pause(partition);
        sleep(stage.rng.random_range(Duration::ZERO..CUT_MAX)).await;
        network.heal();
        acks_go_on(&load, 100).await;
        println!("{cut:?} of broker {victim}: no ack of its partition for {pause:?} at most");
    }
    stage.cluster.ready(WAIT_MAX).await.unwrap();
    stage.audit_with(load, &acks, witness).await;
    stage.cluster.kill_all().unwrap();
}
