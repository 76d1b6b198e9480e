//! Starts and stops a broker, and owns its tasks and sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_core::auth::{AllowAll, Authorizer};
use tidelog_core::config::{Config, HostPort};
use tidelog_core::features::Internals;
use tidelog_core::{
    Core, DataDir, Endpoint, Environment, Limit, Listener, ListenerId, RunError, StartError, Tls,
    limits,
};
use tidelog_listener::Acceptor;
use tidelog_listener::slots::Slots;
use tidelog_types::sync::MutexExt;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use crate::features::{self, Assembly};
use crate::http;

/// How often a stopping broker checks whether the client calls in progress have ended.
const CALLS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long connections stay open after the last call, so that its response reaches the client.
const LINGER: Duration = Duration::from_millis(250);

/// How long the Raft node may take to shut down in the background after its broker is dropped.
const DROP_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The last `1 / STREAMS_SHARE` of the shutdown timeout is reserved for client streams to end.
/// Before that, the broker transfers its partition leaderships.
const STREAMS_SHARE: u32 = 4;

/// The bound and advertised addresses of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerAddress {
    /// The bound address. The port is never 0.
    pub bound: SocketAddr,
    /// The address that clients or other brokers connect to.
    pub advertised: HostPort,
}

impl ListenerAddress {
    /// Returns the addresses of `listener`. The advertised address defaults to the host of `bind`
    /// with the port that was actually bound.
    fn of(
        listener: &dyn Listener,
        bind: &HostPort,
        advertised: Option<&HostPort>,
    ) -> std::io::Result<Self> {
        let bound = listener.address()?;
        let default = || HostPort { host: bind.host.clone(), port: bound.port() };
        Ok(Self { bound, advertised: advertised.cloned().unwrap_or_else(default) })
    }
}

/// A running broker. If it is dropped without [`Broker::stop`], it closes its listeners immediately
/// and its Raft groups soon after.
#[derive(Debug)]
pub struct Broker {
    core: Arc<Core>,
    addresses: BTreeMap<&'static str, ListenerAddress>,
    main_task: Mutex<Option<JoinHandle<Result<(), RunError>>>>,
    listeners: JoinSet<()>,
    ended: watch::Receiver<bool>,
    _data_dir: DataDir,
}

/// A broker that is about to start. Create one with [`Broker::builder`].
#[derive(Debug)]
#[must_use]
pub struct Builder {
    config: Config,
    env: Environment,
    authorizer: Arc<dyn Authorizer>,
}

impl Builder {
    /// Sets the authorizer that must allow every client call, in addition to any ACLs. The default
    /// allows everything.
    pub fn authorizer(self, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { authorizer, ..self }
    }

    /// Starts the broker, like [`Broker::start`].
    // The body of an `async fn` is compiled in the crate that polls it. Boxing keeps the whole
    // broker from being compiled again in every crate that starts one.
    #[inline(never)]
    pub fn start(self) -> BoxFuture<'static, Result<Broker, StartError>> {
        Box::pin(Broker::bind_and_serve(self))
    }
}

