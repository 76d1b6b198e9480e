//! A broker that has lost its disk returns under the same id.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use crate::command::{Ended, run, run_with};
use crate::stage::{PARTITIONS, Stage, TOPIC, WAIT_MAX, acks_go_on, until};
use crate::witness::Witness;

const PACE: (usize, Duration) = (40, Duration::from_millis(1));

fn at(stage: &Stage, broker: u32, args: &[&str]) -> Ended {
    let address = stage.cluster.broker(broker).ports().client_address();
    run(&[args, &["-b", &address]].concat())
}

fn produce(stage: &Stage, topic: &str, value: &str) {
    let brokers = stage.cluster.bootstrap().join(",");
    run_with(&["produce", topic, "-k", value, "-b", &brokers], value.as_bytes()).succeeded();
}

/// The health as `broker` sees it, whatever the exit code.
fn health(stage: &Stage, broker: u32) -> Value {
    let report = at(stage, broker, &["cluster", "health", "-o", "json"]);
    serde_json::from_str::<Value>(&report.stdout).map_or(Value::Null, |it| it["item"].clone())
}

/// Waits until the health of `broker` has advice with `words` for each of the `wiped` brokers.
async fn until_advised(stage: &Stage, broker: u32, wiped: &[u32], words: &str) {
    until("health names the wiped brokers", async || {
        let replacements = health(stage, broker)["replacements"].as_array().cloned();
        let is_advised = |it: &&Value| it["advice"].as_str().unwrap().contains(words);
        let advised = replacements.iter().flatten().filter(is_advised);
        advised.map(|it| it["broker"].as_u64().unwrap() as u32).eq(wiped.iter().copied())
    })
    .await;
}

async fn until_healthy(stage: &Stage, broker: u32) {
    until("the cluster is healthy", async || health(stage, broker)["healthy"] == true).await;
}

async fn until_logged(stage: &Stage, broker: u32, words: &str) {
    let log = stage.cluster.broker(broker).log();
    until(words, async || fs::read_to_string(log).unwrap().contains(words)).await;
}

/// Kills the brokers, moves their data directories aside, and starts them again.
fn wipe(stage: &mut Stage, brokers: &[u32]) {
    stage.cluster.kill_many(brokers).unwrap();
    for id in brokers {
        let aside = stage.dir().join(format!("lost-{id}"));
        _ = fs::remove_dir_all(&aside);
        fs::rename(stage.cluster.broker(*id).data_dir(), aside).unwrap();
    }
    for id in brokers {
        stage.cluster.broker_mut(*id).start().unwrap();
    }
}

/// Restarts a broker with the data directory that [`wipe`] moved aside.
fn restore(stage: &mut Stage, id: u32) {
    stage.cluster.broker_mut(id).kill().unwrap();
    let data = stage.cluster.broker(id).data_dir();
    fs::remove_dir_all(data).unwrap();
    fs::rename(stage.dir().join(format!("lost-{id}")), data).unwrap();
    stage.cluster.broker_mut(id).start().unwrap();
}

fn has_identity(stage: &Stage, id: u32) -> bool {
    stage.cluster.broker(id).data_dir().join("node.toml").exists()
}

