//! Producers that send order events and record every ack. Used by the demo and end-to-end tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidelog_client::{Client, ClientBuilder, Tls};
use tidelog_terminal::progress::Step;
use tidelog_workload::{LoadSetup, LoadStats, Source, SourceError};
use tokio::task::JoinSet;

use super::{Args, Error};

/// The maximum number of unacked records per producer. With the default of four producers, each
/// partition has thousands of records in flight when its leader is killed.
const IN_FLIGHT_MAX: u64 = 8_192;

/// The interval between progress updates.
pub(super) const REDRAW_INTERVAL: Duration = Duration::from_millis(50);

/// A set of running producers.
#[derive(Debug)]
pub struct Load {
    stats: Arc<LoadStats>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Result<(), SourceError>>,
}

impl Load {
    /// Starts the producers; each is connected before this returns.
    ///
    /// # Errors
    /// Fails if a producer cannot connect or an ack file cannot be created.
    pub async fn start(setup: LoadSetup) -> Result<Self, Error> {
        Self::start_with_tls(setup, None).await
    }

    /// Like [`Load::start`], but the producers use TLS if `tls` is given.
    ///
    /// # Errors
    /// Fails if a producer cannot connect or an ack file cannot be created.
    pub async fn start_with_tls(setup: LoadSetup, tls: Option<Tls>) -> Result<Self, Error> {
        Self::start_with(setup, |builder| tls.clone().into_iter().fold(builder, ClientBuilder::tls))
            .await
    }

    /// Like [`Load::start`], but `configure` adds to the settings of each producer's client.
    pub(super) async fn start_with(
        setup: LoadSetup,
        configure: impl Fn(ClientBuilder) -> ClientBuilder,
    ) -> Result<Self, Error> {
        let mut connected = Vec::new();
        for number in 0..setup.producers {
            let builder = Client::builder(&setup.bootstrap).client_id(format!("orders-{number}"));
            let client = configure(builder).connect().await?;
            connected.push((number, client.producer().build().await?));
        }
        // Start the clock only once all producers are connected, so that they start together.
        let stats = Arc::new(LoadStats::new(setup.partitions));
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for (number, producer) in connected {
            let source =
                Source::new(number, producer, setup.clone(), Arc::clone(&stats), Arc::clone(&stop));
            tasks.spawn(source.map_err(Error::acks)?.run());
        }
        Ok(Self { stats, stop, tasks })
    }

    /// The load's progress counters.
    #[must_use]
    pub fn stats(&self) -> &Arc<LoadStats> {
        &self.stats
    }

    /// Whether every producer has finished.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.stats.ended_producers() == self.tasks.len() as u64
    }

    /// Stops sending and waits for the outstanding acks.
    ///
    /// # Errors
    /// Fails if a producer hit a fatal error or could not write its ack file.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.stop.store(true, Ordering::Relaxed);
        self.join().await
    }

    /// Waits until all records have been sent and acked. The load must have a record limit.
    ///
    /// # Errors
    /// Fails if a producer hit a fatal error or could not write its ack file.
    pub async fn join(&mut self) -> Result<(), Error> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("a producer task neither panics nor is aborted").map_err(
                |err| match err {
                    SourceError::Produce(err) => Error::Produce(err),
                    SourceError::Acks(err) => Error::acks(err),
                },
            )?;
        }
        Ok(())
    }

    /// Like [`Load::join`], but also reports the number of acked records to `step`, which shows the
    /// progress on stderr.
    pub(super) async fn join_with_progress(&mut self, mut step: Step) -> Result<(), Error> {
        let stats = Arc::clone(&self.stats);
        let report_progress = async {
            loop {
                step.reach(stats.acked());
                tokio::time::sleep(REDRAW_INTERVAL).await;
            }
        };
        tokio::select! {
            joined = self.join() => joined?,
            () = report_progress => unreachable!("the progress loop never ends"),
        }
        step.end(stats.acked());
        Ok(())
    }
}

/// Returns the limit on unacked records per producer. It ensures that at most an eighth of the
/// run's records are in flight at once. Without it, a short run could send all its records before
/// the demo kills a leader, which happens once half of them are acked.
pub(super) fn in_flight_max(args: &Args) -> usize {
    let share = args.records / u64::from(args.producers) / 8;
    share.clamp(1, IN_FLIGHT_MAX) as usize
}

/// Connects a client with the given client id.
///
/// # Errors
/// Fails if no broker responds.
pub async fn connect(bootstrap: &[String], client_id: &str) -> Result<Client, Error> {
    connect_with_tls(bootstrap, client_id, None).await
}

/// Like [`connect`], but uses TLS if `tls` is given.
///
/// # Errors
/// Fails if no broker responds, or a certificate file is unusable.
pub async fn connect_with_tls(
    bootstrap: &[String],
    client_id: &str,
    tls: Option<Tls>,
) -> Result<Client, Error> {
    let mut builder = Client::builder(bootstrap).client_id(client_id);
    if let Some(tls) = tls {
        builder = builder.tls(tls);
    }
    Ok(builder.connect().await?)
}
