//! The `Work` stream of the gRPC service.

use tidelog_proto::v1::queue_service_client::QueueServiceClient;
use tidelog_proto::v1::{
    CreateQueueRequest, DescribeQueueRequest, QueueDelivery, QueueName, Record, SendRequest,
    SettleAction, Settlement, WorkRequest, WorkResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::cluster::Cluster;
use crate::with;

/// Receives exactly the records at `offsets`.
async fn expect(responses: &mut Streaming<WorkResponse>, offsets: &[i64]) -> Vec<QueueDelivery> {
    let mut deliveries = Vec::new();
    while deliveries.len() < offsets.len() {
        deliveries.extend(responses.message().await.unwrap().unwrap().deliveries);
    }
    assert_eq!(Vec::from_iter(deliveries.iter().map(|it| it.receipt.unwrap().offset)), offsets);
    deliveries
}

fn ack(delivery: &QueueDelivery) -> WorkRequest {
    let ack = with!(Settlement { receipt: delivery.receipt, action: SettleAction::Ack });
    with!(WorkRequest { settlements: [ack] })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_delivers_within_its_credit_and_releases_the_rest_when_it_ends() {
    let mut cluster = Cluster::start(1).await;
    let mut queues = QueueServiceClient::new(cluster.channel(1).await);
    let jobs = || with!(QueueName { name: "jobs" });
    queues.create_queue(with!(CreateQueueRequest { name: "jobs" })).await.unwrap();
    let records = vec![Record::default(); 4];
    queues.send(with!(SendRequest { queue: jobs(), records: records })).await.unwrap();
    let open = async |credit: u32| {
        let (requests, stream) = mpsc::channel(4);
        requests.send(with!(WorkRequest { queue: jobs(), credit: credit })).await.unwrap();
        (requests, queues.clone().work(ReceiverStream::new(stream)).await.unwrap().into_inner())
    };

    let (requests, mut responses) = open(2).await;
    let first = expect(&mut responses, &[0, 1]).await;
    requests.send(ack(&first[0])).await.unwrap();
    expect(&mut responses, &[2]).await;
    drop(requests);
    assert_eq!(responses.message().await.unwrap(), None);

    let (requests, mut responses) = open(10).await;
    let rest = expect(&mut responses, &[1, 2, 3]).await;
    assert_eq!(Vec::from_iter(rest.iter().map(|it| it.delivery_count)), [2, 2, 1]);
    for delivery in &rest {
        requests.send(ack(delivery)).await.unwrap();
    }
    drop(requests);
    assert_eq!(responses.message().await.unwrap(), None);
    let described =
        queues.clone().describe_queue(with!(DescribeQueueRequest { queue: jobs() })).await;
    let partition = described.unwrap().into_inner().partitions.remove(0);
    assert_eq!((partition.ready, partition.leased), (0, 0));
    cluster.stop_all().await;
}
