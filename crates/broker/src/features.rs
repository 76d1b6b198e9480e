//! Creates the features, and connects them with the core and with each other.
//!
//! A new feature adds its state, its tasks, its service between brokers and its metrics here, and its
//! calls to the listeners that offer them.

use std::io;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use tidelog_core::cluster::Cluster;
use tidelog_core::features::{Features, Internals, Runtime, Validation};
use tidelog_core::{AppendError, Config, Core};
use tidelog_proto::v1::ReportAvailabilityResponse;
use tidelog_remote::Bucket;
use tonic::service::Routes;

/// The features of one broker.
#[derive(Debug)]
pub(crate) struct Assembly(Vec<Runtime>);

impl Assembly {
    pub(crate) fn new(config: &Config) -> Self {
        Self(vec![
            Box::new(tidelog_queues::QueueRuntime::default()),
            // A restore must not lose a redriven record whose dead letter is already acked.
            Box::new(tidelog_queues::AfterRedrive(|core, cluster, topic| {
                tidelog_tiering::upload_redriven(core, cluster, topic).boxed()
            })),
            Box::new(Arc::<tidelog_registry::ParsedSchemas>::default()),
            Box::new(tidelog_mirrors::MirrorRuntime::new(&config.mirror)),
            Box::new(tidelog_tiering::TieringRuntime::new(&config.remote)),
            Box::new(tidelog_activity::Activity::default()),
        ])
    }
}

impl Features for Assembly {
    fn runtimes(&self) -> &[Runtime] {
        &self.0
    }

    fn open_bucket(&self, core: &Core, cluster_id: &str) -> io::Result<Option<Arc<Bucket>>> {
        tidelog_tiering::open_bucket(core, cluster_id)
    }

    fn tasks(&self, core: &Arc<Core>, cluster: &Arc<Cluster>) -> Vec<BoxFuture<'static, ()>> {
        let features = [
            tidelog_queues::tasks,
            tidelog_activity::tasks,
            tidelog_mirrors::tasks,
            tidelog_tiering::tasks,
        ];
        features.iter().flat_map(|tasks| tasks(core, cluster)).collect()
    }

    fn validate<'a>(&self, batch: Validation<'a>) -> BoxFuture<'a, Result<(), AppendError>> {
        tidelog_registry::validation::check(batch).boxed()
    }

    fn add_warnings(
        &self,
        core: &Core,
        cluster: &Cluster,
        report: &mut ReportAvailabilityResponse,
    ) {
        report.queue_warnings = tidelog_queues::health::warnings(core);
        report.mirror_warnings = tidelog_mirrors::health::warnings(core, cluster);
        report.remote_warnings = tidelog_tiering::health::warnings(core, cluster);
    }

    fn route_warnings<'a>(
        &self,
        core: &'a Arc<Core>,
        cluster: &'a Cluster,
    ) -> BoxFuture<'a, Vec<String>> {
        tidelog_queues::health::route_warnings(core, cluster).boxed()
    }
}

/// Adds the services that only brokers may call.
pub(crate) fn add_peer_services(core: &Arc<Core>, routes: Routes) -> Routes {
    let services = [
        tidelog_core::peer::add_services,
        tidelog_queues::peer::add_service,
        tidelog_activity::peer::add_service,
        tidelog_mirrors::peer::add_service,
        tidelog_tiering::peer::add_service,
    ];
    services.iter().fold(routes, |routes, add| add(core, routes))
}

/// The current values of all metrics, in Prometheus' text format.
pub(crate) async fn metrics(core: &Core) -> String {
    let mut page = tidelog_core::metrics::page(core).await;
    if let Some(cluster) = core.running() {
        tidelog_queues::metrics::show(&mut page, core);
        tidelog_mirrors::metrics::show(&mut page, core, &cluster);
        tidelog_tiering::metrics::show(&mut page, core, &cluster);
    }
    page.text()
}
