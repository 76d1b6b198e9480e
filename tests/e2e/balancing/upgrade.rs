//! The balancer in a cluster that a release has formed.

use std::path::Path;

use super::{assignments, has_warning, of_brokers, tidelog};
use crate::command::BINARY;
use crate::stage::{WAIT_MAX, until};
use crate::upgrade::Mixed;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released binary in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn an_upgraded_cluster_moves_nothing_until_the_balancer_is_turned_on() {
    let mut mixed = Mixed::start("").await;
    mixed.tidelog(&["topic", "create", "more", "-p", "9"]);
    mixed.stage.join().await;
    let before = assignments(&mixed.stage);
    for id in 1..=4 {
        mixed.wait_until_dispensable(id);
        mixed.stage.cluster.broker_mut(id).stop(WAIT_MAX).await.unwrap();
        mixed.start_with(Path::new(BINARY)).await;
    }
    mixed.wait_until_dispensable(1);
    mixed.tidelog(&["cluster", "finalize-upgrade", "-y"]);
    let stage = &mixed.stage;
    tidelog(stage, "cluster config --set balancer.stable_for=1s").succeeded();
    until("health says so", async || has_warning(stage, "the balancer is off")).await;
    // Nothing shows that a review has chosen no move, so wait for several.
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    assert_eq!(assignments(stage), before);

    tidelog(stage, "cluster config --set balancer.mode=on").succeeded();
    until("the replicas are even", async || of_brokers(stage, "replicas") == [9; 4]).await;
}
