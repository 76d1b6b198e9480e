//! A rolling upgrade from the last release to this build, under load.

use std::os::unix::fs::symlink;
use std::path::Path;

use crate::command::{BINARY, run};
use crate::stage::{PARTITIONS, Stage, TOPIC, WAIT_MAX, acks_go_on};
use crate::witness::Witness;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binary in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn a_rolling_upgrade_from_the_last_release_loses_nothing() {
    let released = std::env::var_os("TIDELOG_E2E_RELEASED").expect("TIDELOG_E2E_RELEASED is set");
    let (old, new) = (Path::new(&released), Path::new(BINARY));
    let dir = tempfile::tempdir().unwrap();
    let installed = dir.path().join("tidelog");
    symlink(old, &installed).unwrap();
    let mut stage = Stage::with(3, |setup| setup.binary.clone_from(&installed)).await;
    stage.start_all().await;
    stage.create_topic().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let tidelog = |args: &[&str]| run(&[args, &["-b", &bootstrap]].concat()).succeeded();
    let (load, acks) = stage.load().await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;

    // Broker 1 is rolled back once, which must work until the upgrade is finalized.
    for (id, binary) in [(1, new), (1, old), (1, new), (2, new), (3, new)] {
        acks_go_on(&load, 200).await;
        tidelog(&["cluster", "can-stop", &id.to_string(), "--wait", "1m"]);
        stage.cluster.broker_mut(id).stop(WAIT_MAX).await.unwrap();
        std::fs::remove_file(&installed).unwrap();
        symlink(binary, &installed).unwrap();
        stage.start_all().await;
        // Each version must lead followers of the other.
        tidelog(&["cluster", "can-stop", &(id % 3 + 1).to_string(), "--wait", "1m"]);
        let partition = format!("{TOPIC}/{}", id % PARTITIONS);
        tidelog(&["partition", "transfer-leader", &partition, "--to", &id.to_string()]);
        tidelog(&["consume", TOPIC, "-g", "billing", "-n", "10"]);
    }
    tidelog(&["cluster", "finalize-upgrade", "-y"]);
    acks_go_on(&load, 200).await;
    stage.audit_with(load, &acks, witness).await;
}
