//! Describes the administrative requests for the audit log.

use tidelog_metadata::SecurityChange;
use tidelog_proto::v1::{self, Error};

use super::changes::Change;
use crate::Session;

/// A request that changes the cluster.
pub(crate) trait Audited {
    type Response;

    /// The changes that the request asks for. There are none if it only validates.
    fn changes(&self) -> impl Iterator<Item = Change>;

    /// The error of the change at `index`, if the response has a result for each.
    fn error(_response: &Self::Response, _index: usize) -> Option<&Error> {
        None
    }
}

macro_rules! audited {
    ($($request:ident -> $response:ident $(unless $dry_run:ident)?:
        |$it:ident| $items:expr, |$item:pat_param| $change:expr $(, error $pattern:pat => $error:ident)?;)*) => {$(
        impl Audited for v1::$request {
            type Response = v1::$response;

            fn changes(&self) -> impl Iterator<Item = Change> {
                let $it = self;
                $items.into_iter() $(.filter(move |_| !$it.$dry_run))? .map(move |$item| $change)
            }

            $(fn error(response: &v1::$response, index: usize) -> Option<&Error> {
                if let $pattern = response.results.get(index)? { Some($error) } else { None }
            })?
        }
    )*};
}

audited! {
    ProduceRecordsRequest -> ProduceRecordsResponse: |request| &request.records,
        |_| Change::topic("ProduceRecord", &request.topic, ""),
        error v1::ProduceRecordsResult { result: Some(v1::produce_records_result::Result::Error(error)), .. } => error;
    TrimPartitionsRequest -> TrimPartitionsResponse:
        |it| &it.items,
        |one| Change::topic("TrimPartition", &one.topic, format!("partition={} before={}", one.partition, one.before_offset)),
        error v1::TrimPartitionsResult { result: Some(v1::trim_partitions_result::Result::Error(error)) } => error;
    TransferLeaderRequest -> TransferLeaderResponse:
        |it| &it.items, |one| Change::topic("TransferLeader", &one.topic, format!("partition={}", one.partition)),
        error v1::TransferLeaderResult { result: Some(v1::transfer_leader_result::Result::Error(error)) } => error;
    MovePartitionsRequest -> MovePartitionsResponse unless validate_only:
        |it| &it.items,
        |one| Change::topic("MovePartition", &one.topic, format!("partition={} replicas={:?}", one.partition, one.replicas));
    SetReplicationFactorRequest -> SetReplicationFactorResponse unless validate_only:
        |it| [()], |()| Change::topic("SetReplicationFactor", &it.topic, format!("factor={}", it.replication_factor));
    RebalancePartitionsRequest -> RebalancePartitionsResponse unless validate_only:
        |it| [()], |()| Change::cluster("RebalancePartitions", "");
    CancelRebalanceRequest -> CancelRebalanceResponse:
        |it| [it], |_| Change::cluster("CancelRebalance", "");
    AlterClusterSettingsRequest -> AlterClusterSettingsResponse unless validate_only:
        |it| [()], |()| Change::cluster("AlterClusterSettings", format_configs(it.settings.iter().map(|one| (&*one.name, one.value.as_deref()))));
    UnsafeRecoverRequest -> UnsafeRecoverResponse unless validate_only:
        |it| [()], |()| Change::cluster("UnsafeRecover", format!("lost={:?}", it.lost_broker_ids));
    FinalizeUpgradeRequest -> FinalizeUpgradeResponse unless validate_only:
        |it| [()], |()| Change::cluster("FinalizeUpgrade", format!("level={}", it.level));
    SetLogLevelRequest -> SetLogLevelResponse:
        |it| [()], |()| Change::cluster("SetLogLevel", &it.filter);
    DrainBrokerRequest -> DrainBrokerResponse:
        |it| [()], |()| Change::new(if it.cancel { "CancelDrain" } else { "DrainBroker" }, "Broker", it.broker_id, "");
    RemoveBrokerRequest -> RemoveBrokerResponse:
        |it| [()], |()| Change::new("RemoveBroker", "Broker", it.broker_id, "");
    ReplaceBrokerRequest -> ReplaceBrokerResponse:
        |it| [()], |()| Change::new("ReplaceBroker", "Broker", it.broker_id, if it.force { "force" } else { "" });
    StopWaitingRequest -> StopWaitingResponse:
        |it| [()], |()| Change::new("StopWaiting", "Broker", it.broker_id, "");
    DeleteGroupRequest -> DeleteGroupResponse:
        |it| [()], |()| Change::new("DeleteGroup", "Group", &it.group_id, "");
    AbortTransactionRequest -> AbortTransactionResponse:
        |it| [()], |()| Change::new("AbortTransaction", "TransactionalId", &it.transactional_id, "");
    AbortOrphanedTransactionRequest -> AbortOrphanedTransactionResponse:
        |it| [()], |()| Change::topic("AbortOrphanedTransaction", &it.topic, format!("partition={} producer={}", it.partition, it.producer_id));
    DeleteOffsetsRequest -> DeleteOffsetsResponse:
        |it| &it.partitions, |one| offsets("DeleteOffsets", &it.group_id, &one.topic, format!("partition={}", one.partition)),
        error v1::DeleteOffsetsResult { error: Some(error) } => error;
    SeekGroupRequest -> SeekGroupResponse:
        |it| &it.targets,
        |one| offsets("SeekGroup", &it.group_id, &one.topic, format!("partition={} offset={}", one.partition, one.offset)),
        error v1::SeekGroupResult { result: Some(v1::seek_group_result::Result::Error(error)) } => error;
}