impl Broker {
    /// Starts a broker: locks its data directory, binds its ports and starts looking for its
    /// cluster.
    ///
    /// The broker keeps looking for its cluster in the background, without a timeout. If that
    /// fails, [`Broker::wait`] returns the error. If the broker has no id yet, this function waits
    /// until the cluster assigns one, and only the HTTP listener is served meanwhile.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(config: Config, env: Environment) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::builder(config, env).start()
    }

    /// Returns a builder, for a broker that needs an authorizer.
    pub fn builder(config: Config, env: Environment) -> Builder {
        Builder { config, env, authorizer: Arc::new(AllowAll) }
    }

    async fn bind_and_serve(
        Builder { mut config, mut env, authorizer }: Builder,
    ) -> Result<Self, StartError> {
        config.check()?;
        let tls = Tls::start(&mut config, &mut env)?;
        let data_dir = DataDir::open(&config, &env).await?;
        let mut addresses = BTreeMap::new();
        let client = bind(&config, &env, Endpoint::Client, &mut addresses).await?;
        let internal = bind(&config, &env, Endpoint::Internal, &mut addresses).await?;
        let monitoring = bind(&config, &env, Endpoint::Http, &mut addresses).await?;
        let mut optional = bind_optional(&config, &env, &mut addresses).await?;
        optional.extend(bind_networks(&config, &env).await?);

        let accept = |id, listener, slots| Acceptor::new(id, listener, slots, &config, &tls);
        let clients = Slots::for_clients(&config);
        let peers = Slots::new(limits::INTERNAL_CONNECTIONS_MAX, Limit::InternalConnections);
        let monitors = Slots::new(limits::HTTP_CONNECTIONS_MAX, Limit::HttpConnections);
        let client = accept(Endpoint::Client.into(), client, Arc::clone(&clients));
        let optional = optional.into_iter().map(|(id, it)| accept(id, it, Arc::clone(&clients)));
        let optional: Vec<_> = optional.collect();
        let internal = accept(Endpoint::Internal.into(), internal, Arc::clone(&peers));
        let mut monitoring = accept(Endpoint::Http.into(), monitoring, Arc::clone(&monitors));
        // Ask the cluster for a broker id only after all local checks have passed, so that a failed
        // start does not waste an id.
        let features = Box::new(Assembly::new(&config));
        let core = tokio::select! {
            biased;
            core = data_dir.core(config, env, authorizer, tls, features) => core?,
            // Answer liveness probes while waiting for the id. Otherwise a supervisor would restart
            // the broker.
            () = http::serve(None, &mut monitoring) => unreachable!("it serves forever"),
        };
        for slots in [clients, peers, monitors] {
            slots.attach(&core);
        }
        let config = core.config();
        info!(broker = config.broker().0, data = %config.data_dir.display(), "starting");
        info!(?config, "effective configuration");

        let mut listeners = JoinSet::new();
        listeners.spawn(tidelog_grpc::serve_clients(Arc::clone(&core), client));
        for acceptor in optional {
            listeners.spawn(serve_optional(Arc::clone(&core), acceptor));
        }
        let services = features::add_peer_services(&core, tidelog_grpc::forwardable());
        listeners.spawn(tidelog_grpc::serve_peers(core.peer_session(), services, internal));
        let monitored = Some(Arc::clone(&core));
        listeners.spawn(async move { http::serve(monitored, &mut monitoring).await });

        let advertised = [Endpoint::Client, Endpoint::Http, Endpoint::Internal, Endpoint::Kafka]
            .into_iter()
            .filter_map(|name| Some((name, addresses.get(name.as_str())?.advertised.clone())));
        let (run, (has_ended, ended)) =
            (Arc::clone(&core).run(advertised.collect()), watch::channel(false));
        let main_task = Mutex::new(Some(tokio::spawn(async move {
            let result = run.await;
            has_ended.send_replace(true);
            result
        })));
        Ok(Self { core, addresses, main_task, listeners, ended, _data_dir: data_dir })
    }

    /// The broker's addresses on the default network, by listener name.
    #[must_use]
    pub const fn addresses(&self) -> &BTreeMap<&'static str, ListenerAddress> {
        &self.addresses
    }

    /// The effective configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.core.config()
    }

    /// The reason why the broker is not ready, or `None` if it is ready.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        self.core.not_ready()
    }

    /// Waits until the broker stops by itself, which a healthy broker never does. Cancel safe.
    ///
    /// # Errors
    /// See [`RunError`].
    pub async fn wait(&self) -> Result<(), RunError> {
        // An error here only means that the broker's background task has ended. Ignore it, because
        // awaiting that task below gives the reason.
        let _ = self.ended.clone().wait_for(|ended| *ended).await;
        match self.take_main_task() {
            // An earlier call of `wait` already returned the reason why the broker stopped.
            None => Ok(()),
            Some(main_task) => match main_task.await {
                Ok(end) => end,
                Err(err) if err.is_cancelled() => Ok(()),
                Err(err) => Err(RunError::Panicked(err.to_string())),
            },
        }
    }

    /// Stops gracefully: transfers leadership, lets in-flight calls finish and closes the
    /// listeners. Work that is not done after `within` is dropped.
    pub async fn stop(mut self, within: Duration) {
        let deadline = Instant::now() + within;
        info!(broker = self.core.config().broker().0, "stopping");
        // Transfer leadership while streams are still open, so that their responses can redirect
        // clients to the new leaders.
        self.core.shut_down(within - within / STREAMS_SHARE).await;
        self.end_tasks().await;
        let calls_deadline = deadline.min(Instant::now() + within / STREAMS_SHARE);
        let closed = async {
            // Wait for all listener tasks except the HTTP one, which never ends by itself and is
            // aborted below.
            while self.listeners.len() > 1 {
                self.listeners.join_next().await;
            }
        };
        tokio::select! {
            biased;
            () = closed => {}
            () = close_connections(&self.core, calls_deadline) => {}
        }
        // Wait until the ports are free, so that a restart can bind them.
        self.listeners.shutdown().await;
        info!(broker = self.core.config().broker().0, "stopped");
    }

    /// Stops without notifying the other brokers, like a crash. For tests.
    #[doc(hidden)]
    pub async fn abandon(mut self) {
        let ended = self.end_tasks();
        self.listeners.shutdown().await;
        ended.await;
    }

    /// Ends the clients' streams and aborts the background tasks. The returned future stops the
    /// Raft node if it is still running, which happens when a broker is stopped while it is
    /// starting.
    fn end_tasks(&self) -> impl Future<Output = ()> + Send + use<> {
        self.core.end_streams();
        let main_task = self.take_main_task().inspect(JoinHandle::abort);
        let core = Arc::clone(&self.core);
        async move {
            // Wait for the aborted task to end before stopping the Raft node, because the task may
            // be about to open that node.
            if let Some(main_task) = main_task {
                drop(main_task.await);
            }
            core.abandon().await;
        }
    }

    fn take_main_task(&self) -> Option<JoinHandle<Result<(), RunError>>> {
        self.main_task.locked().take()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let ended = self.end_tasks();
        // Shut the Raft node down in the background. This has no effect if `stop` already did.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(self.core.shut_down(DROP_SHUTDOWN_TIMEOUT).then(|()| ended));
        }
    }
}

