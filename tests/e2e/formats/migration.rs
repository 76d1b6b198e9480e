//! Upgrades a cluster whose queues a release has filled, and finalizes the upgrade.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use tidelog_client::queue::{Action, Outcome};
use tidelog_client::{Record, Timestamp};

use crate::command::{BINARY, run_command};
use crate::stage::{WAIT_MAX, until};
use crate::upgrade::{Mixed, released};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a released binary with queues in TIDELOG_E2E_RELEASED; .ci/full builds it"]
async fn queues_leases_dead_letters_and_backups_of_a_release_open_whole() {
    let mut mixed = Mixed::start("").await;
    let (folder, bootstrap) =
        (tempfile::tempdir().unwrap(), mixed.stage.cluster.bootstrap().join(","));
    let backup = folder.path().join("backup").display().to_string();
    let old = |args: &[&str]| {
        let mut command = Command::new(released());
        command.args(args).args(["-b", &bootstrap]).env("TIDELOG_CONFIG", "/nowhere");
        run_command(command, b"").succeeded()
    };
    let client = mixed.stage.client().await;
    let jobs = client.queue("jobs");
    old(&["queue", "create", "jobs", "--ttl", "1h", "--lease", "1h"]);
    old(&["queue", "create", "tap", "--topic", "jobs", "--no-dead-letter-queue"]);
    old(&["queue", "send", "jobs", "acked", "rejected", "leased"]);
    old(&["queue", "receive", "jobs"]);
    old(&["queue", "receive", "jobs", "--then", "reject"]);
    let leased = jobs.receive(1, Duration::from_secs(30)).await.unwrap().remove(0);
    old(&["queue", "send", "jobs", "delayed", "--delay", "1h"]);
    // By its timestamp, this record has five minutes left.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let late = Record::to("jobs").value("late").timestamp(Timestamp(now - 55 * 60_000));
    client.producer().build().await.unwrap().send(late).await.unwrap();
    old(&["queue", "send", "jobs", "ready"]);
    let is_dead = async || client.queue("jobs.dlq").describe().await.unwrap().unfinished() == 1;
    until("the dead letter is written", is_dead).await;
    old(&["topic", "export", "jobs", "--to", &backup]);

    for id in 1..=3 {
        mixed.wait_until_dispensable(id);
        mixed.stage.cluster.broker_mut(id).stop(WAIT_MAX).await.unwrap();
        mixed.start_with(Path::new(BINARY)).await;
        mixed.tidelog(&["cluster", "health", "--exit-when-healthy"]);
    }
    mixed.tidelog(&["cluster", "finalize-upgrade", "-y"]);

    let receive =
        |queue| mixed.tidelog(&["queue", "receive", queue, "-n", "9", "--wait", "3s"]).stdout;
    assert!(mixed.tidelog(&["topic", "config", "jobs"]).stdout.contains("queue.protection"));
    let described = jobs.describe().await.unwrap();
    let progress = &described.partitions[0];
    assert_eq!((progress.ready, progress.leased, progress.delayed), (2, 1, 1), "{progress:?}");
    assert!(progress.drops.is_empty() && described.summary.unprotected_reason.is_none());
    assert_eq!(jobs.settle(leased.receipt, Action::Ack).await.unwrap(), Outcome::Applied);
    assert_eq!(jobs.redrive().await.unwrap(), 1);
    // From feature level 15 on, a queue remembers its dead letters, and a redrive revives the original
    // record. An older letter is appended as a new record.
    let has_level_15 =
        old(&["version", "-o", "json"]).item()["feature_levels"]["max"].as_u64() >= Some(15);
    let order = if has_level_15 { "rejected\nlate\nready\n" } else { "late\nready\nrejected\n" };
    assert_eq!(receive("jobs"), order);
    // Only level 15 records that the creator of a second queue was allowed to protect it.
    let tap = client.queue("tap").describe().await.unwrap().summary;
    assert_eq!(tap.unprotected_reason.is_none(), has_level_15);

    mixed.tidelog(&["topic", "import", &backup, "--into", "copy"]);
    assert!(mixed.tidelog(&["queue", "create", "copy"]).stdout.contains("protected\tyes"));
    assert_eq!(receive("copy"), "acked\nrejected\nleased\nlate\nready\n");
}