/// Formats config changes as in `retention.ms=1000 segment.ms=(unset)`.
pub(crate) fn format_configs<'a>(
    configs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> String {
    let format = |(name, value): (&str, Option<&str>)| {
        format!("{name:.64}={:.64}", value.unwrap_or("(unset)"))
    };
    configs.take(64).map(format).collect::<Vec<_>>().join(" ")
}

/// A change to a group's offsets in one topic.
pub(crate) fn offsets(action: &'static str, group: &str, topic: &str, detail: String) -> Change {
    Change::new(
        action,
        "Group",
        format_args!("{group:.255}"),
        format_args!("topic={topic:.255} {detail}"),
    )
}

impl From<&SecurityChange> for Change {
    fn from(change: &SecurityChange) -> Self {
        let acl =
            |action, acl: &tidelog_types::acl::Acl| Self::new(action, "Acl", &acl.principal, acl);
        match change {
            SecurityChange::AddUser(name) => Self::new("CreateUser", "User", name, ""),
            SecurityChange::DeleteUser(name) => Self::new("DeleteUser", "User", name, ""),
            SecurityChange::SetVerifier(name, it) => {
                Self::new("SetPassword", "User", name, it.mechanism.name())
            }
            SecurityChange::DeleteVerifier(name, it) => {
                Self::new("DeletePassword", "User", name, it.name())
            }
            SecurityChange::AddToken(token) => Self::new(
                "CreateToken",
                "Token",
                format!("{:016x}", token.id),
                format!("user={}", token.user),
            ),
            SecurityChange::DeleteToken(id) => {
                Self::new("DeleteToken", "Token", format!("{id:016x}"), "")
            }
            SecurityChange::AddAcl(it) => acl("CreateAcl", it),
            SecurityChange::DeleteAcl(it) => acl("DeleteAcl", it),
            SecurityChange::DeleteAclsOf(principal) => {
                Self::new("DeleteAcl", "Acl", principal, "all")
            }
            SecurityChange::SetQuota(user, key, value) => {
                let user = if user.is_empty() { "<default>" } else { user };
                let value = value.map(|value| value.to_string());
                Self::new(
                    "SetQuota",
                    "User",
                    user,
                    format_configs([(key.name(), value.as_deref())].into_iter()),
                )
            }
        }
    }
}

/// Handles an administrative request, and audits its changes.
pub(crate) async fn run_audited<R: Audited, F: Future<Output = Result<R::Response, Error>>>(
    session: &Session,
    request: R,
    handle: impl FnOnce(R) -> F,
) -> Result<R::Response, Error> {
    let pending = session.begin_changes(request.changes());
    let result = handle(request).await;
    pending.finish(|index| result.as_ref().map_or_else(Some, |response| R::error(response, index)));
    result
}
