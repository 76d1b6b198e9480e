//! Replacement in place. In most seeds with a `Wipe`, the broker returns as a new incarnation while
//! faults continue. Once they have ended, it must hold and vote on all its replicas again.

use std::time::Duration;

use tidelog_client::BrokerId;
use tidelog_client::admin::{Admin, ReplaceBroker};
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::faults::{Fault, Kind};
use crate::torn_tail_wait::Needs;
use crate::workload::{Failure, OPERATOR_PATIENCE, Stage, now};

/// The message that the controller logs when it admits a wiped broker.
pub(crate) const ADMITTED: &str = "admitted a broker in place of its lost disk";

/// The time limit, after faults end, for the replacement to finish.
const FINISHES_WITHIN: Duration = Duration::from_secs(40);

/// The timeout of one approval or one check of all brokers.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The kinds of the extra faults that hit a replacement.
const DISTURBANCES: [Kind; 5] =
    [Kind::Kill, Kind::PowerLoss, Kind::PowerLossAtOperation, Kind::Cut, Kind::Repeats];

/// Who admits a broker that has lost its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Approval {
    /// The controller, with `replicas.auto_replace`.
    Automatic,
    /// The operator, with `ReplaceBroker`.
    Operator,
}

/// Returns extra faults, timed to hit the admission and the refill after `wipe`. Each is for the
/// wiped broker or for a leader.
pub(crate) fn disturbances(wipe: &Fault, dice: &mut Dice) -> Vec<Fault> {
    let count = dice.within(1..4);
    let disturbance = |_| Fault {
        at: wipe.at + wipe.lasts + dice.ms(0..3_000),
        lasts: dice.ms(50..1_500),
        kind: dice.pick(&DISTURBANCES),
        aim: dice.percent(50).then(|| dice.roll()),
        dice: dice.roll(),
        ..*wipe
    };
    (0..count).map(disturbance).collect()
}

impl Stage {
    /// Approves the replacement if that is the operator's job, and checks that it finishes.
    pub(crate) async fn replace_wiped_broker(self, approval: Approval) -> Result<(), Failure> {
        self.opened().await;
        let admin = self.client("replacer").await.admin();
        let mut dice = Dice::new(self.plan.seed, "replacer");
        loop {
            sleep(dice.ms(200..1_000)).await;
            let Some(wiped) = self.history.lock().torn_tail_waits.wiped else {
                if now() > self.plan.heal {
                    return Ok(());
                }
                continue;
            };
            let Err(what) = self.advance_replacement(&admin, wiped, approval).await else {
                return Ok(());
            };
            self.trace.line(format_args!("replacer: {what}"));
            if now() >= self.healed_at(Needs::Everything) + FINISHES_WITHIN {
                self.history.violated("replacements_come_to_an_end", what);
                return Ok(());
            }
        }
    }

    /// Takes the operator's next step. Returns what is missing, unless the replacement is complete.
    async fn advance_replacement(
        &self,
        admin: &Admin,
        wiped: BrokerId,
        approval: Approval,
    ) -> Result<(), String> {
        let health = timeout(OPERATOR_PATIENCE, admin.health()).await;
        let health = health.map_err(|err| err.to_string())?.map_err(|err| err.to_string())?;
        let is_dead = health.dead_brokers.contains(&wiped);
        if is_dead && approval == Approval::Operator {
            let replaced = timeout(CALL_TIMEOUT, admin.replace_broker(ReplaceBroker::new(wiped)));
            return Err(format!("approved broker {wiped}: {:?}", replaced.await));
        }
        if now() < self.plan.heal || is_dead || !health.replacements.is_empty() {
            return Err(format!("{}: {:?}", health.summary, health.replacements));
        }
        let checked = timeout(CALL_TIMEOUT, tolerates_any_failure(admin)).await;
        checked.map_err(|err| err.to_string())?
    }
}

/// Checks that every Raft group would keep its quorum without any one broker. With three voters,
/// that holds only once the new incarnation votes.
async fn tolerates_any_failure(admin: &Admin) -> Result<(), String> {
    for broker in admin.cluster().await.map_err(|err| err.to_string())?.brokers {
        let answer = admin.can_stop(broker.id).await.map_err(|err| err.to_string())?;
        if !answer.can_stop {
            return Err(format!("{}: {:?}", answer.summary, answer.risks));
        }
    }
    Ok(())
}
