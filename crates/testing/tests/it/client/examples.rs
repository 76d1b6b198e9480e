//! Runs the programs of `crates/client/examples`. `cargo test --workspace` builds them.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::NamedTempFile;
use tidelog_testing::Cluster;

use super::{committed, numbers, records, send, start, until, values};

struct Example {
    process: Child,
    log: NamedTempFile,
}

impl Example {
    fn start(cluster: &Cluster, name: &str, arguments: &[&str]) -> Self {
        let tests = std::env::current_exe().unwrap();
        // Cargo puts test binaries in `PROFILE/build/PACKAGE/HASH/out`.
        let program = tests.ancestors().nth(5).unwrap().join("examples").join(name);
        let log = NamedTempFile::new().unwrap();
        let process = Command::new(&program)
            .args(arguments)
            .env("TIDELOG_BOOTSTRAP", cluster.bootstrap().join(","))
            .envs([("HEALTH_ADDRESS", "127.0.0.1:0"), ("NO_COLOR", "1")])
            .stdin(Stdio::null())
            .stderr(log.reopen().unwrap())
            .spawn();
        let missing =
            |error| panic!("{}: {error}. Run `cargo test --workspace`.", program.display());
        Self { process: process.unwrap_or_else(missing), log }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.log.path()).unwrap()
    }

    async fn terminate(&mut self) {
        let signal = format!("kill -TERM {}", self.process.id());
        assert!(Command::new("sh").args(["-c", &signal]).status().unwrap().success());
        until("the example exits", async || self.process.try_wait().unwrap().is_some()).await;
        assert!(self.process.wait().unwrap().success(), "{}", self.log());
    }
}

/// Kills the process, as a crash would.
impl Drop for Example {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

fn health(address: &str) -> String {
    let (mut socket, mut response) =
        (std::net::TcpStream::connect(address).unwrap(), String::new());
    socket.write_all(b"GET /health HTTP/1.0\r\n\r\n").unwrap();
    socket.read_to_string(&mut response).unwrap();
    response
}

fn payments(range: std::ops::Range<u32>) -> impl Iterator<Item = String> {
    range.map(|cents| format!(r#"{{"account":"a{}","cents":{cents}}}"#, cents % 7))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_service_bills_dead_letters_reports_an_outage_and_stops() {
    let (mut cluster, client) = start(&["orders"]).await;
    let orders =
        [r#"{"customer":"ada","cents":100}"#, "not JSON", r#"{"customer":"bo","cents":0}"#];
    send(&client, "orders", orders.map(str::to_owned)).await;
    let mut service = Example::start(&cluster, "service", &[]);
    until("two orders fail", async || records(&client, "orders.dlq").await.len() == 2).await;
    assert_eq!(values(&client, "invoices").await, [r#"{"cents":120}"#]);

    let log = service.log();
    let address = log.split("address=").nth(1).unwrap().split_whitespace().next().unwrap();
    assert!(log.contains("record was dead-lettered"), "{log}");
    assert!(health(address).contains("200 OK"));
    until("the orders are committed", async || committed(&client, "billing").await == 3).await;
    cluster.kill(1);
    until("the outage shows", async || health(address).contains("cannot connect")).await;
    cluster.restart(1).await.unwrap();
    until("the service has recovered", async || health(address).contains("200 OK")).await;
    service.terminate().await;
    assert!(service.log().contains("stats.handled=1 stats.dead_lettered=2"), "{}", service.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_deployments_of_the_batch_sink_repeat_nothing() {
    let (cluster, client) = start(&["clicks"]).await;
    let file = NamedTempFile::new().unwrap();
    let sink = || Example::start(&cluster, "batch_sink", &[file.path().to_str().unwrap()]);
    let has_members = async |count: usize| {
        let group = client.admin().describe_group("click-archive").await;
        group.is_ok_and(|group| group.members.len() == count)
    };
    let mut old = sink();
    for round in 0..20 {
        until("one instance runs", async || has_members(1).await).await;
        let new = sink();
        send(&client, "clicks", numbers(round * 600..round * 600 + 300)).await;
        until("the new instance has joined", async || has_members(2).await).await;
        send(&client, "clicks", numbers(round * 600 + 300..round * 600 + 600)).await;
        std::mem::replace(&mut old, new).terminate().await;
    }
    until("all is stored", async || committed(&client, "click-archive").await == 12_000).await;
    old.terminate().await;
    let stored = std::fs::read_to_string(file.path()).unwrap();
    let mut stored = Vec::from_iter(stored.lines());
    stored.sort_unstable();
    assert!(stored == numbers(0..12_000), "{} rows", stored.len());
}

fn balance(path: &Path) -> i64 {
    let query = "SELECT sum(cents) FROM balances";
    let database = rusqlite::Connection::open(path).unwrap();
    database.query_row(query, [], |row| row.get(0)).unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_in_sqlite_decide_where_the_consumer_starts() {
    let (cluster, client) = start(&["payments"]).await;
    let (first, second) = (NamedTempFile::new().unwrap(), NamedTempFile::new().unwrap());
    // The second database is empty, although the group has committed offsets by then.
    for (file, sent) in [(&first, 0..30), (&first, 30..60), (&second, 60..90)] {
        let sum = i64::from((0..sent.end).sum::<u32>());
        send(&client, "payments", payments(sent)).await;
        let path = file.path().to_str().unwrap();
        let mut example = Example::start(&cluster, "sqlite_offsets", &[path]);
        until("the sums are complete", async || balance(file.path()) >= sum).await;
        example.terminate().await;
        assert_eq!(balance(file.path()), sum);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_payment_has_one_receipt_despite_crashes() {
    let (cluster, client) = start(&["payments"]).await;
    for round in 0..3 {
        send(&client, "payments", payments(round * 2_000..round * 2_000 + 2_000)).await;
        let before = committed(&client, "receipts").await;
        let crashing = Example::start(&cluster, "exactly_once", &["teller-1"]);
        until("it commits", async || committed(&client, "receipts").await > before).await;
        drop(crashing);
    }
    send(&client, "payments", payments(6_000..6_001)).await;
    let mut example = Example::start(&cluster, "exactly_once", &["teller-1"]);
    until("it has caught up", async || committed(&client, "receipts").await == 6_001).await;
    example.terminate().await;
    let mut expected = Vec::from_iter((0..6_001).map(|cents| format!(r#"{{"cents":{cents}}}"#)));
    expected.sort();
    until("all are readable", async || records(&client, "receipts").await.len() >= 6_001).await;
    assert!(values(&client, "receipts").await == expected);
}
