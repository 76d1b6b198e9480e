//! Clusters in which some brokers run a release, and the others this build.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::command::{BINARY, Ended, run, run_command};
use crate::stage::{PARTITIONS, Stage, TOPIC, WAIT_MAX, acks_go_on};
use crate::witness::Witness;

/// The binary of the previous release, which `.ci/full upgrade` builds.
pub(crate) fn released() -> PathBuf {
    std::env::var_os("TIDELOG_E2E_RELEASED").expect("TIDELOG_E2E_RELEASED is set").into()
}

/// Three brokers that start whichever binary was installed last.
pub(crate) struct Mixed {
    pub(crate) stage: Stage,
    installed: PathBuf,
    _dir: TempDir,
}

impl Mixed {
    /// Starts the release on all brokers, and creates the topic.
    async fn start(settings: &str) -> Self {
        let mut mixed = Self::prepare(settings).await;
        mixed.stage.start_all().await;
        mixed.stage.create_topic().await;
        mixed
    }

    /// Installs the release, and starts no broker.
    pub(crate) async fn prepare(settings: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let installed = dir.path().join("tidelog");
        symlink(released(), &installed).unwrap();
        let stage = Stage::with(3, |setup| {
            setup.binary.clone_from(&installed);
            setup.settings = settings.parse().unwrap();
        })
        .await;
        Self { stage, installed, _dir: dir }
    }

    pub(crate) fn install(&self, binary: &Path) {
        std::fs::remove_file(&self.installed).unwrap();
        symlink(binary, &self.installed).unwrap();
    }

    /// Starts the brokers that are down with `binary`.
    pub(crate) async fn start_with(&mut self, binary: &Path) {
        self.install(binary);
        self.stage.start_all().await;
    }

    fn tidelog(&self, args: &[&str]) -> Ended {
        let bootstrap = self.stage.cluster.bootstrap().join(",");
        run(&[args, &["-b", &bootstrap]].concat()).succeeded()
    }

    fn wait_until_dispensable(&self, id: u32) {
        self.tidelog(&["cluster", "can-stop", &id.to_string(), "--wait", "1m"]);
    }

    fn lead_a_partition(&self, id: u32) {
        self.wait_until_dispensable(id % 3 + 1);
        let partition = format!("{TOPIC}/{}", id % PARTITIONS);
        self.tidelog(&["partition", "transfer-leader", &partition, "--to", &id.to_string()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released binary in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn a_rolling_upgrade_from_a_release_loses_nothing() {
    let (old, new) = (&*released(), Path::new(BINARY));
    let mut mixed = Mixed::start("").await;
    let (load, acks) = mixed.stage.load().await;
    let witness = Witness::start(&mixed.stage.cluster.bootstrap()).await;

    // Broker 1 is rolled back once, which must work until the upgrade is finalized.
    for (id, binary) in [(1, new), (1, old), (1, new), (2, new), (3, new)] {
        acks_go_on(&load, 200).await;
        mixed.wait_until_dispensable(id);
        mixed.stage.cluster.broker_mut(id).stop(WAIT_MAX).await.unwrap();
        mixed.start_with(binary).await;
        // Each version must lead followers of the other.
        mixed.lead_a_partition(id);
        mixed.tidelog(&["consume", TOPIC, "-g", "billing", "-n", "10"]);
        mixed.tidelog(&["cluster", "health", "--exit-when-healthy"]);
    }
    mixed.tidelog(&["cluster", "finalize-upgrade", "-y"]);
    acks_go_on(&load, 200).await;
    mixed.stage.audit_with(load, &acks, witness).await;
}

/// A failover overrides the dead leader's lease. Here the lease outlasts the test, so each version
/// must understand that part of the other's vote request.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released binary in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn brokers_of_two_versions_fail_over_without_waiting_for_a_lease() {
    let (old, new) = (&*released(), Path::new(BINARY));
    let mut mixed = Mixed::start("[raft]\nelection_min = '60s'\nelection_max = '120s'").await;
    let (load, acks) = mixed.stage.load().await;
    // The broker after the dead one campaigns first. In the second round an old broker asks a new
    // one for its vote, and in the third a new broker asks an old one.
    for (id, binary) in [(1, new), (2, old), (3, new), (2, new)] {
        mixed.lead_a_partition(id);
        mixed.wait_until_dispensable(id);
        mixed.stage.cluster.broker_mut(id).kill().unwrap();
        acks_go_on(&load, 2_000).await;
        mixed.start_with(binary).await;
    }
    mixed.stage.audit(load, &acks).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released binary in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn the_compiled_client_of_the_release_works_with_this_build() {
    let stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let old = |line: &str, input: &[u8]| {
        let mut command = Command::new(released());
        command.args(line.split(' ')).args(["-b", &bootstrap]).env("TIDELOG_CONFIG", "/nowhere");
        run_command(command, input).succeeded().stdout
    };
    old("demo --existing --records 5000", b"");
    old("produce orders -p 0", b"first\nsecond\n");
    old("group seek billing --topic orders --to start --yes", b"");
    assert_eq!(old("consume orders -g billing -n 2", b""), "first\nsecond\n");
    old("queue create jobs", b"");
    old("queue send jobs delayed --delay 1s", b"");
    assert_eq!(old("queue receive jobs --wait 30s", b""), "delayed\n");
    old("topic create users -c cleanup.policy=compact -c key.index=true", b"");
    old("produce users -k ada", b"one\n");
    assert_eq!(old("key get users ada", b""), "one\n");
    old("cluster health --exit-when-healthy", b"");
}
