//! Tells a Kafka client which broker leads the coordinator of its group or transactional id.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_text::{Endpoint, ListenerId};
use tidelog_types::{BrokerId, ErrorCode};
use tokio::time::Instant;

use crate::auth::{Operation, Resource};
use crate::cluster::route::Failure;
use crate::cluster::{CATCH_UP_TIMEOUT, Cluster};
use crate::coordinator::{create_coordinators, live_leader};
use crate::request::group_name;
use crate::transactions::authorized_id;
use crate::{Error, Session};

/// How long a FindCoordinator request waits for the coordinator to elect a leader. Waiting is
/// usually faster than failing, after which the client would back off before it retries.
const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// The broker that leads a group's coordinator, and the address of its Kafka listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorAddress {
    /// The broker.
    pub broker: BrokerId,
    /// The advertised host name or IP address.
    pub host: String,
    /// The advertised port.
    pub port: u16,
}

/// What a client wants a coordinator for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// A consumer group.
    Group,
    /// A transactional id.
    Transaction,
}

impl Session {
    /// Finds the coordinator of each id, and creates the coordinators on first use.
    #[inline(never)]
    pub fn find_coordinators<'a>(
        &'a self,
        kind: CoordinatorKind,
        ids: &'a [String],
    ) -> BoxFuture<'a, Vec<Result<CoordinatorAddress, Error>>> {
        Box::pin(async move {
            // The first lookup creates the coordinators if needed, and sets the deadline for their
            // elections. Later lookups reuse that result from `prepared`, so that the request waits
            // for elections once and not once per id.
            let mut prepared = None;
            let mut found = Vec::with_capacity(ids.len());
            for id in ids {
                found.push(find(self, kind, id, &mut prepared).await);
            }
            found
        })
    }
}

/// The result of making sure that the group coordinators exist: the cluster, and the deadline for
/// waiting until the coordinators have leaders.
type Prepared = Result<(Arc<Cluster>, Instant), Error>;

async fn find(
    session: &Session,
    kind: CoordinatorKind,
    id: &str,
    prepared: &mut Option<Prepared>,
) -> Result<CoordinatorAddress, Error> {
    if kind == CoordinatorKind::Group {
        session.authorize(Operation::Describe, Resource::Group(id))?;
        group_name(id)?;
    } else {
        authorized_id(session, Operation::Describe, id)?;
    }
    let (cluster, deadline) = match prepared {
        Some(prepared) => prepared.clone()?,
        None => prepared.insert(prepare(session).await).clone()?,
    };
    let unavailable = |reason: &str| {
        let message = format!("the coordinator of {id} {reason}");
        Error::new(ErrorCode::CoordinatorNotAvailable, message)
    };
    let look = |_: Option<&Error>| {
        let leader = cluster.coordinator_for(id).and_then(|id| live_leader(&cluster, id));
        ready(leader.ok_or_else(|| Failure::Transient(unavailable("has no leader"))))
    };
    let broker = cluster.retry(deadline, look).await?;
    let machine = cluster.machine();
    let listener = ListenerId::new(Endpoint::Kafka, session.caller().network.clone());
    let address = machine.broker(broker).and_then(|it| it.address(&listener.name()));
    let address = address.ok_or_else(|| {
        unavailable(&format!("is on broker {broker}, which has no Kafka listener on this network"))
    })?;
    Ok(CoordinatorAddress { broker, host: address.host.clone(), port: address.port })
}

async fn prepare(session: &Session) -> Prepared {
    let cluster = session.core.cluster()?;
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    // Creating the coordinators can fail, for example while the cluster has too few brokers. Return
    // an error that makes the client retry.
    let created = create_coordinators(&session.core, &cluster, deadline).await;
    created.map_err(|err| Error::new(ErrorCode::CoordinatorNotAvailable, err.message))?;
    Ok((cluster, Instant::now() + ELECTION_WAIT))
}
