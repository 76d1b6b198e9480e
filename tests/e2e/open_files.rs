//! A broker keeps serving when it hosts more replicas than it may open files.

use std::fs;

use crate::command::{run, run_with};
use crate::stage::Stage;

const PARTITIONS: usize = 150;

#[tokio::test(flavor = "multi_thread")]
async fn more_partitions_than_file_descriptors_are_served_also_after_a_restart() {
    let limited = ["sh", "-c", r#"ulimit -n 128 && exec "$0" "$@""#].map(Into::into);
    let mut stage = Stage::with(1, |setup| setup.launchers = vec![limited.into()]).await;
    stage.start_all().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let tidelog = |args: &[&str]| run(&[args, &["-b", &bootstrap]].concat()).succeeded().stdout;
    let write_everywhere = || {
        let line = |partition| format!("{{\"partition\":{partition},\"value\":\"v\"}}\n");
        let lines: String = (0..PARTITIONS).map(line).collect();
        run_with(&["produce", "wide", "--json", "-b", &bootstrap], lines.as_bytes()).succeeded();
    };
    let records = || tidelog(&["consume", "wide", "--until", "end"]).lines().count();

    tidelog(&["topic", "create", "wide", "-p", &PARTITIONS.to_string(), "--timeout", "60s"]);
    write_everywhere();
    assert_eq!(records(), PARTITIONS);

    stage.cluster.kill_all().unwrap();
    stage.start_all().await;
    write_everywhere();
    assert_eq!(records(), 2 * PARTITIONS);
    tidelog(&["topic", "delete", "wide", "--yes"]);
    let log = fs::read_to_string(stage.cluster.broker(1).log()).unwrap();
    assert_eq!(log.matches("open file limit reached").count(), 2, "one warning per start: {log}");
    assert!(!log.contains("Too many open files"), "{log}");
}
