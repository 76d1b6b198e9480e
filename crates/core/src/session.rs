//! The only way for a protocol front end to reach topics, consumer groups and the cluster.

use std::net::IpAddr;
use std::sync::Arc;

use tidelog_metadata::AclTable;
use tidelog_state::queue::Delegator;
use tidelog_text::{Endpoint, ListenerId};
use tidelog_types::{AUDIT_TOPIC, ErrorCode, RaftGroupId};
use tokio::time::Instant;
use tracing::debug;

use crate::auth::{Caller, Operation, Principal, Resource};
use crate::clients::{Connection, Consumer};
use crate::cluster::Cluster;
use crate::cluster::route::{LeaderCall, Policy};
use crate::config::AuthorizationMode;
use crate::security::Transport;
use crate::security::audit::{Event, EventKind};
use crate::security::login::{Login, Proof};
use crate::security::policy::{Action, Decision, Subject, decide, is_admin};
use crate::{Account, ClientMemory, Core, Error};

/// One caller's access to the broker. Every method authorizes the caller first. Cloning is cheap.
///
/// An [`Authenticator`](crate::Authenticator) opens the sessions of clients.
#[derive(Clone, Debug)]
pub struct Session {
    /// The broker that serves the caller.
    pub core: Arc<Core>,
    pub(crate) login: Arc<Login>,
    caller: Arc<Caller>,
    origin: Origin,
    connection: Option<Arc<Connection>>,
}

/// Where a session's calls come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// A client. `is_private` says whether its connection may carry secrets.
    Client { is_private: bool },
    /// Another broker, which has authorized the call if a client made it.
    Peer,
    /// A task of this broker.
    Local,
}

/// The result of checking a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Allowed,
    /// Allowed only because the mode is `warn`.
    Tolerated,
    Denied,
}

impl Core {
    /// Opens a session for a caller on the internal listener, which is trusted.
    #[must_use]
    pub(crate) fn peer_session(self: &Arc<Self>) -> Session {
        let caller = Arc::new(Caller::new(Principal::Broker, Endpoint::Internal));
        Session {
            core: Arc::clone(self),
            login: Arc::new(Login::anonymous()),
            caller,
            origin: Origin::Peer,
            connection: None,
        }
    }

    /// Opens a session for a task of this broker. Unlike a peer's calls, its calls are forwarded.
    pub(crate) fn own_session(self: &Arc<Self>) -> Session {
        Session { origin: Origin::Local, ..self.peer_session() }
    }

    /// Opens a session for a task that this broker does on behalf of `delegator`, whose current ACLs
    /// apply.
    pub(crate) fn delegated_session(self: &Arc<Self>, delegator: &Delegator) -> Session {
        let mut login = Login::new(&delegator.user, Proof::Delegation);
        login.groups = delegator.groups.as_slice().into();
        login.is_admin = is_admin(&self.config.security, &login.principal, &login.groups);
        let transport = Transport { host: delegator.host, tls: None };
        Session::for_client(
            self,
            Endpoint::Client.into(),
            transport.host,
            transport.is_private(),
            Arc::new(login),
            "",
        )
    }
}

impl Session {
    pub(crate) fn for_client(
        core: &Arc<Core>,
        ListenerId { endpoint: listener, network }: ListenerId,
        host: Option<IpAddr>,
        is_private: bool,
        login: Arc<Login>,
        client_id: &str,
    ) -> Self {
        let principal = match login.is_anonymous() {
            true => Principal::Anonymous,
            false => Principal::User(login.user().to_owned()),
        };
        let (client_id, groups) = (client_id.to_owned(), Arc::clone(&login.groups));
        let caller = Arc::new(Caller { principal, listener, network, client_id, host, groups });
        let origin = Origin::Client { is_private };
        Self { core: Arc::clone(core), login, caller, origin, connection: None }
    }

    /// The caller.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// A session for the same caller under another client id.
    #[must_use]
    pub fn with_client_id(&self, client_id: &str) -> Self {
        let caller = Caller { client_id: client_id.to_owned(), ..Caller::clone(&self.caller) };
        Self { caller: Arc::new(caller), ..self.clone() }.on_connection(self.connection.clone())
    }

    /// Makes this the session that the list of connections shows for `connection`.
    pub(crate) fn on_connection(self, connection: Option<Arc<Connection>>) -> Self {
        if let Some(connection) = &connection {
            connection.set_caller(&self.caller);
        }
        Self { connection, ..self }
    }

    /// The memory that is charged to the caller's connection, or without one, to the broker.
    #[must_use]
    pub fn client_memory(&self) -> &Arc<ClientMemory> {
        self.connection.as_ref().map_or(self.core.client_memory(), |it| it.memory())
    }

