//! An ack and the lease that it makes room for are one Raft entry, through any broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tidelog_client::{Client, HandlerError, ReadRecord};
use tidelog_proto::v1::queue_service_client::QueueServiceClient;
use tidelog_proto::v1::{
    CreateQueueRequest, DescribeQueueRequest, QueueName, ReceiveRequest, Record, SendRequest,
    SettleAction, SettleOutcome, SettleRequest, Settlement, WorkRequest,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::cluster::{Cluster, eventually};
use crate::with;

const JOBS: u64 = 100;

/// Separate writes would make twice as many entries as jobs.
const ENTRIES_MAX: u64 = JOBS * 3 / 2;

fn name(queue: &str) -> QueueName {
    with!(QueueName { name: queue })
}

async fn fill(queues: &mut QueueServiceClient<Channel>, queue: &str, partitions: u32) {
    let request = with!(CreateQueueRequest { name: queue, partitions: partitions });
    queues.create_queue(request).await.unwrap();
    let records = vec![Record::default(); JOBS as usize];
    queues.send(with!(SendRequest { queue: name(queue), records: records })).await.unwrap();
}

async fn entries(cluster: &Cluster) -> u64 {
    let mut sum = 0;
    for seat in 1..=cluster.seats.len() as u32 {
        sum += cluster.metric(seat, "tidelog_raft_proposals_total").await;
    }
    sum
}

async fn unfinished(queues: &mut QueueServiceClient<Channel>, queue: &str) -> u64 {
    let described = queues.describe_queue(with!(DescribeQueueRequest { queue: name(queue) })).await;
    let partitions = described.unwrap().into_inner().partitions;
    partitions.iter().map(|partition| partition.ready + partition.leased).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_with_a_credit_of_one_needs_one_entry_per_job() {
    let mut cluster = Cluster::start(3).await;
    fill(&mut QueueServiceClient::new(cluster.channel(1).await), "jobs", 1).await;
    for broker in 1..=3 {
        let mut queues = QueueServiceClient::new(cluster.channel(broker).await);
        if broker > 1 {
            let records = vec![Record::default(); JOBS as usize];
            queues
                .send(with!(SendRequest { queue: name("jobs"), records: records }))
                .await
                .unwrap();
        }
        let before = entries(&cluster).await;
        let (requests, stream) = mpsc::channel(4);
        requests.send(with!(WorkRequest { queue: name("jobs"), credit: 1_u32 })).await.unwrap();
        let mut responses = queues.work(ReceiverStream::new(stream)).await.unwrap().into_inner();
        let mut offsets = Vec::new();
        while offsets.len() < JOBS as usize {
            for delivery in responses.message().await.unwrap().unwrap().deliveries {
                offsets.push(delivery.receipt.unwrap().offset as u64);
                let ack =
                    with!(Settlement { receipt: delivery.receipt, action: SettleAction::Ack });
                requests.send(with!(WorkRequest { settlements: [ack] })).await.unwrap();
            }
        }
        // The stream ends only once its last ack is committed.
        drop(requests);
        assert_eq!(responses.message().await.unwrap(), None);
        let first = u64::from(broker - 1) * JOBS;
        assert_eq!(offsets, Vec::from_iter(first..first + JOBS));
        assert_eq!(unfinished(&mut queues, "jobs").await, 0);
        let made = entries(&cluster).await - before;
        assert!(made <= ENTRIES_MAX, "{made} entries through broker {broker}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_without_prefetching_needs_one_entry_per_job() {
    let mut cluster = Cluster::start(1).await;
    let mut queues = QueueServiceClient::new(cluster.channel(1).await);
    fill(&mut queues, "jobs", 1).await;
    let address = cluster.seat(1).config.listener.client.bind.to_string();
    let client = Client::builder([address]).connect().await.unwrap();
    let (before, handled) = (entries(&cluster).await, Arc::new(AtomicU64::new(0)));
    let counter = Arc::clone(&handled);
    let handler = move |_: ReadRecord| {
        counter.fetch_add(1, Ordering::Relaxed);
        async { Ok::<_, HandlerError>(()) }
    };
    let all_handled =
        eventually("all are handled", async || handled.load(Ordering::Relaxed) == JOBS);
    let worker = client.queue("jobs").worker(handler).prefetch(0);
    assert_eq!(worker.run_until(all_handled).await.unwrap().acked, JOBS);
    let made = entries(&cluster).await - before;
    assert!(made <= ENTRIES_MAX, "{made} entries");
    drop(client);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_settle_leases_only_from_a_queue_with_one_partition() {
    let mut cluster = Cluster::start(1).await;
    let mut queues = QueueServiceClient::new(cluster.channel(1).await);
    for (queue, partitions, expected) in [("one", 1, 3), ("two", 2, 0)] {
        fill(&mut queues, queue, partitions).await;
        let request = with!(ReceiveRequest { queue: name(queue), max_wait_ms: 20_000_u32 });
        let receipt = queues.receive(request).await.unwrap().into_inner().deliveries[0].receipt;
        let settle = |max_records: u32| {
            let ack = with!(Settlement { receipt: receipt, action: SettleAction::Ack });
            with!(SettleRequest {
                queue: name(queue),
                settlements: [ack],
                max_records: max_records
            })
        };
        let refused = queues.settle(settle(1_001)).await.unwrap_err();
        assert!(refused.message().contains("max_records is 1001"), "{refused}");
        let settled = queues.settle(settle(3)).await.unwrap().into_inner();
        assert_eq!(Vec::from_iter(settled.outcomes()), [SettleOutcome::Applied]);
        assert_eq!(settled.deliveries.len(), expected, "{queue}");
    }
    cluster.stop_all().await;
}
