//! `tidelog cluster can-stop`: whether a broker can be stopped safely, and why not.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::command::{Ended, run, run_command, tidelog};
use crate::stage::{PARTITIONS, Stage, TOPIC};

fn can_stop(stage: &Stage, id: u32, more: &[&str]) -> Ended {
    let (bootstrap, id) = (stage.cluster.bootstrap().join(","), id.to_string());
    run(&[&["cluster", "can-stop", &id, "-b", &bootstrap, "-o", "json"], more].concat())
}

/// Runs `can-stop` with the broker id in `TIDELOG_BROKER_ID`.
fn can_stop_by_variable(stage: &Stage, id: &str) -> Ended {
    let bootstrap = stage.cluster.bootstrap().join(",");
    let mut command = tidelog(&["cluster", "can-stop", "-b", &bootstrap, "-o", "json"]);
    command.env("TIDELOG_BROKER_ID", id);
    run_command(command, b"")
}

#[test]
fn a_question_about_no_broker_says_how_one_is_named() {
    let ended = run(&["cluster", "can-stop"]);
    assert_eq!(ended.code, 2, "{ended:#?}");
    assert!(ended.stderr.contains("<ID>"), "{ended:#?}");
    let help = run(&["cluster", "can-stop", "--help"]).succeeded();
    assert!(help.stdout.contains("[env: TIDELOG_BROKER_ID"), "{help:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_needed_is_not_to_be_stopped() {
    let mut stage = Stage::ready().await;
    for id in 1..=3 {
        can_stop(&stage, id, &["--wait", "30s"]).succeeded();
    }

    stage.cluster.broker_mut(3).kill().unwrap();
    for id in [1, 2] {
        let told = can_stop(&stage, id, &[]);
        assert_eq!(told.code, 10, "{told:#?}");
        let told: Value = serde_json::from_str(&told.stdout).unwrap();
        let told = &told["item"];
        assert_eq!(told["can_stop"], false, "{told}");
        let risks = told["risks"].as_array().unwrap();
        let named: BTreeSet<&str> =
            risks.iter().map(|risk| risk["partition"].as_str().unwrap()).collect();
        let partitions = (0..PARTITIONS).map(|number| format!("{TOPIC}/{number}"));
        for expected in partitions.chain(["(metadata)".to_owned()]) {
            assert!(named.contains(expected.as_str()), "{expected} in {told}");
        }
        let reason = risks[0]["reason"].as_str().unwrap();
        assert!(reason.contains("needs 2 of 3 replicas"), "{told}");
    }
    // Stopping the broker that is already down is safe.
    can_stop(&stage, 3, &["--wait", "30s"]).succeeded();

    stage.start_all().await;
    for id in 1..=3 {
        can_stop(&stage, id, &["--wait", "30s"]).succeeded();
    }
    can_stop(&stage, 9, &[]).refused(1, &["no broker 9", "the cluster has brokers 1, 2, 3"]);

    let told = can_stop_by_variable(&stage, "2").item();
    assert_eq!((&told["broker"], &told["can_stop"]), (&Value::from(2), &Value::from(true)));
    can_stop_by_variable(&stage, "9").refused(1, &["no broker 9"]);
}
