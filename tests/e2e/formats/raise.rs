//! Starts three brokers on the data of each release, which `clusters/write` has stored. A cluster below
//! feature level 26 must be raised before it serves.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;
use tidelog::local::http_get;
use tokio::time::sleep;

use super::{ask, copy, files, home, tiering};
use crate::command::{BINARY, Ended, run};
use crate::stage::{Stage, WAIT_MAX, until};
use crate::upgrade::{Mixed, released};

/// A release's commit, and the feature level of its sample.
#[derive(Clone, Copy)]
struct Release(&'static str, u32);

const LEVEL_5: Release = Release("09ebec9", 5);
const LEVEL_14: Release = Release("feaf9230", 14);
const LEVEL_20: Release = Release("a046c4bb", 20);
const LEVEL_25: Release = Release("bb893e2c", 25);
const LEVEL_26: Release = Release("2d03d564", 26);

impl Release {
    fn sample(self) -> PathBuf {
        home().join("clusters").join(self.0)
    }

    fn install(self, stage: &Stage) {
        for id in 1..=3 {
            copy(&self.sample().join(id.to_string()), stage.cluster.broker(id).data_dir());
        }
    }

    /// Three stopped brokers with the release's data.
    async fn stage(self) -> Stage {
        let stage = Stage::new().await;
        self.install(&stage);
        stage
    }

    /// Checks that the cluster serves everything that the release has stored.
    fn check(self, stage: &Stage) {
        let stdout = |command: &str| succeed(stage, command).stdout;
        for partition in 0..3 {
            let read = stdout(&format!("consume orders -p {partition} --until end"));
            assert_eq!(read, orders(partition, 20), "{}", self.0);
        }
        assert_eq!(stdout("consume late --until end"), "late\n");
        let topics = stdout("topic list");
        assert!(topics.contains("last\t") && !topics.contains("gone"), "{topics}");
        let offsets = stdout("group describe billing --lag");
        assert_eq!(offsets.matches("\t4\t20\t16").count(), 3, "{offsets}");
        if self.1 >= 14 {
            assert!(stdout("queue describe jobs").contains("protected\tyes"));
            assert_eq!(stdout("queue receive jobs --wait 30s"), "ready\n");
            assert_eq!(stdout("queue receive jobs.dlq --wait 30s"), "rejected\n");
        }
        if self.1 >= 20 {
            assert!(stdout("exchange describe news").contains("jobs"));
        }
    }

    fn check_backups(self, stage: &Stage) {
        let import = |file: &str, topic: &str| {
            let path = self.sample().join(file);
            ask(stage, &["topic", "import", path.to_str().unwrap(), "--into", topic], b"");
        };
        import("orders.jsonl", "copy");
        assert_eq!(succeed(stage, "consume copy -p 2 --until end").stdout, orders(2, 10));
        if self.1 >= 14 {
            import("jobs.jsonl", "jobs-copy");
            let read = succeed(stage, "consume jobs-copy --until end").stdout;
            assert_eq!(read, "acked\nrejected\nready\n");
        }
    }
}

fn orders(partition: u32, count: u32) -> String {
    (1..=count).map(|number| format!("order {partition}.{number}\n")).collect()
}

fn tidelog(stage: &Stage, command: &str) -> Ended {
    let bootstrap = stage.cluster.bootstrap().join(",");
    run(&Vec::from_iter(command.split(' ').chain(["-b", &bootstrap])))
}

fn succeed(stage: &Stage, command: &str) -> Ended {
    tidelog(stage, command).succeeded()
}

fn refuse(stage: &Stage, command: &str, cause: &str) {
    let ended = tidelog(stage, command);
    assert!(ended.code != 0 && ended.stderr.contains(cause), "{ended:#?}");
}

fn level(stage: &Stage) -> u64 {
    tidelog(stage, "cluster info -o json").item()["feature_level"].as_u64().unwrap()
}

fn start(stage: &mut Stage, ids: &[u32]) {
    ids.iter().for_each(|id| stage.cluster.broker_mut(*id).start().unwrap());
}

async fn wait_until_ready(stage: &mut Stage, ids: &[u32]) {
    for id in ids {
        stage.cluster.broker_mut(*id).ready(WAIT_MAX).await.unwrap();
    }
}

/// Waits until `/readyz` of each broker in `ids` says that it is held, for `reason`.
async fn wait_until_held(stage: &Stage, ids: &[u32], reason: &str) {
    for id in ids {
        let address = stage.cluster.broker(*id).ports().http_address();
        let is_held = async || {
            let response = http_get(address, "/readyz", WAIT_MAX).await;
            response.is_ok_and(|(status, text)| status == 503 && text.contains(reason))
        };
        until(reason, is_held).await;
    }
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files(dir).into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// The files of a broker's partitions and coordinators.
fn replicas(stage: &Stage, id: u32) -> BTreeMap<PathBuf, Vec<u8>> {
    let data = stage.cluster.broker(id).data_dir();
    let is_replica = |folder: &Path| folder != data && !folder.ends_with("metadata");
    let mut found = contents(data);
    found.retain(|path, _| path.parent().is_some_and(is_replica));
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_and_the_backups_of_every_release_open_whole() {
    for release in [LEVEL_5, LEVEL_14, LEVEL_20, LEVEL_25, LEVEL_26] {
        let mut stage = release.stage().await;
        stage.start_all().await;
        assert_eq!(level(&stage), 26);
        release.check(&stage);
        let settings = succeed(&stage, "cluster config").stdout;
        assert_eq!(settings.contains("balancer.mode\ton"), release.1 == 26, "{settings}");
        succeed(&stage, "cluster finalize-upgrade -y");
        assert_eq!(level(&stage), 27);
        release.check_backups(&stage);
        succeed(&stage, "cluster health --exit-when-healthy");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_raise_waits_for_a_late_broker_and_touches_no_partition() {
    let mut stage = LEVEL_5.stage().await;
    let before = replicas(&stage, 1);
    start(&mut stage, &[1, 2]);
    let reason = "broker 3 must be started with this version";
    wait_until_held(&stage, &[1, 2], reason).await;
    assert!(tidelog(&stage, "cluster health").stdout.contains(reason));
    refuse(&stage, "topic create early --timeout 3s", reason);
    wait_until_held(&stage, &[1, 2], "raised from 5 to 26").await;
    stage.cluster.broker_mut(1).stop(WAIT_MAX).await.unwrap();
    assert!(!before.is_empty() && replicas(&stage, 1) == before);

    stage.start_all().await;
    LEVEL_5.check(&stage);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_raises_the_level_without_a_dead_broker() {
    let mut stage = LEVEL_20.stage().await;
    start(&mut stage, &[1, 2]);
    wait_until_held(&stage, &[1, 2], "broker 3 must be started").await;
    refuse(&stage, "cluster finalize-upgrade -y", "--without");
    refuse(&stage, "cluster finalize-upgrade -y --level 27", "must first be raised");
    refuse(&stage, "cluster finalize-upgrade -y --without 2,3", "leave it out of --without");
    succeed(&stage, "cluster finalize-upgrade --without 3 --dry-run");
    wait_until_held(&stage, &[1, 2], "raised from 20 to 26").await;

    succeed(&stage, "cluster finalize-upgrade -y --without 3");
    wait_until_ready(&mut stage, &[1, 2]).await;
    LEVEL_20.check(&stage);
    refuse(&stage, "cluster finalize-upgrade -y --without 3", "serves already");
    stage.start_all().await;
    succeed(&stage, "cluster health --exit-when-healthy");
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_during_the_raise_lose_nothing() {
    let mut stage = LEVEL_25.stage().await;
    let logged = |stage: &Stage, message: &str| {
        let logs = stage.cluster.brokers().iter().map(|broker| fs::read_to_string(broker.log()));
        logs.map(|log| log.unwrap().matches(message).count()).sum::<usize>()
    };
    // Each step of the raise has a kill at its end: the start, the registrations, and the command.
    for message in ["from an older release", "registered with the controller", "raised the feature"]
    {
        stage.cluster.start_all().unwrap();
        // A kill can also fall between a step and its log line.
        let is_ready = async |stage: &Stage| {
            let address = stage.cluster.broker(1).ports().http_address();
            matches!(http_get(address, "/readyz", WAIT_MAX).await, Ok((200, _)))
        };
        until(message, async || logged(&stage, message) > 0 || is_ready(&stage).await).await;
        sleep(Duration::from_millis(stage.rng.random_range(0..20))).await;
        stage.cluster.kill_all().unwrap();
    }
    stage.start_all().await;
    assert_eq!(level(&stage), 26);
    LEVEL_25.check(&stage);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_cluster_without_a_quorum_is_recovered() {
    let mut stage = LEVEL_14.stage().await;
    start(&mut stage, &[1]);
    wait_until_held(&stage, &[1], "the metadata has no quorum").await;
    let preview = "partition unsafe-recover --all --from 1 --dry-run";
    wait_until_held(&stage, &[1], preview).await;
    succeed(&stage, preview);
    // The broker also has a new address, which it cannot register without a quorum.
    let recover = "partition unsafe-recover --all --from 1 --lost 2,3 -y";
    succeed(&stage, recover);
    wait_until_held(&stage, &[1], "brokers 2, 3 must be started").await;
    succeed(&stage, "cluster finalize-upgrade -y --without 2,3");
    wait_until_ready(&mut stage, &[1]).await;
    let is_read = async || {
        tidelog(&stage, recover);
        tidelog(&stage, "cluster health -o json").stdout.contains("0 offline")
    };
    until("the partitions are recovered", is_read).await;
    LEVEL_14.check(&stage);
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_tiering_configs_apply_only_with_consent() {
    let mut stage = LEVEL_14.stage().await;
    let store = BTreeMap::from([tiering::variable(&stage)]);
    (1..=3).for_each(|id| stage.cluster.broker_mut(id).set_variables(store.clone()));
    start(&mut stage, &[1, 2, 3]);
    wait_until_held(&stage, &[1, 2, 3], "remote.storage.enable").await;
    let preview = succeed(&stage, "cluster finalize-upgrade --dry-run").stderr;
    assert!(preview.contains("delete their local data") && preview.contains("tiered"), "{preview}");
    wait_until_held(&stage, &[1, 2, 3], "raised from 14 to 26").await;
    succeed(&stage, "cluster finalize-upgrade -y");
    stage.start_all().await;
    assert_eq!(level(&stage), 26);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released binary in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn a_roll_from_below_level_26_is_refused_and_changes_nothing() {
    let mut mixed = Mixed::prepare("").await;
    LEVEL_20.install(&mixed.stage);
    mixed.stage.start_all().await;
    let broker = mixed.stage.cluster.broker_mut(1);
    broker.stop(WAIT_MAX).await.unwrap();
    let before = contents(broker.data_dir());

    mixed.install(Path::new(BINARY));
    let broker = mixed.stage.cluster.broker_mut(1);
    broker.start().unwrap();
    assert!(!broker.exited(WAIT_MAX).await.unwrap().success());
    assert!(broker.log_tail().contains("stop all brokers"), "{}", broker.log_tail());
    assert!(contents(broker.data_dir()) == before);

    mixed.stage.cluster.stop_all(WAIT_MAX).await.unwrap();
    mixed.stage.start_all().await;
    LEVEL_20.check(&mixed.stage);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released binary in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn the_raise_waits_for_a_broker_that_has_started_the_old_binary() {
    let mut mixed = Mixed::prepare("").await;
    LEVEL_14.install(&mixed.stage);
    mixed.install(Path::new(BINARY));
    start(&mut mixed.stage, &[1, 2]);
    wait_until_held(&mixed.stage, &[1, 2], "broker 3 must be started").await;
    mixed.install(&released());
    start(&mut mixed.stage, &[3]);
    wait_until_ready(&mut mixed.stage, &[3]).await;
    // Any broker may respond.
    for _ in 0..10 {
        refuse(&mixed.stage, "cluster finalize-upgrade -y --without 3", "running an older version");
        let health = tidelog(&mixed.stage, "cluster health");
        assert!(health.code != 0 && health.stdout.contains("must be started"), "{health:#?}");
    }
    wait_until_held(&mixed.stage, &[1, 2], "raised from 14 to 26").await;

    mixed.stage.cluster.broker_mut(3).stop(WAIT_MAX).await.unwrap();
    mixed.start_with(Path::new(BINARY)).await;
    LEVEL_14.check(&mixed.stage);
}
