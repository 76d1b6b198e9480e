//! The calls of `BackupService`.

use tidelog_core::security::audit::changes::Change;
use tidelog_core::{Error, Session};
use tidelog_metadata::Custody;
use tidelog_proto::v1::{
    CheckBackupRequest, CheckBackupResponse, ClaimStoreRequest, ClaimStoreResponse,
    FlushBackupRequest, FlushBackupResponse,
};
use tidelog_types::ErrorCode;

use super::{begin, store_failed};
use crate::custody::newer_uploads;
use crate::schedule::{Task, run_everywhere};
use crate::verification;

pub(crate) async fn flush_backup(
    session: &Session,
    _: FlushBackupRequest,
) -> Result<FlushBackupResponse, Error> {
    match verification::flush(&begin(session).await?).await.pop_first() {
        Some(problem) => Err(Error::new(ErrorCode::RemoteStorageFailed, problem)),
        None => Ok(FlushBackupResponse {}),
    }
}

pub(crate) async fn check_backup(
    session: &Session,
    _: CheckBackupRequest,
) -> Result<CheckBackupResponse, Error> {
    let cx = &begin(session).await?;
    let response = verification::check(cx).await;
    if response.problems.is_empty() {
        // End the warning of the controller's own last check.
        run_everywhere(cx, &[Task::Check]).await;
    }
    Ok(response)
}

pub(crate) async fn claim_store(
    session: &Session,
    request: ClaimStoreRequest,
) -> Result<ClaimStoreResponse, Error> {
    let cx = &begin(session).await?;
    let (custody, listed) = cx.custody().await.map_err(store_failed)?;
    match custody {
        Custody::Own(_) | Custody::Unclaimed => return Ok(ClaimStoreResponse { claimed: false }),
        Custody::Foreign(_) if !request.overrule => {
            return Err(store_failed(newer_uploads("this cluster's metadata")));
        }
        _ => {}
    }
    let problems = run_everywhere(cx, &[Task::Custody]).await;
    if let Some((other, _)) = problems.iter().find(|(_, problems)| problems.is_empty()) {
        let message = format!(
            "broker {} has another object store than broker {other}, which has the cluster's: give all brokers the same remote.url",
            cx.cluster.me.broker
        );
        return Err(Error::new(ErrorCode::ConditionFailed, message));
    }
    if !listed.is_empty() && !request.overrule {
        let message = "the object store has an outdated or another backup of this cluster: correct remote.url, or run `tidelog remote claim` to replace that backup";
        return Err(Error::new(ErrorCode::ConditionFailed, message));
    }
    let change = Change::cluster("ClaimStore", format_args!("overrule={}", request.overrule));
    session.audited([change], async { cx.claim_anew(&listed).await.map_err(store_failed) }).await?;
    run_everywhere(cx, &[Task::Custody]).await;
    Ok(ClaimStoreResponse { claimed: true })
}
