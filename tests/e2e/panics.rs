//! Fails a test whose brokers have panicked. A broker survives many panics, so the test's own
//! assertions could miss them.

use std::fs;
use std::path::Path;

use crate::stage::Stage;

/// Returns the first panic in the logs of the brokers in `dir`, unless the test has already failed.
pub(crate) fn first_in(dir: &Path) -> Option<String> {
    if std::thread::panicking() {
        return None;
    }
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|kind| kind == "log")).find_map(|path| {
        let log = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
        log.find("panicked at").map(|at| format!("{}: {:.1000}", path.display(), &log[at..]))
    })
}

#[track_caller]
pub(crate) fn assert_none_in(dir: &Path) {
    assert_eq!(first_in(dir), None, "a broker panicked");
}

#[tokio::test]
async fn a_panic_in_the_log_of_a_broker_fails_the_test_and_keeps_its_files() {
    let stage = Stage::new().await;
    let dir = stage.dir().to_owned();
    fs::write(stage.cluster.broker(2).log(), "thread 'worker' panicked at lib.rs:1:1").unwrap();
    let failure = tokio::spawn(async { drop(stage) }).await.unwrap_err().to_string();
    assert!(failure.contains("node2.log: panicked at lib.rs"), "{failure}");
    fs::remove_dir_all(dir).unwrap();
}
