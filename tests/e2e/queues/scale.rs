//! Measures how a queue scales with its workers and its backlog. Run with `--nocapture`.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tidelog_client::queue::NewQueue;
use tidelog_client::{Client, Record};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::produce;
use crate::stage::Stage;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn workers_outnumber_partitions() {
    // Each run takes the same time, so its start and its end weigh the same.
    const JOBS_PER_WORKER: u32 = 1_250;
    let mut stage = Stage::with(3, |_| ()).await;
    stage.start_all().await;
    let client = stage.client().await;
    client.queue("jobs").create(NewQueue::new().partitions(4)).await.unwrap();
    for workers in [4, 16, 4, 16, 4, 16] {
        let jobs = JOBS_PER_WORKER * workers as u32;
        produce(&client, (0..jobs).map(|job| Record::to("jobs").key(job.to_string()).value("job")))
            .await;
        let elapsed = work(&client, workers, 1, jobs, Duration::from_millis(5)).await;
        println!("{workers} workers: {:.0} jobs/s", f64::from(jobs) / elapsed.as_secs_f64());
        assert_eq!(client.queue("jobs").describe().await.unwrap().unfinished(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn a_backlog_is_on_disk() {
    for backlog in [1_000_000, 10_000_000] {
        let mut stage = Stage::with(1, |_| ()).await;
        stage.start_all().await;
        let client = stage.client().await;
        let queue = client.queue("jobs");
        queue.create(NewQueue::new()).await.unwrap();
        produce(&client, (0..backlog).map(|_| Record::to("jobs").value(&[b'x'; 100][..]))).await;
        work(&client, 1, 64, 10_000, Duration::ZERO).await;
        let left = queue.describe().await.unwrap().unfinished();
        assert!((backlog - 11_000..=backlog - 10_000).contains(&left), "{left} of {backlog}");
        let broker = stage.cluster.broker(1);
        let [now, peak] =
            [broker.resident_bytes(), broker.resident_bytes_max()].map(|it| it.unwrap() >> 20);
        println!("a backlog of {backlog}: {now} MiB, peak {peak} MiB");
    }
}

/// Returns how long the workers take for `jobs` jobs of the given length.
async fn work(
    client: &Client,
    workers: usize,
    concurrency: usize,
    jobs: u32,
    length: Duration,
) -> Duration {
    let done = Arc::new(Semaphore::new(0));
    let (started, finished) = (Instant::now(), Arc::new(OnceLock::new()));
    let run = |_| {
        let (counter, done, finished) =
            (Arc::clone(&done), Arc::clone(&done), Arc::clone(&finished));
        let handler = move |_| {
            let counter = Arc::clone(&counter);
            async move {
                sleep(length).await;
                counter.add_permits(1);
                Ok(())
            }
        };
        let stop = async move {
            drop(done.acquire_many(jobs).await);
            finished.get_or_init(|| started.elapsed());
        };
        tokio::spawn(client.queue("jobs").worker(handler).concurrency(concurrency).run_until(stop))
    };
    for stats in join_all((0..workers).map(run)).await {
        stats.unwrap().unwrap();
    }
    *finished.get().unwrap()
}
