//! Tries the brokers' advertised addresses from this machine. With a wrong one, clients can bootstrap
//! but cannot reach that broker, and the brokers cannot notice that themselves.

use std::time::Duration;

use futures_util::future::join_all;
use tidelog_client::admin::BrokerDescription;
use tidelog_text::{Endpoint, HostPort, ListenerId};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long connecting to the brokers may delay the report.
const TIMEOUT: Duration = Duration::from_secs(1);

/// One line for each live broker that refuses connections at its address on the caller's network.
pub(super) async fn warnings(brokers: &[BrokerDescription]) -> Vec<String> {
    let live = brokers.iter().filter(|broker| broker.alive && !broker.address.is_empty());
    join_all(live.map(try_address)).await.into_iter().flatten().collect()
}

async fn try_address(broker: &BrokerDescription) -> Option<String> {
    let (id, address) = (broker.id, &broker.address);
    let connected = timeout(TIMEOUT, TcpStream::connect(address)).await;
    let error = connected.unwrap_or_else(|elapsed| Err(elapsed.into())).err()?;
    let section = section_of(broker);
    Some(format!(
        "this machine cannot reach broker {id} at {address} ({error}): check its {section}.advertised"
    ))
}

/// The config section of the listener that has the broker's address.
fn section_of(broker: &BrokerDescription) -> String {
    let listener = broker.listeners.iter().find(|listener| {
        HostPort { host: listener.host.clone(), port: listener.port }.to_string() == broker.address
    });
    let network = listener.and_then(|listener| ListenerId::parse(&listener.name)?.network);
    ListenerId::new(Endpoint::Client, network).section()
}
