//! Adds TLS and access control to the cluster of `tidelog dev --secure`.

use std::path::Path;
use std::time::{Duration, SystemTime};

use tidelog_terminal::Failure;
use tidelog_terminal::certificates::{
    ADMIN, BrokerSpec, DEFAULT_DAYS, Directory, create_admin_token, security_section,
};
use tidelog_text::Endpoint;
use tidelog_tls::Certificate;

use super::{Broker, LocalCluster};

/// A restart renews the certificates that expire within this time.
const RENEWAL_MARGIN: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// How clients connect to a secure cluster.
pub(super) struct Access {
    /// The options for the command line.
    pub(super) options: String,
    /// The settings for Kafka clients.
    pub(super) kafka: String,
    /// The file with the administrator's token.
    pub(super) token_file: std::path::PathBuf,
}

/// Makes the brokers require TLS and enforce ACLs, with the certificates and the token in `root`.
/// Creates those on the first run. The HTTP listeners and the console stay in plaintext, on the loopback address.
pub(super) fn secure(cluster: &LocalCluster, root: &Path) -> Result<Access, Failure> {
    let specs: Vec<BrokerSpec> = cluster.brokers().iter().map(spec).collect();
    let mut directory = match Directory::exists(root) {
        true => Directory::open(root)?,
        false => Directory::init(root, "dev", &specs, DEFAULT_DAYS)?,
    };
    if !directory.admin_token_file().exists() {
        create_admin_token(&directory.admin_token_file())?;
    }
    for (broker, spec) in cluster.brokers().iter().zip(&specs) {
        if needs_renewal(&directory.broker_dir(spec.id).join("broker.pem")) {
            directory.issue_broker(spec, &[], None)?;
        }
        configure(broker, &directory)?;
    }
    let admin = directory.client_dir(ADMIN);
    if needs_renewal(&admin.join("client.pem")) {
        directory.issue_client(ADMIN, None)?;
    }
    Ok(Access {
        options: directory.admin_flags(),
        kafka: kafka_settings(&admin),
        token_file: directory.admin_token_file(),
    })
}

fn spec(broker: &Broker) -> BrokerSpec {
    let ports = broker.ports();
    BrokerSpec { id: broker.id(), host: Some(ports.host.to_string()), port: Some(ports.internal) }
}

fn needs_renewal(path: &Path) -> bool {
    !Certificate::read(path).is_ok_and(|it| it.not_after > SystemTime::now() + RENEWAL_MARGIN)
}

/// Appends the `security` and `tls` sections to the configuration file that the cluster has just written.
fn configure(broker: &Broker, directory: &Directory) -> Result<(), Failure> {
    let path = broker.config();
    let failed = |err| Failure::because(format!("cannot update {}", path.display()), &err);
    let mut text = std::fs::read_to_string(path).map_err(failed)?;
    text += &format!("\n[security]\n{}", security_section(directory.admin_token_hash()?));
    let tls = |listener| directory.tls_section(broker.id(), listener);
    text += &format!("\n[tls]\n{}", tls(Endpoint::Client));
    text += &format!("\n[listener.internal.tls]\n{}", tls(Endpoint::Internal));
    for name in [Endpoint::Http, Endpoint::Console] {
        text += &format!("\n[listener.{name}.tls]\nmode = \"off\"\n");
    }
    std::fs::write(path, text).map_err(failed)
}

fn kafka_settings(client: &Path) -> String {
    let dir = client.display();
    format!(
        "and, for librdkafka:\n\n  \
         security.protocol=SSL\n  \
         ssl.ca.location={dir}/ca.pem\n  \
         ssl.certificate.location={dir}/client.pem\n  \
         ssl.key.location={dir}/client.key\n\n\
         or, for Java:\n\n  \
         security.protocol=SSL\n  \
         ssl.truststore.type=PEM\n  \
         ssl.truststore.location={dir}/ca.pem\n  \
         ssl.keystore.type=PEM\n  \
         ssl.keystore.location={dir}/keystore.pem\n"
    )
}
