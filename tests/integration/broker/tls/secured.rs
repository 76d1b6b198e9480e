//! A test cluster that uses TLS on every listener, with one CA for brokers and clients.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hyper_util::rt::TokioIo;
use tempfile::TempDir;
use tidelog_broker::config::{ClientAuth, Config, HostPort, ListenerTls, TlsMode};
use tidelog_broker::{Broker, Environment, StartError};
use tidelog_tls::{Authority, BrokerName, BrokerTls, ClientTls, KeyFiles, Subject};
use tidelog_types::BrokerId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Channel;

use crate::cluster::Cluster;

pub(super) const HOUR: Duration = Duration::from_secs(3600);

pub(super) struct Secured {
    pub(super) cluster: Cluster,
    authority: Authority,
    dir: TempDir,
    mode: TlsMode,
}

impl Secured {
    pub(super) async fn start(brokers: u32, mode: TlsMode) -> Self {
        let now = SystemTime::now();
        let (authority, ca) = Authority::create("test", now - HOUR * 2..now + HOUR * 2).unwrap();
        let (cluster, dir) = (Cluster::prepare(brokers).await, TempDir::new().unwrap());
        let mut secured = Self { cluster, authority, dir, mode };
        fs::write(secured.path("ca.pem"), ca.cert).unwrap();
        secured.issue("server", Subject::Server(&["127.0.0.1".to_owned()]), now - HOUR);
        secured.issue("alice", Subject::Client("alice"), now - HOUR);
        for id in 1..=brokers {
            let name = format!("broker{id}");
            secured.issue_broker(&name, id, now - HOUR);
            let config = secured.cluster.seat(id).config.clone();
            secured.cluster.seat(id).broker = Some(secured.run(config, &name).await.unwrap());
        }
        secured.cluster.ready().await;
        secured
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a certificate and its key to one file called `name`.
    pub(super) fn issue(&self, name: &str, subject: Subject<'_>, from: SystemTime) {
        let issued = self.authority.issue(subject, from..SystemTime::now() + HOUR).unwrap();
        fs::write(self.path("new"), issued.cert + &issued.key).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    pub(super) fn issue_broker(&self, name: &str, id: u32, from: SystemTime) {
        self.issue(name, Subject::Broker(&BrokerName::new("test", BrokerId(id)).unwrap()), from);
    }

    /// Starts a broker whose internal listener has the certificate `name`.
    pub(super) async fn run(&self, config: Config, name: &str) -> Result<Broker, StartError> {
        let listener = |name: &str| {
            let mut tls = ListenerTls::default();
            (tls.mode, tls.cert, tls.key) =
                (self.mode, Some(self.path(name)), Some(self.path(name)));
            tls
        };
        let mut settings = config;
        let tls = &mut settings.tls;
        (tls.client, tls.http, tls.internal) =
            (listener("server"), listener("server"), listener(name));
        tls.client.client_auth = ClientAuth::Required;
        tls.client.client_ca = Some(self.path("ca.pem"));
        tls.internal.client_ca = Some(self.path("ca.pem"));
        let env = Environment::system(&settings).unwrap();
        Broker::builder(settings, env).start().await
    }

    fn files(&self, name: &str) -> KeyFiles {
        KeyFiles::new(self.path(name), self.path(name))
    }

    /// A client that sends the certificate `name`, if any.
    pub(super) fn client(&self, name: Option<&str>) -> ClientTls {
        ClientTls::load(Some(self.path("ca.pem")), name.map(|name| self.files(name))).unwrap()
    }

    pub(super) fn config(&self, id: u32) -> &Config {
        &self.cluster.seats[id as usize - 1].config
    }

    /// A channel to a broker's client listener, with a valid client certificate.
    pub(super) fn channel(&self, id: u32) -> Channel {
        let tls = Arc::new(self.client(Some("alice")));
        channel(&self.config(id).listener.client.bind, move |io| {
            let tls = Arc::clone(&tls);
            async move { tls.connect("127.0.0.1", io).await }
        })
    }

    /// A channel to a broker's internal listener, with the broker certificate `name`.
    pub(super) fn peer_channel(&self, id: u32, name: &str) -> Channel {
        let tls = Arc::new(BrokerTls::load(self.files(name), self.path("ca.pem")).unwrap());
        channel(&self.config(id).listener.internal.bind, move |io| {
            let tls = Arc::clone(&tls);
            async move { Ok(tls.connect(Some(BrokerId(id)), io).await?.0) }
        })
    }

    /// The value of a broker's metric for one listener, read over HTTPS.
    pub(super) async fn metric(&self, id: u32, name: &str, listener: &str) -> u64 {
        let io = TcpStream::connect(self.config(id).listener.http.bind.to_string()).await.unwrap();
        let mut stream = self.client(None).connect("127.0.0.1", io).await.unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: h\r\n\r\n").await.unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).await.unwrap();
        let series = format!("{name}{{listener=\"{listener}\"}} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&series));
        value.unwrap_or_else(|| panic!("no {series} in {page}")).parse().unwrap()
    }
}

fn channel<F>(
    address: &HostPort,
    secure: impl Fn(TcpStream) -> F + Clone + Send + 'static,
) -> Channel
where
    F: Future<Output = io::Result<tidelog_tls::ClientStream<TcpStream>>> + Send + 'static,
{
    let (endpoint, address) = (Channel::from_static("http://broker"), address.to_string());
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let (address, secure) = (address.clone(), secure.clone());
        async move {
            let io = TcpStream::connect(address).await?;
            secure(io).await.map(TokioIo::new)
        }
    }))
}
