//! A paused mirror with one copy, and one topic that has failed over. Each sample holds them twice: in
//! snapshots under the name [`IN_SNAPSHOT`], and in log entries under [`IN_LOG`].

use std::collections::BTreeMap;
use std::fs;

use tidelog_client::Offset;

use super::events::out;
use super::kafka;
use crate::stage::{Stage, until};

/// The mirror that is written before the last snapshots.
pub(super) const IN_SNAPSHOT: &str = "mirror-in-snapshot";
/// The mirror that is written after them.
pub(super) const IN_LOG: &str = "mirror-in-log";

/// The pattern of the topics that the mirrors leave out.
const EXCLUDED: &str = "scratch";

/// The cluster that is mirrored while a sample is written.
pub(super) struct Source(Stage);

impl Source {
    pub(super) async fn start() -> Self {
        let mut stage = Stage::with(1, |_| ()).await;
        let file = format!("bootstrap = ['{}']", kafka::enable(&mut stage, BTreeMap::new()));
        stage.start_all().await;
        for name in [IN_SNAPSHOT, IN_LOG] {
            fs::write(stage.dir().join(format!("{name}.toml")), &file).unwrap();
        }
        Self(stage)
    }

    /// The variable by which a broker finds this source.
    pub(super) fn variable(&self) -> (String, String) {
        ("TIDELOG_MIRROR_SOURCES_DIR".to_owned(), self.0.dir().display().to_string())
    }
}

pub(super) async fn write(stage: &Stage, Source(source): &Source, name: &str) {
    let configs = "-c retention.ms=-1 -c segment.bytes=4096";
    out(source, &format!("topic create {name} {name}.copy {name}.own {configs}"), "");
    out(stage, &format!("topic create {name}.own"), "");
    out(stage, &format!("mirror create {name} --topics {name}.* --exclude {EXCLUDED}"), "");
    let mirror = stage.client().await.mirror(name);
    let await_log = async |start, end| {
        until("the copy follows", async || {
            let topics = mirror.status().await.unwrap().topics;
            topics.len() == 2 && topics[0].partitions[0].log == Some(Offset(start)..Offset(end))
        })
        .await;
    };
    // Delete the segment with the write mode, so that the partition's snapshot has it.
    for end in 1..=4 {
        out(source, &format!("produce {name}"), &"record ".repeat(450));
        await_log(0, end).await;
    }
    out(source, &format!("topic trim {name} --before 3 --yes"), "");
    await_log(3, 4).await;
    out(stage, &format!("mirror failover {name} {name} --offset-gap 1000 --yes"), "");
    out(stage, &format!("mirror pause {name}"), "");
    out(stage, &format!("topic config {name} --set leader.racks=a,b"), "");
    out(stage, &format!("topic mode {name} --read-only --yes"), "");
}

/// Checks what [`write`] has stored since feature level 26.
pub(super) fn check_reports(stage: &Stage) {
    for name in [IN_SNAPSHOT, IN_LOG] {
        let status = out(stage, &format!("mirror status {name}"), "");
        assert!(status.contains(&format!("(except {EXCLUDED})")), "{status}");
        assert!(status.contains("complete to 20"), "{status}");
    }
}

/// Checks what [`write`] has stored under both names. `expected` lists the topics of the sample.
pub(super) fn check(stage: &Stage, expected: &str) {
    for name in [IN_SNAPSHOT, IN_LOG] {
        let status = out(stage, &format!("mirror status {name}"), "");
        assert!(status.contains(&format!("{name}\tread-only")), "{status}");
        assert!(status.contains(&format!("{name}.copy\tpaused")), "{status}");
        let has_ledger = expected.contains(&format!("{name}.own"));
        assert_eq!(status.contains(&format!("{name}.own is not copied")), has_ledger, "{status}");
        assert!(out(stage, &format!("topic config {name}"), "").contains("leader.racks\ta,b"));
        out(stage, &format!("topic mode {name} --writable --yes"), "");
        out(stage, &format!("produce {name}"), "new");
        assert_eq!(
            out(stage, &format!("consume {name} --from -2 --until end -f %o,"), ""),
            "3,1004,"
        );
    }
}
