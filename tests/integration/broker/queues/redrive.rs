//! A redrive while the broker's clock jumps.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tidelog_broker::Environment;
use tidelog_proto::v1::queue_service_client::QueueServiceClient;
use tidelog_proto::v1::{
    CreateQueueRequest, DescribeQueueRequest, QueueName, ReceiveRequest, Record,
    RedriveQueueRequest, SendRequest, SettleAction, SettleRequest, Settlement,
};
use tidelog_raft::{Clock, SystemClock};
use tidelog_types::Timestamp;
use tonic::transport::Channel;

use crate::cluster::{Cluster, eventually};
use crate::with;

const HOUR_MS: i64 = 3_600_000;

/// The system's clock, plus some milliseconds.
#[derive(Debug, Default)]
struct Shifted(AtomicI64);

impl Clock for Shifted {
    fn now(&self) -> Timestamp {
        Timestamp(SystemClock.now().0 + self.0.load(Ordering::Relaxed))
    }
}

fn jobs() -> QueueName {
    with!(QueueName { name: "jobs" })
}

/// Rejects the queue's only record, and waits for its dead letter.
async fn reject(queues: &mut QueueServiceClient<Channel>) {
    let request = with!(ReceiveRequest { queue: jobs(), max_wait_ms: 20_000_u32 });
    let receipt = queues.receive(request).await.unwrap().into_inner().deliveries[0].receipt;
    let settlements = [with!(Settlement { receipt: receipt, action: SettleAction::Reject })];
    queues.settle(with!(SettleRequest { queue: jobs(), settlements: settlements })).await.unwrap();
    eventually("the dead letter is written", async || {
        let described = queues.describe_queue(with!(DescribeQueueRequest { queue: jobs() })).await;
        described.unwrap().get_ref().partitions[0].dying == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_moves_the_letters_from_before_its_start_whatever_the_clock_says() {
    let mut cluster = Cluster::prepare(1).await;
    let clock = Arc::new(Shifted::default());
    let mut env = Environment::system(&cluster.seat(1).config).unwrap();
    env.node.clock = clock.clone();
    cluster.start_broker_in(1, env).await;
    cluster.ready().await;
    let mut queues = QueueServiceClient::new(cluster.channel(1).await);
    queues.create_queue(with!(CreateQueueRequest { name: "jobs" })).await.unwrap();
    queues.send(with!(SendRequest { queue: jobs(), records: [Record::default()] })).await.unwrap();
    reject(&mut queues).await;

    // After a jump back, the dead letter seems to be from the future.
    clock.0.store(-HOUR_MS, Ordering::Relaxed);
    let mut request = with!(RedriveQueueRequest { queue: jobs() });
    let first = queues.redrive_queue(request.clone()).await.unwrap().into_inner();
    assert_eq!(first.moved, 1);

    // After another, the next dead letter is no newer than the first call.
    clock.0.store(-2 * HOUR_MS, Ordering::Relaxed);
    reject(&mut queues).await;
    request.end_offsets = first.end_offsets;
    assert_eq!(queues.redrive_queue(request).await.unwrap().get_ref().moved, 0);
    cluster.stop_all().await;
}
