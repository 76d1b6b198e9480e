//! Queues over raw connections. `tests/compat` tests AMQP and SQS with other projects' clients.

pub(crate) mod amqp_client;
mod missed_probes;
mod redrive;
mod shared_writes;
pub(crate) mod sqs_client;
mod sqs_fuzz;
mod work_stream;

use tokio::net::TcpStream;

use crate::cluster::Cluster;

pub(crate) async fn connect(cluster: &Cluster, id: u32, listener: &str) -> TcpStream {
    let broker = cluster.seats[id as usize - 1].broker.as_ref().unwrap();
    TcpStream::connect(broker.addresses()[listener].bound).await.unwrap()
}
