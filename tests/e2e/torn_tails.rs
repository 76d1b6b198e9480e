//! A flipped bit in the leader's last write, which recovery cannot tell from a torn write.

use std::fs;
use std::path::Path;

use tidelog_client::{PartitionId, Record, TopicName};

use crate::command::{run, run_with};
use crate::stage::{Stage, TOPIC, WAIT_MAX, leader};

const ACKED: &str = "acked by two of three";

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_last_write_loses_no_acked_record() {
    let mut stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let client = stage.client().await;
    let producer = client.producer().build().await.unwrap();
    let topic: TopicName = TOPIC.parse().unwrap();
    let send = |value| producer.send(Record::to(&topic).partition(PartitionId(0)).value(value));
    send("first").await.unwrap();
    let corrupted = leader(&client, 0).await;
    let stale = corrupted % 3 + 1;
    let holder = stale % 3 + 1;

    stage.cluster.broker_mut(stale).kill().unwrap();
    send(ACKED).await.unwrap();
    stage.cluster.kill_many(&[corrupted, holder]).unwrap();
    flip_a_bit_of(ACKED, stage.cluster.broker(corrupted).data_dir());

    // These two are a majority, and neither has the record.
    for id in [corrupted, stale] {
        stage.cluster.broker_mut(id).start().unwrap();
    }
    stage.cluster.broker_mut(corrupted).ready(WAIT_MAX).await.unwrap();
    let produce = ["produce", TOPIC, "-p", "0", "--timeout", "5s", "-b", &bootstrap];
    let too_early = run_with(&produce, b"too early\n");

    stage.start_all().await;
    send("last").await.unwrap();
    let read = run(&["consume", TOPIC, "-p", "0", "--until", "end", "-b", &bootstrap]).succeeded();
    assert_eq!(read.stdout.lines().collect::<Vec<_>>(), ["first", ACKED, "last"]);
    assert_ne!(too_early.code, 0, "{too_early:#?}");
}

/// Flips one bit of `value` in the segment that holds it.
fn flip_a_bit_of(value: &str, data: &Path) {
    let dirs = fs::read_dir(data).unwrap().filter_map(|dir| fs::read_dir(dir.unwrap().path()).ok());
    let files = dirs.flatten().map(|file| file.unwrap().path());
    for segment in files.filter(|path| path.extension().is_some_and(|it| it == "log")) {
        let mut bytes = fs::read(&segment).unwrap();
        if let Some(at) = bytes.windows(value.len()).position(|it| it == value.as_bytes()) {
            bytes[at] ^= 1;
            return fs::write(&segment, bytes).unwrap();
        }
    }
    panic!("no segment below {} holds {value:?}", data.display());
}
