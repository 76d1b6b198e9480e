//! Which cluster a client talks to, and how it gets in.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_client::monitor::EventKind;
use tidelog_client::{
    BoxError, Client, Connector, Credentials, Dial, Environment, Record, TcpConnector, Tls, Token,
};
use tidelog_testing::Cluster;

use super::{event, start, until, values};

const TUNNEL: &str = "tunnel:7071";

/// A network in which the tunnel leads to the first address, and every other name to the second.
#[derive(Clone, Debug)]
struct Routes(Arc<Mutex<[String; 2]>>);

impl Connector for Routes {
    fn connect(&self, address: String) -> Dial {
        TcpConnector.connect(self.0.lock().unwrap()[usize::from(address != TUNNEL)].clone())
    }
}

fn routes(tunnel: &Cluster, advertised: &Cluster) -> [String; 2] {
    [tunnel, advertised].map(|cluster| cluster.bootstrap().remove(0))
}

fn through(routes: &Routes) -> tidelog_client::ClientBuilder {
    let environment = Environment { connector: Arc::new(routes.clone()), ..Environment::default() };
    Client::builder([TUNNEL]).environment(environment).request_timeout(Duration::from_secs(5))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_happens_in_a_cluster_that_only_an_advertised_address_leads_to() {
    let ((meant, _), (other, in_other)) = tokio::join!(start(&["orders"]), start(&["orders"]));
    let network = Routes(Arc::new(Mutex::new(routes(&meant, &other))));
    let client = through(&network).connect().await.unwrap();
    let producer = client.producer().set("delivery.timeout.ms", "5000");
    let producer = producer.set("request.timeout.ms", "2000").build().await.unwrap();
    let error = producer.send(Record::to("orders").value("lost")).await.unwrap_err();
    let error = format!("{:#}", anyhow::Error::from(error));
    assert!(error.contains(&meant.bootstrap()[0]) && error.contains("advertised"), "{error}");

    // The bootstrap address may serve this, but the other cluster must not.
    drop(client.admin().delete_topics(["orders".parse().unwrap()]).await);
    in_other.admin().describe_topic(&"orders".parse().unwrap()).await.unwrap();
    assert!(values(&in_other, "orders").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_unpinned_client_follows_its_bootstrap_address_to_a_new_cluster() {
    let ((mut old, in_old), (new, in_new)) = tokio::join!(start(&["orders"]), start(&["orders"]));
    let network = Routes(Arc::new(Mutex::new(routes(&old, &old))));
    let unpinned = through(&network).connect().await.unwrap();
    let pinned = through(&network).cluster(in_old.cluster_id()).connect().await.unwrap();
    let (producer, mut events) =
        (unpinned.producer().build().await.unwrap(), unpinned.monitor().events());
    producer.send(Record::to("orders").value("old")).await.unwrap();

    *network.0.lock().unwrap() = routes(&new, &new);
    old.kill(1);
    let follow = async {
        let sends = async || producer.send(Record::to("orders").value("new")).await.is_ok();
        until("the producer works again", sends).await;
        event(&mut events, EventKind::ClusterChanged).await
    };
    let delete = async { pinned.admin().delete_topics(["orders".parse().unwrap()]).await };
    let (changed, deleted) = tokio::join!(follow, delete);
    assert!(changed.detail.contains(&in_new.cluster_id()), "{changed}");
    assert!(deleted.is_err(), "{deleted:?}");
    assert_eq!(unpinned.cluster_id(), in_new.cluster_id());
    assert_eq!(pinned.cluster_id(), in_old.cluster_id());
    assert_eq!(values(&in_new, "orders").await, ["new"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_can_start_before_the_brokers() {
    let (mut cluster, _) = start(&[]).await;
    cluster.kill(1);
    let client = || Client::builder(cluster.bootstrap()).connect_timeout(super::TIMEOUT);
    client().retry_connect(false).connect().await.unwrap_err();
    let connecting = tokio::spawn(client().connect());
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.restart(1).await.unwrap();
    assert!(connecting.await.unwrap().unwrap().monitor().health().is_running());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_takes_pem_text_and_a_token_source_may_fail_at_first() {
    let cluster = Cluster::builder().brokers(1).secure().start().await.unwrap();
    let (token, calls) = (cluster.admin_token().to_owned(), Arc::new(AtomicU32::new(0)));
    let counted = Arc::clone(&calls);
    let credentials = Credentials::token_source(move || {
        let (token, is_first) = (token.clone(), counted.fetch_add(1, Ordering::Relaxed) == 0);
        async move { if is_first { Err(BoxError::from("no vault")) } else { Ok(Token::new(token)) } }
    });
    let client = || Client::builder(cluster.bootstrap()).credentials(credentials.clone());
    let tls = Tls::new().ca_pem(std::fs::read(cluster.ca_file()).unwrap());
    client().tls(tls.clone()).connect().await.unwrap().admin().cluster().await.unwrap();
    assert_eq!(calls.load(Ordering::Relaxed), 2);
    let hanging = Credentials::token_source(std::future::pending);
    let waiting =
        client().tls(tls).credentials(hanging).connect_timeout(Duration::from_millis(200));
    assert!(waiting.connect().await.unwrap_err().to_string().contains("no token has arrived"));
    let error = client().tls(Tls::new().ca_pem("not PEM")).connect().await.unwrap_err();
    assert!(format!("{:#}", anyhow::Error::from(error)).contains("certificate"));
}
