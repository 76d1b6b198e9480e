//! Tests process management, using shell scripts in place of brokers.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{Error, LocalCluster, Setup};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates a single-broker cluster whose binary is a shell script.
///
/// A subprocess writes the script. If this process did, another test's child could inherit the open
/// file descriptor, and executing the script would fail with ETXTBSY.
fn cluster(dir: &Path, script: &str) -> LocalCluster {
    let binary = dir.join("broker.sh");
    let text = format!("#!/bin/sh\n{script}\n");
    let mut write = Command::new("/bin/sh");
    write.args(["-c", "printf %s \"$1\" > \"$0\" && chmod 755 \"$0\""]).arg(&binary).arg(text);
    assert!(write.status().unwrap().success());
    let mut setup = Setup::new(dir, 1).unwrap();
    setup.binary = binary;
    LocalCluster::create(&setup).unwrap()
}

#[test]
fn a_joining_broker_has_a_kafka_listener_only_if_the_others_do() {
    let dir = tempfile::tempdir().unwrap();
    let setup = Setup::new(dir.path(), 1).unwrap();
    let mut without = LocalCluster::create(&setup).unwrap();
    without.join().unwrap();
    assert!(without.kafka_bootstrap().is_empty());

    let mut with = LocalCluster::create_with_kafka(&setup, &[9092]).unwrap();
    with.join().unwrap();
    let addresses = with.kafka_bootstrap();
    assert_eq!((addresses.len(), addresses[0].as_str()), (2, "127.0.0.1:9092"));
    assert!(fs::read_to_string(with.broker(2).config()).unwrap().contains(&addresses[1]));
}

#[tokio::test]
async fn an_unexpected_exit_is_reported_with_the_log_tail() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(dir.path(), "echo port in use; exit 7");
    cluster.start_all().unwrap();
    let error = cluster.ready(TIMEOUT).await.unwrap_err();
    let Error::Exited { broker: 1, status, tail, .. } = &error else { panic!("{error}") };
    assert_eq!((status.code(), tail.as_str()), (Some(7), "port in use"));
}

#[tokio::test]
async fn broker_that_never_answers_is_not_ready_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(dir.path(), "read line");
    cluster.start_all().unwrap();
    let error = cluster.ready(Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(error, Error::TimedOut { broker: 1, .. }), "{error}");
}

#[tokio::test]
async fn broker_is_killed_stopped_and_started_again() {
    let dir = tempfile::tempdir().unwrap();
    let script = "trap 'echo stopped; exit 0' TERM; echo started; read line";
    let mut cluster = cluster(dir.path(), script);
    let broker = cluster.broker_mut(1);
    assert!(!broker.is_running());
    broker.start().unwrap();
    assert!(broker.is_running());
    assert_eq!(broker.resident_bytes().is_some(), cfg!(target_os = "linux"));
    broker.pause().unwrap();
    broker.resume().unwrap();
    broker.kill().unwrap();
    assert!(!broker.is_running() && broker.pid().is_none());
    // Killing a broker that is not running does nothing, but stopping it is an error.
    broker.kill().unwrap();
    assert!(broker.stop(TIMEOUT).await.is_err());

    let read_log = || fs::read_to_string(dir.path().join("node1.log")).unwrap();
    fs::write(dir.path().join("node1.log"), "").unwrap();
    broker.start().unwrap();
    while !read_log().contains("started") {
        tokio::task::yield_now().await;
    }
    broker.stop(TIMEOUT).await.unwrap();
    assert_eq!(read_log(), "started\nstopped\n");
}

#[tokio::test]
async fn brokers_see_their_input_close_and_end_when_the_cluster_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(dir.path(), "read line");
    cluster.start_all().unwrap();
    let pid = cluster.broker(1).pid().unwrap();
    drop(cluster);
    let pid = rustix::process::Pid::from_raw(pid.try_into().unwrap()).unwrap();
    assert_eq!(rustix::process::test_kill_process(pid), Err(rustix::io::Errno::SRCH));
}

#[tokio::test]
async fn brokers_start_with_their_config_and_exit_with_parent() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(dir.path(), "echo \"$*\"; exit 0");
    cluster.start_all().unwrap();
    let broker = cluster.broker_mut(1);
    assert!(broker.exited(TIMEOUT).await.unwrap().success());
    let config = dir.path().join("node1.toml");
    assert_eq!(broker.log_tail(), format!("server -c {} --exit-with-parent", config.display()));
}
