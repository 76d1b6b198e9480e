//! Worker processes drain an ordered queue while they and the brokers are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tidelog_client::queue::{NewQueue, Queue};
use tidelog_client::{Position, Record, Until};
use tokio::time::sleep;

use super::produce;
use crate::stage::{Stage, until};

const JOBS: u64 = 100_000;
const KEYS: u64 = 1_000;
const WORKERS: usize = 16;
const KILLS: u64 = 36;

/// A process of the example `job_worker`. All workers append their output to one file, which orders it.
struct Worker(Child);

impl Worker {
    fn start(stage: &Stage, log: &File, flags: &[&str]) -> Self {
        let program =
            Path::new(env!("CARGO_BIN_EXE_tidelog")).with_file_name("examples/job_worker");
        let mut command = Command::new(program);
        command.args([&stage.cluster.bootstrap().join(","), "jobs"]).args(flags);
        Self(command.stdout(log.try_clone().unwrap()).stderr(Stdio::null()).spawn().unwrap())
    }

    fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and needs `cargo build --example job_worker`"]
async fn every_job_is_finished_in_order_or_dead_lettered_despite_kills() {
    let mut stage = Stage::with(3, |_| ()).await;
    stage.start_all().await;
    let client = stage.client().await;
    let (jobs, dead_letters) = (client.queue("jobs"), client.queue("jobs.dlq"));
    let new = NewQueue::new().partitions(4).ordered(true).lease(Duration::from_secs(5));
    jobs.create(new.backoff_min(Duration::from_millis(5))).await.unwrap();
    let poison: BTreeSet<u64> =
        (0..JOBS).filter(|job| (job + job / KEYS).is_multiple_of(100)).collect();
    let value = |job| format!("{job} {}", if poison.contains(&job) { "poison" } else { "good" });
    produce(
        &client,
        (0..JOBS).map(|job| Record::to("jobs").key((job % KEYS).to_string()).value(value(job))),
    )
    .await;

    let path = stage.dir().join("workers.log");
    let mut log = File::options().create(true).append(true).open(&path).unwrap();
    let mut workers: Vec<_> = (0..WORKERS).map(|_| Worker::start(&stage, &log, &[])).collect();
    for kill in 0..KILLS {
        until_at_most(&jobs, JOBS - (kill + 1) * JOBS / (KILLS + 2)).await;
        if kill % 3 == 0 {
            let broker = stage.cluster.broker_mut(1 + (kill / 3 % 3) as u32);
            broker.kill().unwrap();
            sleep(Duration::from_millis(500)).await;
            broker.start().unwrap();
            broker.ready(Duration::from_secs(60)).await.unwrap();
        } else {
            let worker = &mut workers[kill as usize % WORKERS];
            worker.kill();
            log.write_all(format!("{} killed 0\n", worker.0.id()).as_bytes()).unwrap();
            *worker = Worker::start(&stage, &log, &[]);
        }
    }
    until_at_most(&jobs, 0).await;
    drop(workers);
    let first_pass = fs::read_to_string(&path).unwrap();
    check_leases_and_order(&first_pass);
    assert_eq!(finished(&first_pass), (0..JOBS).filter(|job| !poison.contains(job)).collect());
    let reader = client.reader().topic("jobs.dlq", Position::Earliest).until(Until::End);
    let (mut reader, mut dead) = (reader.build().await.unwrap(), Vec::new());
    while let Some(record) = reader.recv().await.unwrap() {
        dead.push(number(str::from_utf8(&record.value.unwrap()).unwrap()));
    }
    dead.sort_unstable();
    assert_eq!(dead, Vec::from_iter(poison.iter().copied()));

    assert_eq!(jobs.redrive().await.unwrap(), poison.len() as u64);
    until("no dead letter is left", async || {
        dead_letters.describe().await.unwrap().unfinished() == 0
    })
    .await;
    let _fixed = Worker::start(&stage, &log, &["--fixed"]);
    until_at_most(&jobs, 0).await;
    assert_eq!(finished(&fs::read_to_string(&path).unwrap()[first_pass.len()..]), poison);
    let repeats = first_pass.matches("finished").count() + poison.len() - JOBS as usize;
    println!("{JOBS} jobs, {KILLS} kills, {} dead letters, {repeats} jobs done twice", dead.len());
}

async fn until_at_most(queue: &Queue, unfinished: u64) {
    let deadline = Instant::now() + Duration::from_secs(300);
    while !queue.describe().await.is_ok_and(|it| it.unfinished() <= unfinished) {
        assert!(Instant::now() < deadline, "the queue is stuck: {:?}", queue.describe().await);
        sleep(Duration::from_millis(100)).await;
    }
}

/// No two workers have a job of the same key at once, and a key never returns to an earlier job.
fn check_leases_and_order(log: &str) {
    let (mut busy, mut latest) = (BTreeMap::new(), BTreeMap::new());
    for (worker, event, job) in events(log) {
        if event != "started" {
            busy.remove(worker);
            continue;
        }
        let key = job % KEYS;
        assert!(
            !busy.values().any(|other| *other % KEYS == key),
            "job {job} began during {busy:?}"
        );
        let previous = latest.insert(key, job);
        assert!(
            previous == Some(job) || previous == job.checked_sub(KEYS),
            "job {job} after {previous:?}"
        );
        busy.insert(worker, job);
    }
}

fn finished(log: &str) -> BTreeSet<u64> {
    events(log).filter(|(_, event, _)| *event == "finished").map(|(_, _, job)| job).collect()
}

fn events(log: &str) -> impl Iterator<Item = (&str, &str, u64)> {
    log.lines().map(|line| {
        let words: Vec<_> = line.splitn(3, ' ').collect();
        (words[0], words[1], number(words[2]))
    })
}

fn number(job: &str) -> u64 {
    job.split(' ').next().unwrap().parse().unwrap()
}