/// Binds a listener and adds its addresses to `addresses`.
async fn bind(
    config: &Config,
    env: &Environment,
    name: Endpoint,
    addresses: &mut BTreeMap<&'static str, ListenerAddress>,
) -> Result<Box<dyn Listener>, StartError> {
    let listener =
        config.addresses_of(&name.into()).expect("the caller binds listeners that are on");
    let failed = |source| StartError::Bind { name, address: listener.bind.clone(), source };
    let bound = env.network.bind(name, &listener.bind).await.map_err(failed)?;
    let address = ListenerAddress::of(&*bound, &listener.bind, config.advertised(name));
    addresses.insert(name.as_str(), address.map_err(failed)?);
    Ok(bound)
}

/// Binds the optional listeners that are on, and adds their addresses to `addresses`.
async fn bind_optional(
    config: &Config,
    env: &Environment,
    addresses: &mut BTreeMap<&'static str, ListenerAddress>,
) -> Result<Vec<(ListenerId, Box<dyn Listener>)>, StartError> {
    let mut listeners = Vec::new();
    for (endpoint, listener) in config.optional_listeners() {
        if listener.is_some() {
            listeners.push((endpoint.into(), bind(config, env, endpoint, addresses).await?));
        }
    }
    Ok(listeners)
}

/// Binds the listeners of the named networks.
async fn bind_networks(
    config: &Config,
    env: &Environment,
) -> Result<Vec<(ListenerId, Box<dyn Listener>)>, StartError> {
    let mut listeners = Vec::new();
    for (id, bind) in config.networks.iter().filter_map(|it| Some((&it.id, it.bind.as_ref()?))) {
        let failed = |source| StartError::NetworkBind {
            listener: id.clone(),
            address: bind.clone(),
            source,
        };
        listeners.push((id.clone(), env.network.bind(id.endpoint, bind).await.map_err(failed)?));
    }
    Ok(listeners)
}

fn serve_optional(core: Arc<Core>, acceptor: Acceptor) -> BoxFuture<'static, ()> {
    let serve = match acceptor.id().endpoint {
        Endpoint::Client => tidelog_grpc::serve_clients,
        Endpoint::Kafka => tidelog_kafka::serve,
        Endpoint::Amqp => tidelog_amqp::serve,
        Endpoint::Sqs => tidelog_sqs::serve,
        Endpoint::Registry => tidelog_registry_rest::serve,
        Endpoint::Console => tidelog_console::serve,
        name @ (Endpoint::Internal | Endpoint::Http) => {
            unreachable!("the {name} listener is not optional")
        }
    };
    serve(core, acceptor)
}

/// Waits until `deadline` for client calls to end, then closes the connections that are still open.
///
/// The broker does not wait for peers to acknowledge the shutdown: an idle gRPC client may not read
/// from its socket for seconds, and a frozen one never does.
async fn close_connections(core: &Core, deadline: Instant) {
    let drained = async {
        while core.open_calls() > 0 {
            sleep(CALLS_POLL_INTERVAL).await;
        }
        sleep(LINGER).await;
    };
    let is_late = timeout_at(deadline, drained).await.is_err();
    let calls = core.open_calls();
    if is_late && calls > 0 {
        warn!(calls, "closing connections with calls in flight");
    }
    core.close_connections();
    // The connections' tasks need a moment to end and release the broker's state.
    sleep(LINGER).await;
}
