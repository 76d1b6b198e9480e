//! Calls that only a partition's leader serves, for clients that cannot be redirected there.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tidelog_proto::v1::list_offsets_result::Result as Listed;
use tidelog_proto::v1::trim_partitions_result::Result as Trimmed;
use tidelog_proto::v1::{
    ListOffsetsRequest, ListOffsetsResponse, TrimPartitionsRequest, TrimPartitionsResponse,
};
use tidelog_types::sync::MutexExt;
use tidelog_types::{BrokerId, ErrorCode};
use tokio::time::Instant;

use crate::cluster::forward::Rpc;
use crate::cluster::route::Failure;
use crate::fetch::offsets;
use crate::security::audit::requests::run_audited;
use crate::security::call_limits::Class;
use crate::{Error, Session, limits};

/// How long failed items are retried. It covers a failover, but an offline partition delays the caller
/// by this much.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);
/// A request with one result per item. Each item is safe to repeat.
trait Batch: Rpc<Response: Send> + Sized + Sync {
    /// How long a leader may take to respond.
    const TIMEOUT: Duration;

    /// Authorizes each item, and serves those of the partitions that this broker leads.
    fn serve(self, session: &Session)
    -> impl Future<Output = Result<Self::Response, Error>> + Send;

    /// A request with only some of the items.
    fn select(&self, indexes: &[usize]) -> Self;

    fn errors(response: &Self::Response) -> Vec<Option<&Error>>;

    /// Replaces the results at `indexes`.
    fn update(response: &mut Self::Response, indexes: &[usize], new: Self::Response);
}

macro_rules! batch {
    ($request:ty, $result:ident, $timeout:expr, $serve:path) => {
        impl Batch for $request {
            const TIMEOUT: Duration = $timeout;

            async fn serve(self, session: &Session) -> Result<Self::Response, Error> {
                $serve(session, self).await
            }

            fn select(&self, indexes: &[usize]) -> Self {
                let items = indexes.iter().map(|index| self.items[*index].clone()).collect();
                Self { items, ..*self }
            }

            fn errors(response: &Self::Response) -> Vec<Option<&Error>> {
                let results = response.results.iter().map(|it| match &it.result {
                    Some($result::Error(error)) => Some(error),
                    _ => None,
                });
                results.collect()
            }

            fn update(response: &mut Self::Response, indexes: &[usize], new: Self::Response) {
                for (index, result) in indexes.iter().zip(new.results) {
                    response.results[*index] = result;
                }
            }
        }
    };
}

batch!(ListOffsetsRequest, Listed, RETRY_TIMEOUT, offsets::list);
batch!(
    TrimPartitionsRequest,
    Trimmed,
    limits::ADMIN_TIMEOUT_DEFAULT,
    Session::handle_trim_partitions
);

impl Session {
    /// Like [`Session::list_offsets`], but asks each partition's leader.
    #[inline(never)]
    pub fn list_offsets_at_leaders(
        &self,
        request: ListOffsetsRequest,
    ) -> BoxFuture<'_, Result<ListOffsetsResponse, Error>> {
        Box::pin(with_retries(self, request))
    }

    /// Like [`Session::trim_partitions`], but asks each partition's leader.
    #[inline(never)]
    pub fn trim_at_leaders(
        &self,
        request: TrimPartitionsRequest,
    ) -> BoxFuture<'_, Result<TrimPartitionsResponse, Error>> {
        Box::pin(async move {
            let _permit = self.admit(Class::Admin)?;
            run_audited(self, request, |request| with_retries(self, request)).await
        })
    }
}

async fn with_retries<B: Batch + Clone>(
    session: &Session,
    request: B,
) -> Result<B::Response, Error> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let latest = Mutex::new(None);
    let next = |_: Option<&Error>| async {
        let previous = latest.locked().take();
        let response = match previous {
            None => attempt(session, request.clone()).await,
            Some(previous) => repeat_failed(session, &request, previous).await,
        };
        let response = response.map_err(Failure::Final)?;
        let error =
            B::errors(&response).into_iter().flatten().find(|error| error.retriable).cloned();
        *latest.locked() = Some(response);
        error.map_or(Ok(()), |error| Err(Failure::Transient(error)))
    };
    let result = session.core.cluster()?.retry(deadline, next).await;
    // The items that still fail keep their own errors.
    let response = latest.locked().take();
    response.ok_or_else(|| result.expect_err("a successful attempt leaves its response"))
}

/// Asks again for the items of `response` that have a retriable error.
async fn repeat_failed<B: Batch + Clone>(
    session: &Session,
    request: &B,
    mut response: B::Response,
) -> Result<B::Response, Error> {
    let errors = B::errors(&response).into_iter().enumerate();
    let failed = errors.filter(|(_, error)| error.is_some_and(|error| error.retriable));
    let failed = Vec::from_iter(failed.map(|(index, _)| index));
    let again = attempt(session, request.select(&failed)).await?;
    B::update(&mut response, &failed, again);
    Ok(response)
}

/// The local call names an item's leader only after it has authorized the item. If that leader does
/// not respond, the item keeps its error.
async fn attempt<B: Batch + Clone>(session: &Session, request: B) -> Result<B::Response, Error> {
    let mut response = request.clone().serve(session).await?;
    let (cluster, mut by_leader) =
        (session.core.cluster()?, BTreeMap::<BrokerId, Vec<usize>>::new());
    for (index, error) in B::errors(&response).into_iter().enumerate() {
        let redirect = error.filter(|it| it.error_code() == Ok(ErrorCode::NotLeader));
        if let Some(leader) = redirect.and_then(|error| error.leader.as_ref()) {
            by_leader.entry(leader.broker()).or_default().push(index);
        }
    }
    let requests =
        Vec::from_iter(by_leader.iter().map(|(leader, it)| (*leader, request.select(it))));
    let calls = Vec::from_iter(
        requests.iter().map(|(leader, it)| cluster.forward(*leader, it, B::TIMEOUT)),
    );
    for (indexes, forwarded) in by_leader.values().zip(join_all(calls).await) {
        if let Ok(forwarded) = forwarded {
            B::update(&mut response, indexes, forwarded);
        }
    }
    Ok(response)
}
