//! Turns the credentials of a connection's client into sessions.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tidelog_auth::token::{self, ApiToken, TokenHash};
use tidelog_auth::{Credentials, jwt};
use tidelog_raft::BoxedIo;
use tidelog_tls::Certificate;
use tidelog_types::acl::validate_principal;
use tidelog_types::sync::MutexExt;
use tidelog_types::user::{ADMIN_USER, validate_user_name};
use tidelog_types::{ErrorCode, Tree};
use tracing::{debug, warn};

use super::audit::{Event, EventKind};
use super::login::{Login, Proof};
use super::policy::is_admin;
use super::quotas::ConnectionSlot;
use crate::auth::{Operation, Resource};
use crate::clients::{Clients, Connection};
use crate::config::{AuthorizationMode, CertificatePrincipal};
use crate::{ClientMemory, Core, Endpoint, Error, Limit, PeerCertificate, Session};

/// How a client is connected.
#[derive(Clone, Debug, Default)]
pub struct Transport {
    /// The client's address, if the network knows it.
    pub host: Option<IpAddr>,
    /// The client's certificate on a TLS connection, or `None` on a plaintext connection.
    pub tls: Option<PeerCertificate>,
}

/// Authenticates the client of one connection.
#[derive(Debug)]
pub struct Authenticator {
    pub(super) core: Arc<Core>,
    listener: Endpoint,
    network: Option<Arc<str>>,
    pub(super) transport: Transport,
    /// Whether the connection may carry secrets.
    is_private: bool,
    /// The last login, with a hash of its credentials. gRPC sends them with every call, and
    /// verifying a password each time would be too slow. The cache is per connection, so that it
    /// cannot be used to guess another client's password at full speed.
    cached: Mutex<Option<(Option<TokenHash>, Arc<Login>)>>,
    slot: Mutex<ConnectionSlot>,
    connection: Option<Arc<Connection>>,
    probation: Option<Arc<dyn Probation>>,
}

/// The place of a connection that was accepted beyond a limit, to learn whose it is.
pub trait Probation: std::fmt::Debug + Send + Sync {
    /// Gives the connection a regular place, unless it has one.
    ///
    /// # Errors
    /// If there is no room for it.
    fn admit(&self) -> Result<(), Error>;
}

/// Why a login did not succeed.
#[derive(derive_more::From)]
pub(super) enum Failure {
    /// The credentials are missing or wrong.
    Rejected {
        reason: String,
        /// The user that the client claimed to be, if that user exists.
        user: Option<String>,
    },
    /// The broker cannot decide now, and the client should retry.
    #[from]
    Retry(Error),
}

impl Failure {
    pub(super) fn rejected(reason: impl ToString) -> Self {
        Self::Rejected { reason: reason.to_string(), user: None }
    }
}

impl From<tidelog_auth::Rejected> for Failure {
    fn from(reason: tidelog_auth::Rejected) -> Self {
        Self::rejected(reason)
    }
}

/// The credentials that a client sent, if any, or why they could not be parsed.
type Presented = Option<Result<Credentials, tidelog_auth::Rejected>>;

impl Authenticator {
    /// Creates the authenticator for a new connection to a listener for clients.
    ///
    /// # Panics
    /// For the internal listener, whose callers are brokers.
    #[must_use]
    pub fn new(core: Arc<Core>, listener: Endpoint, mut transport: Transport) -> Self {
        assert_ne!(listener, Endpoint::Internal, "brokers authenticate with TLS alone");
        transport.host = transport.host.map(|host| host.to_canonical());
        let (cached, slot) = Default::default();
        let is_private = transport.is_private();
        Self {
            core,
            listener,
            network: None,
            transport,
            is_private,
            cached,
            slot,
            connection: None,
            probation: None,
        }
    }

    /// Names the network of the listener. Its clients get the brokers' addresses on that network.
    #[must_use]
    pub fn on_network(self, network: Option<Arc<str>>) -> Self {
        Self { network, ..self }
    }

