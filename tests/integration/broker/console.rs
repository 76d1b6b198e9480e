//! The console's host check. `tests/compat/console` tests its pages in a browser.

use tidelog_broker::config::HostPort;
use tidelog_broker::{Broker, Environment};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_security_only_the_configured_name_is_served() {
    let mut cluster = Cluster::prepare(1).await;
    let mut settings = cluster.seat(1).config.clone();
    settings.console.bind = Some(HostPort { host: "127.0.0.1".to_owned(), port: 0 });
    settings.console.host = Some("console.example".to_owned());
    let env = Environment::system(&settings).unwrap();
    cluster.seat(1).broker = Some(Broker::builder(settings, env).start().await.unwrap());
    cluster.ready().await;
    for (host, status) in [("Console.Example:80", "200"), ("other.example", "421"), ("", "421")] {
        let mut stream = crate::queues::connect(&cluster, 1, "console").await;
        let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        let mut response = String::new();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(&response[9..12], status, "{host}");
    }
    cluster.stop_all().await;
}
