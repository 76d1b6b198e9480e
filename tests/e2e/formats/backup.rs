//! A stored backup file of each format version from 2 on. It has a queue with its progress, and a
//! schema. The sample of version 1 is `golden.backup` in the command line's own tests.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tidelog_client::queue::Message;
use tidelog_client::schemas::SchemaId;

use super::{ask, home};
use crate::command::run;
use crate::stage::{Stage, WAIT_MAX};

const SCHEMA: &str = r#"{"type":"string"}"#;

/// A value that starts with the schema id 1.
const TYPED: &str = "\0\0\0\0\x01\x08text";

fn sample(version: u32) -> PathBuf {
    home().join(format!("backup-{version}.jsonl"))
}

fn latest_version() -> u32 {
    let versions = run(&["version"]).succeeded().stdout;
    versions.lines().find_map(|line| line.strip_prefix("backup\t")).unwrap().parse().unwrap()
}

fn out(stage: &Stage, command: &str) -> String {
    ask(stage, &Vec::from_iter(command.split(' ')), b"").stdout
}

async fn start() -> Stage {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    stage
}

/// With `UPDATE=1`, creates the sample of a new version.
#[tokio::test(flavor = "multi_thread")]
async fn a_stored_backup_restores_its_queue_and_its_schema() {
    let latest = latest_version();
    if !sample(latest).exists() && std::env::var_os("UPDATE").is_some() {
        write(&start().await, &sample(latest)).await;
    }
    for version in 2..=latest {
        let stage = start().await;
        let path = sample(version);
        let imported =
            ask(&stage, &["topic", "import", path.to_str().unwrap(), "-o", "jsonl"], b"");
        let schema = stage.client().await.schemas().by_id(SchemaId(1)).await.unwrap();
        assert_eq!(schema.subjects, ["jobs-value"]);
        let report: Value = serde_json::from_str(&imported.stdout).unwrap();
        assert_eq!(report["queues"], json!([{"name": "jobs", "namespace": ""}]));

        let described = stage.client().await.queue("jobs").describe().await.unwrap();
        assert_eq!(described.summary.unprotected_reason, None);
        assert_eq!(described.summary.settings.delivery_limit, Some(7));
        let progress = &described.partitions[0];
        assert_eq!((progress.ready, progress.delayed), (3, 1), "{progress:?}");
        let received = out(&stage, "queue receive jobs -n 3 --wait 30s");
        assert_eq!(received, "leased\nready\n\"text\"\n");
    }
}

async fn write(stage: &Stage, path: &Path) {
    ask(stage, &["schema", "register", "jobs-value", "-", "--type", "avro"], SCHEMA.as_bytes());
    out(stage, "queue create jobs --partitions 1 --delivery-limit 7 --lease 1h");
    out(stage, "queue send jobs acked leased ready");
    assert_eq!(out(stage, "queue receive jobs"), "acked\n");
    let client = stage.client().await;
    let jobs = client.queue("jobs");
    assert_eq!(jobs.receive(1, WAIT_MAX).await.unwrap().len(), 1);
    jobs.send(Message::new(TYPED)).await.unwrap();
    // The queue has not read this record, so its delay starts again with every import.
    out(stage, "queue send jobs delayed --delay 1h");
    ask(stage, &["topic", "export", "jobs", "--to", path.to_str().unwrap()], b"");
}