    /// Names the load balancer that the connection comes from, if its header gave the client's address.
    /// The hop from there decides whether plaintext may carry secrets.
    #[must_use]
    pub fn through_proxy(self, proxy: Option<IpAddr>) -> Self {
        let host = proxy.map(|proxy| proxy.to_canonical()).or(self.transport.host);
        Self { is_private: Transport { host, ..self.transport.clone() }.is_private(), ..self }
    }

    /// Lets operators list and close the connection, until the returned socket is dropped.
    #[must_use]
    pub fn register(&mut self, io: BoxedIo, peer: Option<SocketAddr>) -> BoxedIo {
        self.register_with(io, peer, self.core.client_memory().for_connection(), None)
    }

    /// Like [`Self::register`], for a connection that has its `memory` already. With `probation`, a login
    /// succeeds only once the connection has a regular place.
    #[must_use]
    pub fn register_with(
        &mut self,
        io: BoxedIo,
        peer: Option<SocketAddr>,
        memory: Arc<ClientMemory>,
        probation: Option<Arc<dyn Probation>>,
    ) -> BoxedIo {
        let listener = crate::ListenerId::new(self.listener, self.network.clone());
        let (connection, io) = Clients::register(
            &self.core,
            &listener,
            peer,
            self.transport.tls.is_some(),
            memory,
            io,
        );
        (self.connection, self.probation) = (Some(connection), probation);
        io
    }

    /// The memory that is charged to this connection.
    #[must_use]
    pub fn client_memory(&self) -> &Arc<ClientMemory> {
        self.connection.as_ref().map_or(self.core.client_memory(), |it| it.memory())
    }

    /// Whether the client would be rejected unless it sends credentials.
    #[must_use]
    pub fn needs_credentials(&self) -> bool {
        self.core.authorization() == AuthorizationMode::Enforce
            && self.certificate().is_none()
            && (self.listener == Endpoint::Http || !self.core.config.security.anonymous_clients)
    }

