//! Runs `tidelog demo` with a small number of records.

use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::command::{run, tidelog};
use crate::share::Share;
use crate::stage::{Stage, TOPIC, until};

#[tokio::test]
async fn demo_holds_its_audit_and_says_so_in_json() {
    let _machine = Share::Third.reserve().await;
    let ended = run(&["demo", "--records", "12000", "--producers", "3", "-o", "json"]).succeeded();
    let report: Value = serde_json::from_str(&ended.stdout).unwrap();
    let number =
        |field: &str| report[field].as_f64().unwrap_or_else(|| panic!("{field}: {report}"));
    for (field, expected) in [
        ("sent", 12_000.0),
        ("acked", 12_000.0),
        ("read", 12_000.0),
        ("lost", 0.0),
        ("duplicated", 0.0),
        ("out_of_order", 0.0),
    ] {
        assert_eq!(number(field), expected, "{field}: {report}");
    }
    assert!(number("gap_ms_max") > 0.0 && number("records_per_s") > 0.0, "{report}");
    assert!(number("in_flight_at_kill") >= 300.0, "{report}");
    let synced = |broker: &Value| broker["fdatasync_calls"].as_u64() > Some(0);
    assert!(report["brokers"].as_array().unwrap().iter().all(synced), "{report}");
}

#[tokio::test]
async fn demo_keeps_its_files_where_it_is_told_and_shows_the_audit() {
    let _machine = Share::Third.reserve().await;
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("run");
    let path = place.to_str().unwrap();
    let ended = run(&["demo", "--records", "2000", "--dir", path, "--seed", "7"]).succeeded();
    assert!(ended.stdout.contains("Audit passed"), "{ended:#?}");
    assert!(ended.stdout.contains("lost                     0"), "{ended:#?}");
    for file in ["acks-0.txt", "acks-3.txt", "node1.log", "node3"] {
        assert!(place.join(file).exists(), "{file}");
    }
    crate::panics::assert_none_in(&place);

    // The demo rejects a directory that contains data from another run.
    run(&["demo", "--records", "2000", "--dir", path]).refused(1, &["not empty", path]);
}

#[tokio::test(flavor = "multi_thread")]
async fn demo_on_a_cluster_that_is_there_leaves_it_as_it_was() {
    let stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let topics = || run(&["topic", "list", "-b", &bootstrap]).succeeded().stdout;
    let before = topics();
    let demo = |more: &[&str]| {
        let words = ["demo", "--existing", "--records", "2000", "--producers", "2"];
        run(&[&words[..], &["-b", bootstrap.as_str()], more].concat())
    };

    let ended = demo(&[]).succeeded();
    for words in ["topic orders-demo-", "no broker was killed", "Audit passed"] {
        assert!(ended.stdout.contains(words), "{ended:#?}");
    }
    assert!(!ended.stdout.contains("fdatasync"), "{ended:#?}");
    assert_eq!(topics(), before);

    let shape = ["--topic", "mine", "--partitions", "2", "--replicas", "1", "--keep"];
    let ended = demo(&[&shape[..], &["-o", "json"]].concat()).succeeded();
    let report: Value = serde_json::from_str(&ended.stdout).unwrap();
    for (field, expected) in [("acked", 2_000), ("read", 2_000), ("partitions", 2), ("replicas", 1)]
    {
        assert_eq!(report[field], expected, "{field}: {report}");
    }
    assert_eq!((&report["holds"], &report["topic"]), (&true.into(), &"mine".into()));
    assert!(topics().contains("mine"), "{}", topics());

    // The demo never writes to or deletes an existing topic, even one from an earlier demo.
    for name in ["mine", TOPIC] {
        demo(&["--topic", name]).refused(1, &[name, "exists", "choose an unused name"]);
        assert!(topics().contains(name), "{}", topics());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn demo_that_is_interrupted_takes_its_topic_with_it() {
    let stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let is_there = || run(&["topic", "list", "-b", &bootstrap]).succeeded().stdout.contains("mine");
    let words = ["demo", "--existing", "--topic", "mine", "--records", "1000000000"];
    let mut command = tidelog(&[&words[..], &["-b", bootstrap.as_str()]].concat());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().unwrap();
    until("the topic of the demo is there", async || is_there()).await;
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let ended = child.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert_eq!(ended.status.code(), Some(1), "{said}");
    let last = said.lines().last().unwrap();
    assert!(last.ends_with("interrupted before the audit"), "{said}");
    assert!(!is_there(), "{said}");
}

#[test]
fn demo_of_its_own_brokers_takes_no_words_about_a_cluster() {
    for (words, named) in [
        (&["--keep"][..], "--keep"),
        (&["--topic", "mine"], "--topic"),
        (&["--partitions", "2"], "--partitions"),
        (&["--replicas", "1"], "--replicas"),
        (&["-b", "127.0.0.1:1"], "--bootstrap"),
        (&["--context", "staging"], "--context"),
    ] {
        run(&[&["demo"], words].concat()).refused(2, &[named, "--existing"]);
    }
}
