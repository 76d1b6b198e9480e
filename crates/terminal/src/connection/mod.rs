//! Connects to a cluster, and provides the lookups that several commands need.

mod errors;
pub mod offsets;
pub mod readers;
mod risks;
mod topics;
mod unconfirmed;
mod warnings;
pub mod write_mode;
mod wrong_port;

use std::sync::Once;
use std::time::Duration;

use tidelog_client::{Client, ClientBuilder, Error};

use crate::{Exit, Failure, Globals, Login, Target, TlsOptions, warn};
pub use risks::Risks;
pub use topics::{
    broker_addresses, describe_current, describe_latest, limits, partition_count, replicas,
    require_broker, select_partitions, unknown_partition,
};
pub use unconfirmed::warn_unconfirmed;

/// The timeout for the first connection to the cluster. It is short so that a mistyped address, the
/// most likely cause of a failure, is reported quickly.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// How a client secures its connections and authenticates. The default is anonymous plaintext.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The TLS settings, or `None` for plaintext.
    pub tls: Option<TlsOptions>,
    /// The credential, or `None` to stay anonymous.
    pub login: Option<Login>,
}

impl Access {
    /// Returns the access to `target`, and reads its secret.
    pub fn to(target: &Target, globals: &Globals) -> Result<Self, Failure> {
        let login = Login::read(globals, target.credentials.as_ref())?;
        Ok(Self { tls: target.tls.clone(), login })
    }

    /// Adds the TLS options and the credentials to a client's settings.
    pub fn configure(&self, builder: ClientBuilder) -> ClientBuilder {
        let builder = self.tls.iter().map(TlsOptions::for_client).fold(builder, ClientBuilder::tls);
        self.login.iter().map(Login::for_client).fold(builder, ClientBuilder::credentials)
    }
}

/// Connects to the cluster selected by the flags, the environment or the context.
pub async fn connect(globals: &Globals) -> Result<Client, Failure> {
    // A command must not change a cluster other than the one that it has looked at.
    connect_with(globals, |builder| builder.follow_bootstrap(false)).await
}

/// Like [`connect`], for a command that streams records, and reads from the replicas in `rack`. It
/// follows its bootstrap address to a restored or promoted cluster, and warns while it is stuck.
pub async fn connect_streaming(globals: &Globals, rack: &str) -> Result<Client, Failure> {
    let client = connect_with(globals, |builder| builder.rack(rack)).await?;
    tokio::spawn(warnings::print(client.monitor().events(), globals.color()));
    Ok(client)
}

async fn connect_with(
    globals: &Globals,
    set_up: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> Result<Client, Failure> {
    let target = Target::find(globals)?;
    let within = globals.request_timeout();
    let mut builder = set_up(Client::builder(&target.bootstrap))
        .client_id("tidelog-cli")
        .retry_connect(false)
        .connect_timeout(CONNECT_TIMEOUT.min(within))
        .request_timeout(within);
    if let Some(cluster) = &target.cluster {
        builder = builder.cluster(cluster);
    }
    // A benchmark opens many connections.
    static WARNED: Once = Once::new();
    WARNED.call_once(|| target.warnings().for_each(|warning| warn(globals.color(), warning)));
    let builder = Access::to(&target, globals)?.configure(builder);
    let connected = builder.connect().await;
    if let Err(Error::Unreachable { tried }) = &connected
        && let Some(first) = tried.first()
        && wrong_port::speaks_kafka(&first.address).await
    {
        return Err(Failure::new(format!("{} is a Kafka listener", first.address))
            .next_step("pass the broker's client address, whose default port is 7071"));
    }
    connected.map_err(|error| match error {
        Error::Credentials { .. } | Error::CredentialsNeedTls { .. } => {
            Failure::from(error).exit(Exit::Usage)
        }
        error if error.connect_failure().is_some() => error.into(),
        Error::Unreachable { .. } | Error::Unavailable { .. } => Failure::from(error).next_step(
            "start a broker (`tidelog dev` runs three), or pass your brokers' client addresses \
             with -b",
        ),
        Error::Setting { .. } | Error::Certificate { .. } => Failure::from(error).exit(Exit::Usage),
        error => error.into(),
    })
}

/// Tries a login, because brokers store only verifiers.
pub async fn can_log_in(globals: &Globals, name: &str, password: &str) -> bool {
    let Ok(target) = Target::find(globals) else { return false };
    let login = Login::Password { user: name.to_owned(), password: password.to_owned() };
    let access = Access { tls: target.tls.clone(), login: Some(login) };
    let builder = Client::builder(&target.bootstrap).client_id("tidelog-cli").retry_connect(false);
    let Ok(client) = access.configure(builder).connect().await else { return false };
    client.security().who_am_i().await.is_ok_and(|identity| identity.method == "password")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_bootstrap_names_every_address() {
        let mut globals = Globals::for_tests("");
        globals.bootstrap = vec!["127.0.0.1:1".into(), "127.0.0.1:2".into()];
        let failure = crate::block_on(connect(&globals)).map(drop).unwrap_err();
        let text = failure.to_string();
        assert!(text.contains("127.0.0.1:1") && text.contains("127.0.0.1:2"), "{text}");
        assert!(text.contains("-b") && !text.contains('\n'), "{text}");
    }
}
