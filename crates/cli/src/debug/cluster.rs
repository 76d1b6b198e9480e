//! Collects the files of a debug bundle that come from the cluster and its brokers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde::Serialize;
use tidelog_admin_cluster::cluster;
use tidelog_admin_topics::group::{GroupView, PartitionLag};
use tidelog_admin_topics::topic::{TopicView, describe_with_offsets};
use tidelog_admin_topics::{group, partition};
use tidelog_client::Client;
use tidelog_client::admin::{BrokerDescription, Listener};
use tidelog_lab::local::http_get_with;
use tidelog_terminal::connection::{Access, connect};
use tidelog_terminal::output::{json, json_list};
use tidelog_terminal::{Failure, Globals, Login, Target, TlsOptions};
use tidelog_tls::{ClientTls, KeyFiles};
use tokio::net::lookup_host;

use crate::debug::contents::Bundle;

/// The timeout for fetching a broker's metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

/// The files of the bundle that require a connection to the cluster.
const CLUSTER_PARTS: [&str; 6] = ["info", "health", "brokers", "topics", "raft", "groups"];

/// All topics, and the errors for those that could not be described.
#[derive(Debug, Serialize)]
struct Topics {
    topics: Vec<TopicView>,
    problems: BTreeMap<String, String>,
}

/// A consumer group's state and lag.
#[derive(Debug, Serialize)]
struct Group {
    group: GroupView,
    lag: Vec<PartitionLag>,
    /// The errors for partitions whose leaders did not report offsets.
    untold: Vec<String>,
}

/// All consumer groups, and the errors for those that could not be described.
#[derive(Debug, Serialize)]
struct Groups {
    groups: Vec<Group>,
    problems: BTreeMap<String, String>,
}

pub(super) async fn gather(globals: &Globals, bundle: &mut Bundle) -> Result<(), Failure> {
    let client = match connect(globals).await {
        Ok(client) => client,
        Err(failure) => {
            for part in CLUSTER_PARTS {
                bundle.put(name(part), Err(Failure::new(failure.to_string())))?;
            }
            return Ok(());
        }
    };
    let info = async { json("cluster.info", &cluster::info::fetch(&client).await?) };
    bundle.take(name("info"), info).await?;
    let health = async { json("cluster.health", &cluster::health::fetch(&client).await?) };
    bundle.take(name("health"), health).await?;
    let brokers = async { json_list("cluster.brokers", &cluster::brokers::fetch(&client).await?) };
    bundle.take(name("brokers"), brokers).await?;
    let topics = async { json("debug.topics", &topics(&client).await?) };
    bundle.take(name("topics"), topics).await?;
    let rafts = async { json_list("debug.rafts", &partition::rafts(&client).await?) };
    bundle.take(name("raft"), rafts).await?;
    let groups = async { json("debug.groups", &groups(&client).await?) };
    bundle.take(name("groups"), groups).await?;
    let access = Access::to(&Target::find(globals)?, globals)?;
    match client.admin().cluster().await {
        Ok(cluster) => {
            for broker in cluster.brokers {
                ask_broker(&client, &access, &broker, bundle).await?;
            }
            Ok(())
        }
        Err(error) => bundle.put("brokers".to_owned(), Err(error.into())),
    }
}

fn name(part: &str) -> String {
    format!("cluster/{part}.json")
}

async fn ask_broker(
    client: &Client,
    access: &Access,
    broker: &BrokerDescription,
    bundle: &mut Bundle,
) -> Result<(), Failure> {
    let name = |part: &str| format!("brokers/{}/{part}", broker.id);
    let configuration = async {
        let text = client.admin().configuration_at(&broker.address).await?;
        Ok(text.into_bytes())
    };
    bundle.take(name("configuration.toml"), configuration).await?;
    bundle.take(name("metrics.txt"), metrics(client, access, broker)).await
}

/// Returns the TLS client for a broker's HTTP listener, or `None` to use plaintext.
async fn http_tls(
    client: &Client,
    options: Option<&TlsOptions>,
    broker: &BrokerDescription,
) -> Result<Option<ClientTls>, Failure> {
    // If the broker does not say, assume that its HTTP listener is like its client listener.
    let uses_tls = match client.admin().tls_at(&broker.address).await {
        Ok(listeners) => listeners.iter().any(|it| {
            let accepts = it.mode != "off" && options.is_some();
            it.listener == "http" && (accepts || it.mode == "require")
        }),
        Err(_) => options.is_some(),
    };
    let TlsOptions { ca, cert, key } = options.cloned().unwrap_or_default();
    let files = cert.zip(key).map(|(cert, key)| KeyFiles::new(cert, key));
    let tls = uses_tls.then(|| ClientTls::with_protocols(ca, files, &[])).transpose();
    tls.map_err(|error| Failure::new(error.to_string()))
}

async fn metrics(
    client: &Client,
    access: &Access,
    broker: &BrokerDescription,
) -> Result<Vec<u8>, Failure> {
    let http = broker.listeners.iter().find(|listener| listener.name == "http");
    let Some(Listener { host, port, .. }) = http else {
        return Err(Failure::new("the broker does not advertise an HTTP listener"));
    };
    let failed =
        |error: std::io::Error| Failure::because(format!("GET {host}:{port}/metrics"), &error);
    let found = lookup_host((host.as_str(), *port)).await.map_err(failed)?.next();
    let at: SocketAddr =
        found.ok_or_else(|| Failure::new(format!("{host} did not resolve to any address")))?;
    let tls = http_tls(client, access.tls.as_ref(), broker).await?;
    let tls = tls.as_ref().map(|tls| (tls, host.as_str()));
    let authorization = access.login.as_ref().map(Login::authorization);
    let response =
        http_get_with(at, tls, authorization.as_deref(), "/metrics", METRICS_TIMEOUT).await;
    let (status, page) = response.map_err(failed)?;
    match status {
        200 => Ok(page.into_bytes()),
        401 | 403 => Err(Failure::new(format!("GET {host}:{port}/metrics: status {status}"))
            .next_step("the HTTP listener needs TLS, and credentials with Describe on Cluster")),
        status => Err(Failure::new(format!("GET {host}:{port}/metrics: status {status}"))),
    }
}

async fn topics(client: &Client) -> Result<Topics, Failure> {
    let (mut topics, mut problems) = (Vec::new(), BTreeMap::new());
    for (name, described) in describe_with_offsets(client, &[]).await? {
        match described {
            Ok(topic) => topics.push(topic),
            Err(failure) => {
                problems.insert(name.to_string(), failure.to_string());
            }
        }
    }
    Ok(Topics { topics, problems })
}

async fn groups(client: &Client) -> Result<Groups, Failure> {
    let admin = client.admin();
    let (mut groups, mut problems) = (Vec::new(), BTreeMap::new());
    for listed in admin.list_groups().await? {
        let name = listed.group.to_string();
        match admin.describe_group(&name).await {
            Ok(info) => {
                let (group, lag, untold) = group::views(info);
                let untold = untold.iter().map(ToString::to_string).collect();
                groups.push(Group { group, lag, untold });
            }
            Err(error) => {
                problems.insert(name, Failure::from(error).to_string());
            }
        }
    }
    Ok(Groups { groups, problems })
}
