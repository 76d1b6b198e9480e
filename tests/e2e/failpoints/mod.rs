//! Crashes brokers at failpoints under load: before, during and after every write, fsync, rename,
//! removal, ack, apply, vote and snapshot step. Brokers crash alone or all at once. Between
//! crashes, some steps fail with `EIO`, some disks are slow, and bits flip on one broker. An audit
//! follows each storm (series of crashes).
//!
//! `TIDELOG_E2E_ROUNDS=2100` sets the number of crashes; that many take over an hour. With
//! `TIDELOG_E2E_TALLY=FILE`, the counts are saved after each audit, so an interrupted run can
//! resume. Reuse the file only if the code has not changed.

mod storm;
mod tally;
mod traffic;

use std::path::PathBuf;
use std::{env, fs};

use crate::stage::{Stage, TOPIC, leader, rounds};
use storm::Storm;
use tally::Tally;
use tidelog_client::admin::NewTopic;
use traffic::Traffic;

use crate::stage::PARTITIONS;
use crate::witness::Witness;

/// The number of crashes per cluster, after which it is audited and replaced.
const DEATHS_OF_CLUSTER: u32 = 120;

/// Small, so that segments, indexes and checkpoints are created and deleted often.
const SEGMENT_BYTES: &str = "65536";

/// Each producer's records in flight and its pause after each send. Favours many small writes.
const PACE: (usize, std::time::Duration) = (100, std::time::Duration::from_millis(1));

/// The minimum number of crashes at each failpoint in a long run.
const KILLS_OF_SITE: u32 = 20;

/// The minimum number of simultaneous crashes of all brokers in a long run.
const ALL_AT_ONCE_MIN: u32 = 200;

/// A run with at least this many crashes is *long*. It must cover every failpoint and have this
/// many crashes under load.
const LONG: u32 = 2_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; .ci/full runs it"]
async fn brokers_that_die_at_any_step_lose_nothing() {
    let deaths = rounds(60);
    let kept = env::var_os("TIDELOG_E2E_TALLY").map(PathBuf::from);
    let mut tally = Tally::new(deaths);
    if let Some(kept) = kept.as_ref().filter(|kept| kept.exists()) {
        tally.go_on(&fs::read_to_string(kept).unwrap());
        // Start a new line, because another test may be printing its result.
        println!("\nfigure records audited: {}", tally.audited);
    }
    let last = if deaths >= LONG { u32::MAX } else { deaths };
    while !tally.is_full() && tally.kills() < last {
        let goal = last.min(tally.kills() + DEATHS_OF_CLUSTER);
        one_cluster(&mut tally, goal).await;
        println!("{tally}");
        if let Some(kept) = &kept {
            fs::write(kept, tally.counts()).unwrap();
        }
    }
    println!("{}", tally.figures());
    if deaths >= LONG {
        assert_eq!(tally.rarer_than(KILLS_OF_SITE), Vec::<String>::new(), "{tally}");
        assert!(tally.under_load() >= LONG, "{tally}");
        assert!(tally.all_at_once >= ALL_AT_ONCE_MIN, "{tally}");
    }
}

/// Starts a cluster, crashes its brokers until the total reaches `deaths` or every failpoint has
/// met its quota, and audits it.
async fn one_cluster(tally: &mut Tally, deaths: u32) {
    let clean = toml::toml! {
        [storage]
        clean_every = "300ms"
    };
    let mut stage = Stage::with(3, |setup| setup.settings = clean).await;
    Storm::of_formation(&mut stage, tally).await;
    if !tally.is_due(&storm::is_of_formed) {
        return;
    }
    let client = stage.client().await;
    let topic = NewTopic::new(TOPIC.parse().unwrap()).partitions(PARTITIONS);
    let topic = topic.config("segment.bytes", SEGMENT_BYTES);
    for (_, created) in client.admin().create_topics([topic]).await.unwrap() {
        created.unwrap();
    }
    for partition in 0..PARTITIONS {
        leader(&client, partition).await;
    }
    let (load, acks) = stage.load_at(PACE).await;
    let witness = Witness::start(&stage.cluster.bootstrap()).await;
    let rotting = stage.cluster.broker(storm::ROTTING).ports().client_address();
    let traffic = Traffic::start(client, rotting).await;

    let mut storm = Storm::new(&mut stage, tally);
    while storm.kills() < deaths && storm.is_due() {
        storm.rage().await;
        storm.calm(&load).await;
    }
    traffic.finish().await;
    tally.audited += stage.audit_with(load, &acks, witness).await as u32;
}
