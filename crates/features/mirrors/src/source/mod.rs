//! The cluster that a mirror copies.
//!
//! Only a file on the broker can name a source. So the metadata holds no secret, and no caller can
//! make a broker connect to an address of the caller's choice.

mod connection;
mod dialer;
mod fetch;
mod fetch_session;
mod file;
mod layout;
mod native;
mod oauth;
mod registry;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex};

use tidelog_core::outbound::Dialer;
use tidelog_core::request::task_failed;
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::Call;
use tidelog_types::ErrorCode;
use tidelog_types::batch::Origin;
use tidelog_types::sync::MutexExt;

pub(crate) use self::connection::Connection;
pub(crate) use self::fetch::{Bound, Fetched, Wanted, fetch, list_offsets};
pub(crate) use self::fetch_session::FetchSession;
use self::file::SourceFile;
pub(crate) use self::layout::{Layout, Located, says_gone};
pub(crate) use self::native::Native;
use self::oauth::Token;
pub(crate) use self::registry::{Registry, encode_segment};

/// The most characters in a message about a source, which can quote the source's own text.
const MESSAGE_CHARS_MAX: usize = 500;
/// The most idle connections to one source.
const IDLE_MAX: usize = 64;

/// One version of a source's file, with the connections that were made under it.
#[derive(Debug)]
pub(crate) struct Source {
    file: SourceFile,
    token: Option<Token>,
    dialer: Dialer,
    native: Option<Native>,
    idle: Mutex<BTreeMap<String, Connection>>,
    /// The brokers to ask for metadata before the bootstrap addresses, the last responsive one first.
    contacts: Mutex<Vec<String>>,
    /// The cluster that the mirror copies, or else the one that a bootstrap address has led to.
    cluster_id: Mutex<Option<String>>,
}

impl Source {
    /// Reads the source's file. Returns `known` unless the file has changed, or its token is due for renewal.
    pub(crate) async fn load(
        core: &Core,
        name: &str,
        known: Option<Arc<Self>>,
    ) -> Result<Arc<Self>, Error> {
        let on_broker = |problem| failed(format!("broker {}: {problem}", core.config.broker()));
        let unset = || on_broker("mirror.sources_dir is not set".to_owned());
        let path =
            core.config.mirror.sources_dir.as_ref().ok_or_else(unset)?.join(format!("{name}.toml"));
        let connector = core.tls.plain_connector(&core.env);
        let file = core
            .env
            .blocking(move || SourceFile::read(&path))
            .await
            .map_err(task_failed)?
            .map_err(on_broker)?;
        if let Some(known) = known
            .filter(|known| known.file == file && known.token.as_ref().is_none_or(Token::is_fresh))
        {
            return Ok(known);
        }
        let token = Token::get(core, file.sasl.as_ref()).await.map_err(on_broker)?;
        let load = move || {
            let mut dialer = dialer::load(&connector, file.tls.as_ref(), &[])?;
            // SCRAM proves the password without sending it.
            if file.sasl.as_ref().is_some_and(|sasl| sasl.mechanism.scram().is_none()) {
                dialer = dialer
                    .carrying_secret("add a [tls] section to the source's file, or use SCRAM");
            }
            Ok(Arc::new(Self {
                dialer,
                native: Native::new(&connector, &file, token.as_ref())?,
                token,
                file,
                idle: Mutex::default(),
                contacts: Mutex::default(),
                cluster_id: Mutex::default(),
            }))
        };
        core.env.blocking(load).await.map_err(task_failed)?.map_err(on_broker)
    }

    pub(crate) const fn origin(&self) -> Origin {
        if self.native.is_some() { Origin::Tidelog } else { Origin::Other }
    }

    /// Whether the source's file names a schema registry.
    pub(crate) const fn has_registry(&self) -> bool {
        self.file.registry.is_some()
    }

    /// The gRPC API of a Tidelog source.
    pub(crate) fn native(&self) -> Result<&Native, Error> {
        let message = "this needs a Tidelog source, but the source's file has no [tidelog] section";
        self.native.as_ref().ok_or_else(|| failed(message))
    }

    /// Sends a request that changes nothing, on an idle connection if there is one.
    pub(crate) async fn call<C: Call>(
        &self,
        core: &Core,
        address: &str,
        request: &C,
    ) -> Result<C::Response, Error> {
        let mut connection = self.connect(core, address).await?;
        let response = connection.call(request).await?;
        self.release(connection);
        Ok(response)
    }

    /// Makes the source refuse connections to brokers of any other cluster.
    pub(crate) fn expect_cluster(&self, id: &str) {
        *self.cluster_id.locked() = (!id.is_empty()).then(|| id.to_owned());
    }

    /// Takes an idle connection or opens one, and checks that it leads to the source's cluster.
    pub(crate) async fn connect(&self, core: &Core, address: &str) -> Result<Connection, Error> {
        let mut connection = self.connect_to_any_cluster(core, address).await?;
        let found = Box::pin(connection.cluster_id()).await?;
        self.check_cluster(address, found)?;
        Ok(connection)
    }

    fn check_cluster(&self, address: &str, found: &str) -> Result<(), Error> {
        match &*self.cluster_id.locked() {
            Some(expected) if expected != found => Err(failed(format!(
                "the source's address {address} leads to cluster {found}, not to {expected}: check \
                 the source's advertised listeners"
            ))),
            _ => Ok(()),
        }
    }

    async fn connect_to_any_cluster(
        &self,
        core: &Core,
        address: &str,
    ) -> Result<Connection, Error> {
        let idle = self.idle.locked().remove(address);
        match idle.and_then(Connection::into_reusable) {
            Some(connection) => Ok(connection),
            None => Box::pin(Connection::open(core, self, address)).await,
        }
    }

    /// Keeps a connection whose last call has succeeded.
    pub(crate) fn release(&self, connection: Connection) {
        let mut idle = self.idle.locked();
        idle.insert(connection.address().to_owned(), connection);
        if idle.len() > IDLE_MAX {
            idle.pop_first();
        }
    }
}

/// The error for anything that is wrong with a source.
pub(crate) fn failed(message: impl Display) -> Error {
    Error::new(ErrorCode::MirrorSourceFailed, one_line(message))
}

/// Shortens a message that quotes a source, and removes its control characters.
pub(crate) fn one_line(message: impl Display) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    message.to_string().chars().take(MESSAGE_CHARS_MAX).map(printable).collect()
}

/// Fails if a source has responded with an error code. `action` completes "the source refuses to".
pub(crate) fn check(code: i16, action: impl Display) -> Result<(), Error> {
    match ErrorCode::from_number(code.into()) {
        _ if code == 0 => Ok(()),
        Some(known) => Err(failed(format!("the source refuses to {action}: {}", known.name()))),
        None => Err(failed(format!("the source refuses to {action}: error code {code}"))),
    }
}
