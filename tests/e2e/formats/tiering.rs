//! A tiered topic that was deleted and restored, and the bucket. Each sample holds such a topic twice:
//! in snapshots under the name [`IN_SNAPSHOT`], and in log entries under [`IN_LOG`].

use std::path::{Path, PathBuf};

use super::copy;
use super::events::out;
use crate::stage::Stage;

/// The topic that is written before the last snapshots.
pub(super) const IN_SNAPSHOT: &str = "tiered-in-snapshot";
/// The topic that is written after them.
pub(super) const IN_LOG: &str = "tiered-in-log";

pub(super) fn bucket(stage: &Stage) -> PathBuf {
    stage.dir().join("bucket")
}

/// Creates a stage's bucket, and returns the variable by which a broker finds it.
pub(super) fn variable(stage: &Stage) -> (String, String) {
    std::fs::create_dir_all(bucket(stage)).unwrap();
    ("TIDELOG_REMOTE_URL".to_owned(), format!("file://{}", bucket(stage).display()))
}

/// Like [`variable`], with the bucket of a sample if it has one.
pub(super) fn copy_bucket(sample: &Path, stage: &Stage) -> Option<(String, String)> {
    copy(&Some(sample.join("bucket")).filter(|from| from.exists())?, &bucket(stage));
    Some(variable(stage))
}

pub(super) fn write(stage: &Stage, name: &str) {
    let fill = || {
        for _ in 0..2 {
            out(stage, &format!("produce {name}"), &"record ".repeat(600));
        }
        out(stage, &format!("partition move {name}/0:1 --evict"), "");
    };
    out(
        stage,
        &format!(
            "topic create {name} -c retention.ms=-1 -c segment.bytes=4096 -c remote.storage.enable=true"
        ),
        "",
    );
    fill();
    out(stage, &format!("topic delete {name} --yes"), "");
    out(stage, &format!("topic restore {name} --offset-gap 1000 --wait 2m"), "");
    fill();
}

/// Checks what [`write`] has stored under both names.
pub(super) fn check(stage: &Stage) {
    [IN_SNAPSHOT, IN_LOG].into_iter().for_each(|name| check_topic(stage, name));
}

/// Restores a new cluster from a sample's bucket. Its metadata may be too old for the last topic.
pub(super) async fn check_restore(sample: &Path) {
    let mut stage = Stage::with(1, |_| ()).await;
    let variables = copy_bucket(sample, &stage).into_iter().collect();
    stage.cluster.broker_mut(1).set_variables(variables);
    stage.start_all().await;
    out(&stage, "cluster restore --yes --wait 2m", "");
    check_topic(&stage, IN_SNAPSHOT);
}

fn check_topic(stage: &Stage, name: &str) {
    assert_eq!(out(stage, &format!("consume {name} --until end -f %o,"), ""), "0,1,1002,1003,");
    out(stage, &format!("remote check {name} --read"), "");
}
