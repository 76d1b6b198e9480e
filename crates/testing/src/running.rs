//! Runs one broker on its own Tokio runtime.

use std::time::{Duration, Instant};

use tidelog_broker::{Broker, Config, Environment, StartError};
use tokio::runtime::{self, Runtime};
use tokio::time::sleep;

use crate::Error;

/// The number of worker threads in a broker's runtime.
const WORKER_THREADS: usize = 2;

/// How long to wait for a killed broker to release its directory lock and ports. Its threads first
/// finish their current work.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait before trying again to start a broker whose directory lock or ports are still
/// in use.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A running broker.
#[derive(Debug)]
pub(crate) struct Running {
    broker: Broker,
    runtime: Runtime,
}

impl Running {
    /// Starts a broker on a new Tokio runtime. It may not be ready to serve requests yet when this
    /// returns.
    pub(crate) async fn start(config: &Config) -> Result<Self, Error> {
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(WORKER_THREADS)
            .thread_name(format!("broker-{}", config.broker()))
            .enable_all()
            .build()?;
        let start_time = Instant::now();
        loop {
            let env = Environment::system(config)?;
            let started = runtime.spawn(Broker::builder(config.clone(), env).start()).await;
            match started.map_err(std::io::Error::other)? {
                Ok(broker) => return Ok(Self { broker, runtime }),
                Err(StartError::Locked(_) | StartError::Bind { .. })
                    if start_time.elapsed() < RELEASE_TIMEOUT =>
                {
                    sleep(RETRY_INTERVAL).await;
                }
                Err(source) => {
                    runtime.shutdown_background();
                    let source = Box::new(source);
                    return Err(Error::Start { broker: config.broker().0, source });
                }
            }
        }
    }

    /// Returns what the broker is waiting for, or `None` if it is ready.
    pub(crate) fn not_ready(&self) -> Option<String> {
        self.broker.not_ready()
    }

    /// Aborts all of the broker's tasks, which closes its sockets.
    pub(crate) fn kill(self) {
        let Self { broker, runtime } = self;
        // Shut down the runtime before dropping the broker. Otherwise, the drop would make the
        // broker transfer its partition leaderships, which a crashed broker cannot do.
        runtime.shutdown_background();
        drop(broker);
    }

    /// Stops the broker gracefully.
    pub(crate) async fn stop(self, within: Duration) {
        let Self { broker, runtime } = self;
        // Ignore the join error: the panic hook has already printed any panic.
        drop(runtime.spawn(async move { broker.stop(within).await }).await);
        runtime.shutdown_background();
    }
}