/// Three ready brokers with `replicas.auto_replace`.
async fn automatic() -> Stage {
    let mut stage = Stage::new().await;
    for id in 1..=3 {
        let variables = [("TIDELOG_REPLICAS_AUTO_REPLACE".to_owned(), "true".to_owned())];
        stage.cluster.broker_mut(id).set_variables(variables.into());
    }
    stage.start_all().await;
    stage.create_topic().await;
    stage
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_replaces_a_broker_under_load_and_its_old_disk_stays_out() {
    let mut stage = Stage::ready().await;
    let (load, acks) = stage.load_at(PACE).await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    acks_go_on(&load, 50).await;
    at(&stage, 1, &["cluster", "replace", "2", "-y"]).refused(1, &["is running and has its data"]);
    stage.cluster.broker_mut(2).kill().unwrap();
    until("it is down", async || health(&stage, 1)["dead_brokers"][0] == 2).await;
    at(&stage, 1, &["cluster", "replace", "2", "-y"]).refused(1, &["empty data directory first"]);

    wipe(&mut stage, &[2]);
    until_advised(&stage, 1, &[2], "run `tidelog cluster replace 2`").await;
    assert!(!has_identity(&stage, 2), "nothing is replaced without an approval");
    let advice = ["broker 2 is waiting for its disk", "BROKER_WIPED", "another broker"];
    at(&stage, 2, &["topic", "list"]).refused(1, &advice);
    let released = at(&stage, 2, &["cluster", "pre-stop", "2", "-o", "json"]).item();
    assert_eq!(released["reason"], "broker 2 has lost its data");
    at(&stage, 1, &["cluster", "replace", "2"]).refused(2, &["old disk can never", "pass -y"]);
    let replace = ["cluster", "replace", "2", "-y", "--wait", "60s", "-o", "json"];
    for _repeated in 0..2 {
        let replaced = at(&stage, 3, &replace).item();
        assert_eq!((&replaced["incarnation"], &replaced["refilled"]), (&2.into(), &true.into()));
    }

    // Every quorum now needs the new incarnation.
    stage.cluster.broker_mut(1).kill().unwrap();
    acks_go_on(&load, 50).await;
    at(&stage, 2, &["topic", "create", "later", "-r", "2"]).succeeded();
    stage.start_all().await;
    until_healthy(&stage, 1).await;

    restore(&mut stage, 2);
    stage.cluster.broker_mut(2).exited(WAIT_MAX).await.unwrap();
    let log = stage.cluster.broker(2).log_tail();
    assert!(log.contains("or replaced after losing this data directory"), "{log}");
    acks_go_on(&load, 50).await;
    stage.audit_with(load, &acks, witness).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_does_not_mistake_a_broker_that_has_just_failed_for_a_running_one() {
    let mut stage = Stage::ready().await;
    for incarnation in [2, 3] {
        let replace =
            ["cluster", "replace", "2", "-y", "--detach", "--timeout", "5s", "-o", "json"];
        // A frozen broker counts as live until its probe times out.
        stage.cluster.broker_mut(2).pause().unwrap();
        let refused = at(&stage, 1, &replace);
        assert!(refused.code != 0 && !refused.stderr.contains("is running"), "{refused:?}");

        wipe(&mut stage, &[2]);
        until("it is admitted", async || at(&stage, 1, &replace).code == 0).await;
        until_healthy(&stage, 1).await;
        until_healthy(&stage, 2).await;
        assert_eq!(at(&stage, 1, &replace).item()["incarnation"], incarnation);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_replaces_every_broker_in_turn_and_all_data_remains() {
    let mut stage = automatic().await;
    let (load, acks) = stage.load_at(PACE).await;
    at(&stage, 1, &["topic", "create", "state", "--config", "cleanup.policy=compact"]).succeeded();
    produce(&stage, "state", "kept");
    at(&stage, 1, &["consume", "state", "-g", "readers", "--from", "earliest", "-n", "1"])
        .succeeded();
    at(&stage, 1, &["queue", "create", "jobs"]).succeeded();
    at(&stage, 1, &["queue", "send", "jobs", "work"]).succeeded();
    let export = |stage: &Stage, name: &str| {
        let file = stage.dir().join(name).display().to_string();
        at(stage, 1, &["topic", "export", "state", "--to", &file, "--groups"]).succeeded();
        file
    };
    let before = export(&stage, "before.jsonl");

    for id in [1, 2, 3] {
        acks_go_on(&load, 20).await;
        wipe(&mut stage, &[id]);
        stage.start_all().await;
        until_healthy(&stage, id).await;
    }
    stage.cluster.kill_all().unwrap();
    stage.start_all().await;

    let state = at(&stage, 1, &["consume", "state", "--from", "earliest", "-n", "1"]).succeeded();
    assert!(state.stdout.contains("kept"), "{}", state.stdout);
    for (file, copy) in [(before, "before"), (export(&stage, "after.jsonl"), "after")] {
        at(&stage, 2, &["topic", "import", &file, "--into", copy]).succeeded();
        let read = at(&stage, 3, &["consume", copy, "--until", "end"]).succeeded();
        assert_eq!(read.stdout, "kept\n", "the backup from {copy} the replacements");
    }
    produce(&stage, "state", "unread");
    let unread = at(&stage, 1, &["consume", "state", "-g", "readers", "-n", "1"]).succeeded();
    assert_eq!(unread.stdout, "unread\n", "the group resumes at its committed offset");
    let job = at(&stage, 1, &["queue", "receive", "jobs", "-n", "1"]).succeeded();
    assert!(job.stdout.contains("work"), "{}", job.stdout);
    stage.audit(load, &acks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_lost_disks_of_three_wait_for_an_unsafe_recovery() {
    let mut stage = automatic().await;
    at(&stage, 1, &["topic", "create", "empty"]).succeeded();
    let (load, acks) = stage.load_at(PACE).await;
    acks_go_on(&load, 50).await;
    stage.finish(load).await;
    // Broker 3 must hold every acked record, or the recovery would rightly lose some.
    at(&stage, 3, &["cluster", "can-stop", "1", "--wait", "60s"]).succeeded();

    wipe(&mut stage, &[1, 2]);
    until_advised(&stage, 3, &[1, 2], "unsafe-recover --all --from 3 --dry-run").await;
    until_logged(&stage, 1, "cannot ask the controller").await;
    let log = fs::read_to_string(stage.cluster.broker(1).log()).unwrap();
    assert!(log.lines().all(|line| line.matches("cannot ask").count() < 3), "{log}");
    // A survivor that restarts without a quorum gives the same advice.
    stage.cluster.broker_mut(3).kill().unwrap();
    stage.cluster.broker_mut(3).start().unwrap();
    until_advised(&stage, 3, &[1, 2], "unsafe-recover --all --from 3 --dry-run").await;
    // An empty broker's report must not hide the survivor's, whichever broker is asked first.
    let brokers = stage.cluster.bootstrap().join(",");
    for _ in 0..10 {
        let report = run(&["cluster", "health", "-b", &brokers]).stdout;
        assert!(report.contains("unsafe-recover --all --from 3"), "{report}");
    }
    assert!(!has_identity(&stage, 1) && !has_identity(&stage, 2));

    let recover = ["partition", "unsafe-recover", "--all", "--from", "3", "--lost", "1,2", "-y"];
    let report = at(&stage, 3, &recover).succeeded().stdout;
    assert!(report.contains("empty/0\t0\t0\t-\trecovered"), "{report}");
    stage.start_all().await;
    until_healthy(&stage, 3).await;
    at(&stage, 1, &["cluster", "can-stop", "3", "--wait", "60s"]).succeeded();
    stage.cluster.broker_mut(3).kill().unwrap();
    stage.audit_acks(&acks).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_disk_that_is_lost_during_a_refill_can_be_recovered_from() {
    let mut stage = Stage::new().await;
    for id in 1..=3 {
        let variables = [("TIDELOG_REPLICAS_MOVE_RATE_MAX".to_owned(), "64KiB".to_owned())];
        stage.cluster.broker_mut(id).set_variables(variables.into());
    }
    stage.start_all().await;
    at(&stage, 1, &["topic", "create", "large"]).succeeded();
    let lines = format!("{}\n", "x".repeat(1_000)).repeat(20_000);
    let brokers = stage.cluster.bootstrap().join(",");
    run_with(&["produce", "large", "-b", &brokers], lines.as_bytes()).succeeded();
    wipe(&mut stage, &[2]);
    until_advised(&stage, 1, &[2], "run `tidelog cluster replace 2`").await;
    at(&stage, 1, &["cluster", "replace", "2", "-y", "--detach"]).succeeded();
    until_advised(&stage, 1, &[2], "has yet to copy 1 of its replicas").await;

    // The voters of the partition are now the two lost disks and broker 1.
    stage.cluster.broker_mut(3).kill().unwrap();
    until("it is down", async || health(&stage, 1)["dead_brokers"][0] == 3).await;
    let recover = ["partition", "unsafe-recover", "--all", "--from", "1", "--lost", "3", "-y"];
    let recovered = at(&stage, 1, &recover).succeeded();
    assert!(recovered.stdout.contains("large/0"), "{}", recovered.stdout);
    let read = at(&stage, 1, &["consume", "large", "--until", "end"]).succeeded();
    assert_eq!(read.stdout.len(), lines.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_quorum_blocks_the_replacement() {
    let mut stage = automatic().await;
    for (topic, factor, brokers) in [("single", "1", "2"), ("pair", "2", "2,3")] {
        at(&stage, 1, &["topic", "create", topic, "-r", factor]).succeeded();
        produce(&stage, topic, "only");
        let target = format!("{topic}/0:{brokers}");
        at(&stage, 1, &["partition", "move", &target, "--wait", "60s"]).succeeded();
    }
    wipe(&mut stage, &[2]);
    until_logged(&stage, 2, "pair/0 would have no quorum without it").await;
    let forced = ["cluster", "replace", "2", "-y", "--force", "--wait", "60s"];
    at(&stage, 1, &forced).refused(1, &["pair/0 would have no quorum", "unsafe-recover"]);

    // The disk was only not mounted, and nothing is lost.
    restore(&mut stage, 2);
    let read = at(&stage, 1, &["consume", "single", "--from", "earliest", "-n", "1"]).succeeded();
    assert!(read.stdout.contains("only"), "{}", read.stdout);

    at(&stage, 1, &["topic", "delete", "pair", "-y"]).succeeded();
    wipe(&mut stage, &[2]);
    until_logged(&stage, 2, "no other broker has a replica of single/0").await;
    at(&stage, 1, &["cluster", "replace", "2", "-y"]).refused(1, &["single/0", "--force"]);
    at(&stage, 1, &forced).succeeded();
    assert_eq!(health(&stage, 1)["leaderless"], serde_json::json!(["single/0"]));
    at(&stage, 1, &["topic", "delete", "single", "-y"]).succeeded();
    until_healthy(&stage, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_initial_brokers_form_no_cluster_beside_the_brokers_that_joined_later() {
    let mut stage = Stage::ready().await;
    for _ in 0..2 {
        stage.join().await;
    }
    // The wait for survivors must not depend on how busy the machine is.
    let variables = [("TIDELOG_RAFT_BOOTSTRAP_WAIT".to_owned(), "60s".to_owned())];
    stage.cluster.broker_mut(1).set_variables(variables.into());
    wipe(&mut stage, &[1, 2, 3]);
    for id in 1..=3 {
        until_logged(&stage, id, "its disk was wiped or is not mounted").await;
    }
    until_advised(&stage, 4, &[1, 2, 3], "cannot be replaced without a quorum").await;
    assert!((1..=3).all(|id| !has_identity(&stage, id)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_with_an_unchanged_list_and_outlives_the_disk_of_its_only_founder() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    let founder = fs::read_to_string(stage.cluster.broker(1).config()).unwrap();
    let list = founder.lines().find(|line| line.starts_with("initial_brokers")).unwrap();
    for _ in 0..2 {
        let id = stage.cluster.join().unwrap();
        let path = stage.cluster.broker(id).config();
        let config = fs::read_to_string(path).unwrap();
        let seeds = config.lines().find(|line| line.starts_with("seeds")).unwrap();
        fs::write(path, config.replace(seeds, list)).unwrap();
        stage.start_all().await;
    }
    stage.create_topic().await;
    let (load, acks) = stage.load_at(PACE).await;
    acks_go_on(&load, 20).await;
    at(&stage, 2, &["cluster", "can-stop", "1", "--wait", "60s"]).succeeded();

    let variables = [("TIDELOG_RAFT_BOOTSTRAP_WAIT".to_owned(), "60s".to_owned())];
    stage.cluster.broker_mut(1).set_variables(variables.into());
    wipe(&mut stage, &[1]);
    until_advised(&stage, 2, &[1], "run `tidelog cluster replace 1`").await;
    at(&stage, 2, &["cluster", "replace", "1", "-y", "--wait", "60s"]).succeeded();
    for partition in 0..PARTITIONS {
        at(
            &stage,
            1,
            &["partition", "transfer-leader", &format!("{TOPIC}/{partition}"), "--to", "1"],
        )
        .succeeded();
    }
    acks_go_on(&load, 20).await;
    stage.audit(load, &acks).await;
}
