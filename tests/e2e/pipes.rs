//! Commands that read from and write to pipes.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::command::{run_with, tidelog};
use crate::stage::{Stage, TOPIC, until};

/// Larger than the default maximum record size.
const LARGE_BYTES: usize = 3_000_000;

/// As with `| head -1`: the command must exit even though no further write hits the closed pipe.
#[tokio::test(flavor = "multi_thread")]
async fn commands_that_go_on_for_ever_end_with_their_reader() {
    let stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    run_with(&["produce", TOPIC, "-b", &bootstrap], b"one\ntwo\n").succeeded();
    let consume = ["consume", TOPIC];
    for words in [&["tail", TOPIC][..], &["cluster", "health", "--watch"], &consume] {
        let mut command = tidelog(&[words, &["-b", &bootstrap]].concat());
        let mut running = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let mut printed = BufReader::new(running.stdout.take().unwrap());
        let mut line = String::new();
        printed.read_line(&mut line).unwrap();
        assert_ne!(line, "", "{words:?}");
        assert_eq!(running.try_wait().unwrap(), None, "{words:?} goes on while it is read");
        drop(printed);
        until("the command ends", async || running.try_wait().unwrap().is_some()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_as_large_as_their_topic_allows() {
    let stage = Stage::ready().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let tidelog =
        |args: &[&str], input: &[u8]| run_with(&[args, &["-b", &bootstrap]].concat(), input);
    tidelog(&["topic", "create", "large", "-c", "max.message.bytes=4194304"], b"").succeeded();
    let line = vec![b'x'; LARGE_BYTES];
    tidelog(&["produce", "large"], &line).succeeded();
    let read = tidelog(&["consume", "large", "--until", "end"], b"").succeeded();
    assert_eq!(read.stdout.trim_end().len(), LARGE_BYTES);
}

#[tokio::test(flavor = "multi_thread")]
async fn input_from_windows_and_from_other_tools_is_understood() {
    let mut stage = Stage::with(1, |_| ()).await;
    stage.start_all().await;
    let bootstrap = stage.cluster.bootstrap().join(",");
    let tidelog = |line: &str, input: &str| {
        let words: Vec<_> = line.split(' ').chain(["--brokers", &bootstrap]).collect();
        run_with(&words, input.as_bytes()).succeeded().stdout
    };
    tidelog("topic create events", "");
    let json = r#"{"key":"old","value":{"n": 1},"timestamp":1600000000}

        {
          "topic": "t", "key": "new", "value": "v", "headers": [{"key": "a", "value": "b"}],
          "timestamp": 1700000000000, "partition": 0, "offset": 9
        }"#;
    tidelog("topic produce events --json", json);
    tidelog("produce events -K :", "\u{feff}a:1\r\n\r\n");
    tidelog("produce events -K : --raw", "\u{feff}b:2\r\n");
    let all = tidelog("topic consume events --from earliest --until latest -f %k=%v%h;", "");
    assert_eq!(all, "old={\"n\":1};new=va=b;a=1;\u{feff}b=2\r;");

    // Unix seconds, in a record and in a position.
    let first = |from: &str| tidelog(&format!("consume events --from {from} -n 1 -f %k@%T"), "");
    assert_eq!(first("start"), "old@2020-09-13T12:26:40.000Z");
    assert_eq!(first("@1650000000"), "new@2023-11-14T22:13:20.000Z");
    tidelog("topic trim events --before @1650000000 -y", "");
    assert_eq!(first("start"), "new@2023-11-14T22:13:20.000Z");
}
