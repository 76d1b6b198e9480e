//! Moving partitions between brokers under load, while brokers crash.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tidelog_client::admin::PartitionDescription;
use tidelog_client::{BrokerId, Client};

use crate::command::{Ended, run};
use crate::stage::{PARTITIONS, Stage, TOPIC, acks_go_on, rounds, until};
use crate::witness::Witness;

const BROKERS: u32 = 5;

fn move_to(stage: &Stage, moves: &[String], more: &[&str]) -> Ended {
    let list = stage.cluster.bootstrap().join(",");
    let mut args = vec!["partition", "move", "-b", &list];
    args.extend(moves.iter().map(String::as_str));
    run(&[&args[..], more].concat())
}

async fn partitions(client: &Client) -> Vec<PartitionDescription> {
    client.admin().describe_topic(&TOPIC.parse().unwrap()).await.unwrap().partitions
}

/// The current, joining and leaving replicas of each partition. Omits the leader, because brokers
/// learn of leader changes at different times.
async fn replicas(client: &Client) -> Vec<[Vec<BrokerId>; 3]> {
    let replicas = |partition: PartitionDescription| {
        [partition.replicas, partition.joining_replicas, partition.leaving_replicas]
    };
    partitions(client).await.into_iter().map(replicas).collect()
}

/// Waits until each partition has settled on the brokers in `wanted`. Checking only `is_settled` is
/// not enough: a broker with stale metadata reports the old placement as settled.
async fn all_have_arrived(client: &Client, wanted: &[BTreeSet<u32>]) {
    let has_arrived = |(partition, wanted): (&PartitionDescription, &BTreeSet<u32>)| {
        let replicas: BTreeSet<u32> = partition.replicas.iter().map(|broker| broker.0).collect();
        partition.is_settled() && replicas == *wanted
    };
    until("all replicas are where they should be", async || {
        partitions(client).await.iter().zip(wanted).all(has_arrived)
    })
    .await;
}

/// The replicas of the topic on a broker's disk.
fn on_disk(stage: &Stage, id: u32, topic: &str) -> BTreeSet<u32> {
    let mut found = BTreeSet::new();
    for entry in stage.cluster.broker(id).data_dir().read_dir().unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let number = name.strip_prefix(topic).and_then(|rest| rest.strip_prefix('-'));
        found.extend(number.map(|number| number.parse::<u32>().unwrap()));
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_move_while_brokers_die_and_nothing_is_lost() {
    let mut stage = Stage::with(BROKERS, |_| ()).await;
    stage.start_all().await;
    stage.create_topic().await;
    let client = stage.client().await;
    let (load, acks) = stage.load_at((40, Duration::from_millis(1))).await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    acks_go_on(&load, 20).await;

    let mut wanted = vec![BTreeSet::new(); PARTITIONS as usize];
    for round in 0..rounds(6) {
        let mut brokers: Vec<u32> = (1..=BROKERS).collect();
        let mut moves = Vec::new();
        for (partition, wanted) in wanted.iter_mut().enumerate() {
            brokers.shuffle(&mut stage.rng);
            let count = stage.rng.random_range(1..=4);
            *wanted = brokers[..count].iter().copied().collect();
            let ids: Vec<String> = brokers[..count].iter().map(ToString::to_string).collect();
            moves.push(format!("{TOPIC}/{partition}:{}", ids.join(",")));
        }
        move_to(&stage, &moves, &["-y"]).succeeded();
        if round % 2 == 1 {
            // A partition with one replica is unavailable while its broker is down.
            let victim = *brokers.choose(&mut stage.rng).unwrap();
            stage.cluster.broker_mut(victim).kill().unwrap();
            stage.start_all().await;
        }
        if round % 3 == 2 {
            // Let the next round redirect the moves while they are in progress.
            continue;
        }
        move_to(&stage, &moves, &["-y", "--wait", "60s"]).succeeded();
        acks_go_on(&load, 20).await;
    }
    all_have_arrived(&client, &wanted).await;

    let topic =
        client.admin().describe_topic(&TOPIC.parse().unwrap()).await.unwrap().id.to_string();
    for id in 1..=BROKERS {
        let expected = (0..PARTITIONS).filter(|number| wanted[*number as usize].contains(&id));
        assert_eq!(on_disk(&stage, id, &topic), expected.collect(), "on broker {id}: {wanted:?}");
    }
    acks_go_on(&load, 20).await;
    stage.audit_with(load, &acks, witness).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_that_cannot_be_are_refused_and_nothing_moves() {
    let stage = Stage::ready().await;
    let client = stage.client().await;
    let before = replicas(&client).await;
    let first = |rest: &str| [format!("{TOPIC}/0:{rest}")];
    move_to(&stage, &first("1,9"), &[]).refused(1, &["INVALID_REPLICA_ASSIGNMENT", "no broker 9"]);
    move_to(&stage, &first("1,2,1"), &[]).refused(1, &["broker 1 is listed twice"]);
    let both = [format!("{TOPIC}/0:1,2"), format!("{TOPIC}/99:1,2")];
    move_to(&stage, &both, &[]).refused(1, &["3 partitions"]);
    let twice = [format!("{TOPIC}/0:1,2"), format!("{TOPIC}/0:2,3")];
    move_to(&stage, &twice, &[]).refused(1, &["listed twice"]);
    move_to(&stage, &["nosuch/0:1".to_owned()], &[]).refused(1, &["nosuch"]);
    let told = move_to(&stage, &first(""), &[]);
    assert!(told.code == 2 && told.stderr.contains("is not a broker id"), "{told:?}");
    let fewer = "leaves orders/0 with 1 of its 3 replicas";
    move_to(&stage, &first("1"), &[]).refused(2, &[fewer, "pass -y"]);
    let told = move_to(&stage, &first("1"), &["--dry-run"]).succeeded();
    assert!(told.stdout.contains("1 partition would move"), "{told:?}");
    assert_eq!(replicas(&client).await, before);
}
