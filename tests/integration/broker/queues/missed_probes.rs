//! A worker's broker considers a leader dead, but can still forward calls to it.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tidelog_broker::Environment;
use tidelog_proto::v1::queue_service_client::QueueServiceClient;
use tidelog_proto::v1::{CreateQueueRequest, QueueName, ReceiveRequest, Record, SendRequest};
use tidelog_raft::{Connector, Dial, TcpConnector};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::cluster::{Cluster, eventually};
use crate::with;

/// Sends the new connections to one address somewhere else.
#[derive(Debug)]
struct Detour {
    from: String,
    to: Mutex<String>,
}

impl Connector for Detour {
    fn connect(&self, address: String) -> Dial {
        let to = self.to.lock().unwrap().clone();
        TcpConnector.connect(if address == self.from { to } else { address })
    }
}

/// Relays connections to `address` until `is_cut` completes. Then it closes them, and every new one.
async fn relay(listener: TcpListener, address: String, is_cut: impl Future) {
    let mut connections = JoinSet::new();
    let accept = async {
        loop {
            let (mut near, _) = listener.accept().await.unwrap();
            if let Ok(mut far) = TcpStream::connect(&address).await {
                connections.spawn(async move { copy_bidirectional(&mut near, &mut far).await });
            }
        }
    };
    tokio::select! {
        () = accept => {}
        _ = is_cut => drop(connections),
    }
    while listener.accept().await.is_ok() {}
}

fn jobs() -> QueueName {
    with!(QueueName { name: "jobs" })
}

/// Leases all ready records, and returns their number.
async fn receive_all(queues: &mut QueueServiceClient<Channel>) -> usize {
    let request = with!(ReceiveRequest { queue: jobs(), lease_ms: 600_000_u32 });
    let mut count = 0;
    while !queues.receive(request.clone()).await.unwrap().get_ref().deliveries.is_empty() {
        count += 1;
    }
    count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_responds_delivers_although_it_misses_its_probes() {
    let mut cluster = Cluster::prepare(3).await;
    let address = cluster.seat(1).config.listener.internal.bind.to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relayed = listener.local_addr().unwrap().to_string();
    let (cut, is_cut) = tokio::sync::oneshot::channel::<()>();
    tokio::spawn(relay(listener, address.clone(), is_cut));
    let detour = Arc::new(Detour { from: address.clone(), to: Mutex::new(relayed.clone()) });
    let mut env = Environment::system(&cluster.seat(3).config).unwrap();
    env.node.connector = detour.clone();
    cluster.start_broker(1).await;
    cluster.start_broker(2).await;
    cluster.start_broker_in(3, env).await;
    cluster.ready().await;
    let alive = async || cluster.metric(3, "tidelog_brokers_alive").await;
    eventually("broker 3 probes both peers", async || alive().await == 3).await;

    // Each broker leads one partition, and has no follower that could take over.
    let mut sender = QueueServiceClient::new(cluster.channel(2).await);
    let create =
        with!(CreateQueueRequest { name: "jobs", partitions: 3_u32, replication_factor: 1_u32 });
    sender.create_queue(create).await.unwrap();
    let mut send = async || {
        let record = |key: u8| with!(Record { key: Bytes::from(vec![key]) });
        let records: Vec<_> = (0..20).map(record).collect();
        sender.send(with!(SendRequest { queue: jobs(), records: records })).await.unwrap();
    };

    // The probes use the relay. The first leases open the connections for long polls, which do not.
    *detour.to.lock().unwrap() = address;
    let mut worker = QueueServiceClient::new(cluster.channel(3).await);
    send().await;
    assert_eq!(receive_all(&mut worker).await, 20);
    for _ in 0..16 {
        assert_eq!(receive_all(&mut worker).await, 0);
    }
    send().await;
    *detour.to.lock().unwrap() = relayed;
    drop(cut);
    eventually("broker 3 considers broker 1 dead", async || alive().await == 2).await;

    assert_eq!(receive_all(&mut worker).await, 20);
    cluster.stop_all().await;
}