    /// The account of [`Self::client_memory`].
    #[must_use]
    pub fn account(&self) -> &Arc<Account> {
        self.client_memory().account()
    }

    /// The caller's connection, unless the caller is this broker.
    pub(crate) const fn connection(&self) -> Option<&Arc<Connection>> {
        self.connection.as_ref()
    }

    /// Lists a consumer with the caller's connection.
    pub fn touch_consumer(&self, consumer: Consumer<'_>) {
        if let Some(connection) = &self.connection {
            connection.touch(consumer);
        }
    }

    /// Undoes [`Session::touch_consumer`].
    pub fn forget_consumer(&self, consumer: Consumer<'_>) {
        if let Some(connection) = &self.connection {
            connection.forget(consumer);
        }
    }

    /// Completes once the broker stops, when streams should end.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        self.core.stopped()
    }

    /// Whether the caller may perform `operation` on `resource`. This leaves no audit event, so use
    /// it to filter a listing.
    #[must_use]
    pub fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.verdict(operation, resource) != Verdict::Denied
    }

    /// Rejects the call unless the caller's credential is still valid, and the caller may perform
    /// `operation` on `resource`.
    ///
    /// # Errors
    /// The protocol's error for the denial, which also leaves an audit event.
    pub fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Error> {
        self.check_login()?;
        self.conclude(self.verdict(operation, resource), operation, resource)
    }

    /// Like [`Session::authorize`], for an action that another user has allowed. It needs no ACL
    /// that allows it, but fails if one denies it.
    pub(crate) fn refuse_if_denied(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Error> {
        if self.is_broker() || self.core.authorization() == AuthorizationMode::Off {
            return Ok(());
        }
        let tables = self.core.security_tables();
        let action = Action::new(operation, resource);
        match tables.as_ref().map(|tables| decide(tables.acls(), self.subject(), action)) {
            Ok(decision) if decision.is_allowed() || decision == Decision::NoMatch => Ok(()),
            Err(error) if self.core.authorization() == AuthorizationMode::Enforce => {
                Err(error.clone())
            }
            _ => self.authorize(operation, resource),
        }
    }

    /// Whether the ACLs let the caller write to at least one topic. A front end that cannot know the
    /// topic before it has read a request uses this to decide how much to read.
    #[must_use]
    pub fn may_write_somewhere(&self) -> bool {
        let action = Action::new(Operation::Write, Resource::Cluster);
        self.core.authorization() != AuthorizationMode::Enforce
            || self.login.is_admin
            || (self.core.security_tables())
                .is_ok_and(|tables| decide(tables.acls(), self.subject(), action).is_allowed())
    }

    /// The caller, for tasks that the broker later does on its behalf. An anonymous caller
    /// counts only while ACLs restrict it.
    pub fn as_delegator(&self) -> Option<Delegator> {
        let mut delegator = Delegator::default();
        self.login.user().clone_into(&mut delegator.user);
        delegator.groups = self.login.groups.to_vec();
        delegator.host = self.caller.host;
        let is_restricted =
            self.core.authorization() == AuthorizationMode::Enforce && !self.is_broker();
        (!self.login.is_anonymous() || is_restricted).then_some(delegator)
    }

    /// Like [`Session::authorize`] for the cluster, but mode `warn` tolerates nothing. Otherwise any
    /// client could give itself a permission before the ACLs are enforced.
    pub fn authorize_strictly(&self, operation: Operation) -> Result<(), Error> {
        self.check_login()?;
        let verdict = match self.verdict(operation, Resource::Cluster) {
            Verdict::Tolerated => {
                // Before the ACLs are loaded, the caller must retry.
                self.core.security_tables()?;
                Verdict::Denied
            }
            verdict => verdict,
        };
        self.conclude(verdict, operation, Resource::Cluster)
    }

    /// Fails if the caller's credential has expired or was revoked.
    pub fn check_login(&self) -> Result<(), Error> {
        if self.login.is_anonymous() {
            return Ok(());
        }
        self.login.check(&self.core, self.core.security.tables.borrow().as_deref())
    }

    /// The one authorization point: it alone asks the ACLs and the installed authorizer, and both
    /// must agree. Brokers are trusted, because a forwarded call was authorized where it entered.
    fn verdict(&self, operation: Operation, resource: Resource<'_>) -> Verdict {
        if self.is_broker() {
            return Verdict::Allowed;
        }
        if !self.core.authorizer.allows(&self.caller, operation, resource) {
            return Verdict::Denied;
        }
        let mode = self.core.authorization();
        if mode == AuthorizationMode::Off {
            return Verdict::Allowed;
        }
        let (tables, no_acls) = (self.core.security.tables.borrow(), AclTable::default());
        let acls = tables.as_ref().map_or(&no_acls, |tables| tables.acls());
        match decide(acls, self.subject(), Action::new(operation, resource)) {
            decision if decision.is_allowed() && !self.lacks_credentials() => Verdict::Allowed,
            Decision::AuditTopic => Verdict::Denied,
            _ if mode == AuthorizationMode::Warn => Verdict::Tolerated,
            _ => Verdict::Denied,
        }
    }

    /// Records a verdict, and returns the error for a denial.
    fn conclude(
        &self,
        verdict: Verdict,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Error> {
        let (core, action) = (&*self.core, Action::new(operation, resource));
        let event = |kind| Event::by(self, kind, action.operation.name(), action.resource());
        match verdict {
            Verdict::Allowed
                if self.is_broker() || core.authorization() == AuthorizationMode::Off => {}
            Verdict::Allowed => {
                let access = (&self.login.principal, action);
                core.security.audit.record_access(core, access, || event(EventKind::Access));
            }
            // Before the ACLs are loaded, it is unknown what they would deny.
            Verdict::Tolerated if core.security.tables.borrow().is_none() => {}
            Verdict::Tolerated => {
                core.security.would_deny.add(1);
                core.security
                    .denials
                    .record(self.subject(), (!self.lacks_credentials()).then_some(action));
                core.security.audit.record_repeated(core, event(EventKind::WouldDeny));
            }
            Verdict::Denied => {
                core.security.denied.add(1);
                core.security.audit.record_repeated(core, event(EventKind::Denied));
                return Err(self.denied(action, resource));
            }
        }
        Ok(())
    }

    fn denied(&self, action: Action<'_>, resource: Resource<'_>) -> Error {
        let code = match resource {
            Resource::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
        };
        let (principal, client_id) = (&self.login.principal, &self.caller.client_id);
        debug!(principal, client_id, %action, "authorization denied");
        let message = match decide(&AclTable::default(), self.subject(), action) {
            Decision::AuditTopic => {
                format!("not authorized: clients cannot change the topic {AUDIT_TOPIC}")
            }
            _ => format!("not authorized: {principal} needs {action}"),
        };
        Error::new(code, message)
    }

    fn subject(&self) -> Subject<'_> {
        let Login { principal, groups, is_admin, .. } = &*self.login;
        Subject { principal, groups, host: self.caller.host, is_admin: *is_admin }
    }

    /// Whether mode `enforce` would not admit the caller at all.
    fn lacks_credentials(&self) -> bool {
        let admits =
            self.core.config.security.anonymous_clients && self.caller.listener != Endpoint::Http;
        self.login.is_anonymous() && !admits
    }

    /// Whether a listing may show `resource` to the caller.
    pub fn may_describe(&self, resource: Resource<'_>) -> bool {
        self.is_allowed(Operation::Describe, resource)
    }

    /// Whether Kafka's `ListGroups` may show a group to the caller. As in Kafka, `Describe` on the
    /// cluster shows every group, even one that an ACL denies.
    pub fn may_list_kafka_group(&self, id: &str) -> bool {
        self.may_describe(Resource::Cluster) || self.may_describe(Resource::Group(id))
    }

    /// Whether a call may be forwarded. A call from another broker is never forwarded again.
    pub(crate) fn may_forward(&self) -> bool {
        self.origin != Origin::Peer
    }

    /// A call of this caller to the leader of `group`.
    pub fn leader_call<'a>(
        &self,
        cluster: &'a Cluster,
        group: RaftGroupId,
        policy: Policy<'a>,
        deadline: Instant,
    ) -> LeaderCall<'a> {
        LeaderCall::new(cluster, group, policy, deadline).forwarding(self.may_forward())
    }

    /// Whether the caller is a broker, and so trusted.
    pub fn is_broker(&self) -> bool {
        matches!(self.origin, Origin::Peer | Origin::Local)
    }

    /// Whether the caller's connection may carry a password or a token.
    pub fn is_private(&self) -> bool {
        self.origin == Origin::Client { is_private: true }
    }

    /// The listener that the caller is connected to. It gets the brokers' addresses on that one.
    pub(crate) fn listener(&self) -> ListenerId {
        ListenerId::new(self.caller.listener, self.caller.network.clone())
    }

    pub(crate) fn host(&self) -> Option<IpAddr> {
        self.caller.host
    }

    /// Completes the leader hint of an error with the leader's address on the caller's listener.
    pub fn locate(&self, mut error: Error) -> Error {
        if let Some(hint) = error.leader.take() {
            error.leader =
                self.core.running().map(|cluster| cluster.locate(hint, &self.listener()));
        }
        error
    }
}