    /// Opens a session. Without credentials, the client's certificate names the user, and without
    /// that, the client is anonymous. `client_id` is the unverified name that the client gave
    /// itself.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` after a delay, or a retriable error if the broker cannot decide now.
    #[inline(never)]
    pub fn login<'a>(
        &'a self,
        presented: Presented,
        client_id: &'a str,
    ) -> BoxFuture<'a, Result<Session, Error>> {
        Box::pin(async move {
            let presented =
                presented.filter(|_| self.core.authorization() != AuthorizationMode::Off);
            let credentials = match presented.transpose() {
                Ok(credentials) => credentials,
                Err(reason) => return Err(self.fail(reason.into()).await),
            };
            let key = credentials
                .as_ref()
                .map(|it| TokenHash::of(&format!("{:?}{}", it.user(), it.secret())));
            let cached = self.cached.locked().clone().filter(|(cached, _)| *cached == key);
            let session = cached.map(|(_, login)| self.session(login, client_id));
            if let Some(session) = session.filter(|session| session.check_login().is_ok()) {
                return Ok(session);
            }
            let verified = match &credentials {
                Some(credentials) => self.verify(credentials).await,
                None => self.without_credentials(),
            };
            let session = self.finish(verified, client_id).await?;
            *self.cached.locked() = Some((key, Arc::clone(&session.login)));
            Ok(session)
        })
    }

    /// Continues a session that was opened on another connection, for a client that has proved with a
    /// secret of its own that the session is its.
    ///
    /// # Errors
    /// If this connection may not carry secrets, or the session's credential is no longer valid.
    pub fn resume(&self, session: &Session) -> Result<Session, Error> {
        if !self.is_private {
            return Err(Error::new(
                ErrorCode::Unauthenticated,
                "sessions are accepted only over TLS",
            ));
        }
        session.check_login()?;
        if session.login.usage.is_some() {
            self.slot.locked().take_for(&self.core, session.login.user())?;
        }
        Ok(self.session(Arc::clone(&session.login), &session.caller().client_id))
    }

    /// Replaces the credential of `session` and of all its clones with a password, token or JWT of the
    /// same user. A future from [`Session::revoked`] must be created again afterwards, in case the new
    /// credential expires earlier.
    ///
    /// # Errors
    /// As for [`Authenticator::login`], or if the secret proves another user or other groups.
    #[inline(never)]
    pub fn renew<'a>(
        &'a self,
        session: &'a Session,
        secret: &'a [u8],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if self.core.authorization() == AuthorizationMode::Off {
                return Ok(());
            }
            session.check_login()?;
            match self.verify_renewal(&session.login, secret).await {
                Ok(renewal) => {
                    *session.login.renewal.locked() = Some(Box::new(renewal));
                    // The cache must not let the old credential log in on the strength of the new one.
                    *self.cached.locked() = None;
                    Ok(())
                }
                Err(failure) => Err(self.fail(failure).await),
            }
        })
    }

    /// Decides whether the client may read the metrics.
    ///
    /// # Errors
    /// As for [`Authenticator::login`], or if the client may not describe the cluster.
    pub async fn authorize_metrics(&self, presented: Presented) -> Result<(), Error> {
        if self.core.authorization() == AuthorizationMode::Off
            || self.core.config.security.anonymous_metrics
        {
            return Ok(());
        }
        self.login(presented, "").await?.authorize(Operation::Describe, Resource::Cluster)
    }

    async fn verify(&self, credentials: &Credentials) -> Result<Login, Failure> {
        self.check_transport()?;
        let secret = credentials.secret();
        match credentials.user() {
            _ if secret.starts_with(token::PREFIX) => self.verify_token(secret),
            _ if jwt::is_jwt(secret) => self.core.security.oidc.verify(&self.core, secret).await,
            Some(user) => self.verify_password(user, secret).await,
            None => Err(Failure::rejected("the bearer token is neither an API token nor a JWT")),
        }
    }

    /// Running calls keep the identity that they started with, so a renewal cannot change it.
    async fn verify_renewal(&self, current: &Login, secret: &[u8]) -> Result<Login, Failure> {
        let plain = [b"\0", current.user().as_bytes(), b"\0", secret].concat();
        let renewal = self.verify(&Credentials::from_plain(&plain)?).await?;
        if current.is_anonymous() || renewal.principal != current.principal {
            return Err(Failure::rejected("the new secret belongs to another user"));
        }
        if BTreeSet::from_items(&*renewal.groups) != BTreeSet::from_items(&*current.groups) {
            return Err(Failure::rejected("the user's groups have changed: connect again"));
        }
        Ok(renewal)
    }

    /// Rejects a secret that crossed the network in plaintext, so that the mistake is noticed.
    fn check_transport(&self) -> Result<(), Failure> {
        if self.is_private {
            return Ok(());
        }
        Err(Failure::rejected("passwords and tokens are accepted only over TLS"))
    }

    fn verify_token(&self, text: &str) -> Result<Login, Failure> {
        let token = ApiToken::parse(text)
            .ok_or_else(|| Failure::rejected("the API token is malformed or incomplete"))?;
        let hash = token.hash();
        // `sha256sum FILE` also hashes the line feed at the end of the file.
        let of_file = TokenHash::of(&format!("{text}\n"));
        let admins = &self.core.config.security.admin_token_sha256;
        if admins.contains(&hash) || admins.contains(&of_file) {
            return Ok(Login::new(ADMIN_USER, Proof::AdminToken));
        }
        let tables = self.core.security_tables()?;
        let Some(stored) = tables.token(token.id()).filter(|it| TokenHash(it.hash) == hash) else {
            return Err(Failure::rejected("the API token is wrong or was deleted"));
        };
        if stored.expires.is_some_and(|at| at <= self.core.now()) {
            let reason = "the API token has expired".to_owned();
            return Err(Failure::Rejected { reason, user: Some(stored.user.clone()) });
        }
        Ok(Login {
            expires: stored.expires,
            ..Login::new(&stored.user, Proof::Token(stored.id, hash))
        })
    }

    fn without_credentials(&self) -> Result<Login, Failure> {
        match self.certificate() {
            _ if self.core.authorization() == AuthorizationMode::Off => Ok(Login::anonymous()),
            Some(certificate) => self.certificate_login(certificate),
            None if self.needs_credentials() => Err(Failure::rejected(match self.listener {
                Endpoint::Kafka => "the broker requires SASL or a client certificate",
                _ => "the broker requires a token, a password or a client certificate",
            })),
            None => Ok(Login::anonymous()),
        }
    }

    fn certificate(&self) -> Option<&Certificate> {
        self.transport.tls.as_ref()?.0.as_deref()
    }

    fn certificate_login(&self, certificate: &Certificate) -> Result<Login, Failure> {
        let unusable = |problem: &dyn std::fmt::Display| {
            Failure::rejected(format!("the client certificate does not name a user: {problem}"))
        };
        let user = match self.core.config.security.certificate_principal {
            CertificatePrincipal::Subject => &certificate.distinguished_name,
            CertificatePrincipal::CommonName => {
                let name = certificate.common_name.as_ref();
                let name = name.ok_or_else(|| unusable(&"it must have exactly one common name"))?;
                validate_user_name(name).map_err(|err| unusable(&err))?;
                name
            }
        };
        let login = Login::new(user, Proof::Certificate);
        validate_principal(&login.principal).map_err(|err| unusable(&err))?;
        Ok(login)
    }

    /// Admits a verified client and opens its session, or reports the failure.
    pub(super) async fn finish(
        &self,
        verified: Result<Login, Failure>,
        client_id: &str,
    ) -> Result<Session, Error> {
        let mut login = match verified {
            Ok(login) => login,
            Err(failure) => return Err(self.fail(failure).await),
        };
        if self.core.authorization() == AuthorizationMode::Off {
            return self.admit(self.session(Arc::new(Login::anonymous()), client_id)).await;
        }
        login.is_admin = is_admin(&self.core.config.security, &login.principal, &login.groups);
        if !login.is_admin {
            if self.core.authorization() == AuthorizationMode::Enforce {
                self.core.security_tables()?;
            }
            login.usage = Some(self.slot.locked().take_for(&self.core, login.user())?);
        }
        self.admit(self.session(Arc::new(login), client_id)).await
    }

    /// Waits for the place of a connection on probation.
    async fn admit(&self, session: Session) -> Result<Session, Error> {
        if let Some(probation) = &self.probation {
            let limits = [Limit::Connections, Limit::ClientBytes];
            session.account().wait_for_room(&limits, || probation.admit()).await?;
        }
        Ok(session)
    }

    /// Records a failed login, and returns its error after a delay.
    pub(super) async fn fail(&self, failure: Failure) -> Error {
        let (reason, user) = match failure {
            Failure::Rejected { reason, user } => (reason, user),
            Failure::Retry(error) => return error,
        };
        let (security, host) = (&self.core.security, self.transport.host);
        let principal = user.map(|user| format!("User:{user}"));
        security.failed_logins.add(1);
        let (listener, peer) = (self.listener.as_str(), host.map(tracing::field::display));
        if security.login_warnings.allow() {
            warn!(listener, peer, principal, reason, "authentication failed");
        } else {
            debug!(listener, peer, principal, reason, "authentication failed");
        }
        let event = Event { principal, host, listener, ..Event::new(EventKind::LoginFailed) };
        security
            .audit
            .record_repeated(&self.core, Event { outcome: Some(reason.clone()), ..event });
        security.throttle.delay_failure().await;
        Error::new(ErrorCode::Unauthenticated, format!("authentication failed: {reason}"))
    }

    fn session(&self, login: Arc<Login>, client_id: &str) -> Session {
        let listener = crate::ListenerId::new(self.listener, self.network.clone());
        Session::for_client(
            &self.core,
            listener,
            self.transport.host,
            self.is_private,
            login,
            client_id,
        )
        .on_connection(self.connection.clone())
    }
}

impl Transport {
    /// Whether the connection is encrypted or doesn't leave the machine.
    pub(crate) fn is_private(&self) -> bool {
        self.tls.is_some() || self.host.is_some_and(|host| host.is_loopback())
    }
}
