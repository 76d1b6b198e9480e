//! What `tidelog dev` prints once its cluster is ready.

use std::io::{self, Write};
use std::path::Path;

use serde_json::{Value, json};
use tidelog_terminal::{Output, Page, plural};

use super::front_ends::FrontEnds;
use super::secure::Access;
use super::{Broker, BrokerPorts, LocalCluster};

/// Prints the addresses as JSON, or else with instructions.
pub(super) fn announce(
    output: Output,
    cluster: &LocalCluster,
    dir: &Path,
    front_ends: &FrontEnds,
    access: Option<&Access>,
) -> io::Result<()> {
    if !output.is_json() {
        return writeln!(io::stdout(), "{}", welcome(cluster, dir, front_ends, access));
    }
    let broker = |(index, broker): (usize, &Broker)| {
        let [amqp, sqs, registry] = front_ends.urls_of(index, access.is_some());
        json!({
            "id": broker.id(), "pid": broker.pid(), "client": broker.ports().client_address(),
            "kafka": broker.kafka_address(), "amqp": amqp, "sqs": sqs, "registry": registry,
            "http": format!("http://{}", broker.ports().http_address()),
        })
    };
    let item = json!({
        "brokers": cluster.brokers().iter().enumerate().map(broker).collect::<Value>(),
        "console": front_ends.console_url(),
        "dir": dir.to_string_lossy(),
        "token_file": access.map(|access| access.token_file.to_string_lossy()),
    });
    output.item("dev", &item, |_| Page::new())
}

fn welcome(
    cluster: &LocalCluster,
    dir: &Path,
    front_ends: &FrontEnds,
    access: Option<&Access>,
) -> String {
    let brokers = plural(cluster.brokers().len() as u64, "broker");
    let mut text = format!("a cluster of {brokers} is up\n\n");
    for broker in cluster.brokers() {
        let (id, ports) = (broker.id(), broker.ports());
        let pid = broker.pid().unwrap_or_default();
        let (client, http) = (ports.client_address(), ports.http_address());
        let kafka = broker.kafka_address().unwrap_or_default();
        text +=
            &format!("  broker {id}  clients {client}  kafka {kafka}  http {http}  pid {pid}\n");
    }
    text.push('\n');
    text += &front_ends.notes();
    text += &front_ends.client_urls(access.is_some());
    let servers = cluster.kafka_bootstrap().join(",");
    text += &format!("to connect a Kafka client, set bootstrap.servers={servers}\n");
    // Commands connect to the default ports automatically, so `-b` is only needed for other ports.
    let first = cluster.broker(1).ports();
    let mut at = match first == BrokerPorts::default_of(1) {
        true => String::new(),
        false => format!(" -b {}", first.client_address()),
    };
    if let Some(access) = access {
        text += &access.kafka;
        at += &format!(" {}", access.options);
    }
    text += &format!("\nthe console is at {}\n", front_ends.console_url());
    if let Some(access) = access {
        text += &format!("log in with the token in {}\n", access.token_file.display());
    }
    text + &format!(
        "\ndata and logs are in {}\n\ntry in another terminal:\n\n  \
         tidelog topic create orders --partitions 3{at}\n  \
         echo 'hello tide' | tidelog produce orders{at}\n  \
         tidelog consume orders --until end{at}\n\nCtrl-C stops the cluster",
        dir.display()
    )
}
