//! Unsafe recovery, after the main checks: all brokers but one are lost, and the survivor continues
//! alone.
//!
//! All replicas are identical by then, so the survivor must have every acknowledged record. In half
//! of the cases the lost brokers return with their disks, and form a majority of the old
//! membership.

use std::time::Duration;

use tidelog_client::admin::{Admin, UnsafeRecovery};
use tidelog_client::{BrokerId, Client};
use tokio::time::sleep;
use turmoil::Sim;

use crate::cluster::{Machine, host};
use crate::dice::Dice;
use crate::plan::Plan;
use crate::simulation::go_on;
use crate::workload::{DELIVERY, Failure, LOOK, Stage, now};

/// The time limit for the survivor to detect the loss, and then to become leader.
const RECOVERS_WITHIN: Duration = Duration::from_secs(20);

/// How long returning brokers run before the check: enough to be rejected, or to do damage.
const BACK_FOR: Duration = Duration::from_secs(10);

/// How long returning brokers are isolated from the survivor. Longer than an election takes.
const CUT_OFF_FOR: Duration = Duration::from_secs(6);

/// The time limit for the clients of each phase.
const ENDS_WITHIN: Duration = Duration::from_secs(90);

/// A scenario in which the cluster permanently loses its majority.
#[derive(Clone, Debug)]
pub(crate) struct WorstDay {
    /// The three brokers of the cluster.
    brokers: Vec<u32>,
    /// The surviving broker.
    pub(crate) left: u32,
    /// Whether the others come back with their disks.
    pub(crate) others_return: bool,
    /// Whether they are first isolated from the survivor, so they can elect their own leader.
    pub(crate) cut_off: bool,
}

impl WorstDay {
    /// Returns the scenario for `plan`, if it has one.
    pub(crate) fn of(plan: &Plan) -> Option<Self> {
        let mut dice = Dice::new(plan.seed, "worst day");
        let brokers: Vec<u32> = match &plan.roster {
            None => plan.first_ids().collect(),
            Some(roster) => roster.left(plan.brokers).collect(),
        };
        // The survivor must hold every partition. That rules out clusters of more than three
        // brokers, and those with a wiped broker that was not replaced.
        let are_whole = plan.roster.is_some() && plan.estate.is_none() || !plan.wipes();
        let has_one = dice.percent(30) && brokers.len() == 3 && are_whole;
        has_one.then(|| Self {
            left: brokers[dice.within(0..3) as usize],
            brokers,
            others_return: dice.percent(50),
            cut_off: dice.percent(50),
        })
    }

    /// Kills the other brokers, recovers the survivor, and reads the topic again.
    pub(crate) fn run(
        &self,
        sim: &mut Sim<'_>,
        machines: &mut [Machine],
        stage: &Stage,
    ) -> Result<(), String> {
        stage.trace.at(sim.elapsed(), format_args!("worst day {self:?}"));
        let others =
            |machine: &&mut Machine| machine.id != self.left && self.brokers.contains(&machine.id);
        machines.iter_mut().filter(others).for_each(|machine| machine.kill(sim));
        let lost = self.brokers.iter().copied().filter(|id| *id != self.left);
        let lost: Vec<_> = lost.map(BrokerId).collect();
        sim.client("rescuer", stage.clone().rescue(BrokerId(self.left), lost.clone()));
        until_all_ended(sim)?;
        if self.others_return {
            let left = host(self.left);
            let names = lost.iter().map(|id| host(id.0)).collect::<Vec<_>>();
            if self.cut_off {
                names.iter().for_each(|other| sim.hold(left.as_str(), other.as_str()));
            }
            machines.iter_mut().filter(others).for_each(|machine| machine.start(sim));
            if self.cut_off {
                go_on(sim, CUT_OFF_FOR)?;
                names.iter().for_each(|other| sim.release(left.as_str(), other.as_str()));
            }
            sim.client("auditor", stage.clone().look_again());
            until_all_ended(sim)?;
            for other in &names {
                let ended = format!("broker {other} ended: Err(");
                let was_told = |line: &str| line.contains(&ended) && line.contains("declared lost");
                if !stage.trace.look(|text| text.lines().any(was_told)) {
                    let what = format!(
                        "{other} restarted after it was declared lost, and was not rejected"
                    );
                    stage.history.violated("the_lost_stay_out", what);
                }
            }
        }
        Ok(())
    }
}

/// Runs the simulation until all clients have finished.
pub(crate) fn until_all_ended(sim: &mut Sim<'_>) -> Result<(), String> {
    let deadline = sim.elapsed() + ENDS_WITHIN;
    while !sim.step().map_err(|err| err.to_string())? {
        if sim.elapsed() >= deadline {
            return Err(format!("what followed is not over after {ENDS_WITHIN:?}"));
        }
    }
    Ok(())
}

impl Stage {
    /// Recovers `left` without the `lost` brokers, writes to every partition, and reads the topic.
    async fn rescue(self, left: BrokerId, lost: Vec<BrokerId>) -> Result<(), Failure> {
        let client = self.client("rescuer").await;
        let address = format!("{}:7071", host(left.0));
        match self.recovered(&client.admin(), &address, left, &lost).await {
            Ok(told) => {
                let refused: Vec<_> =
                    told.groups.iter().filter(|group| group.refusal.is_some()).collect();
                if !refused.is_empty() || !told.gone.is_empty() {
                    let what = format!("{refused:?}, gone {:?}", told.gone);
                    self.history.violated("the_last_one_goes_on", what);
                }
            }
            Err(err) => self.history.violated("the_last_one_goes_on", err),
        }
        self.read_once_more(&client).await
    }

    async fn recovered(
        &self,
        admin: &Admin,
        address: &str,
        left: BrokerId,
        lost: &[BrokerId],
    ) -> Result<UnsafeRecovery, String> {
        let deadline = now() + RECOVERS_WITHIN;
        // Retry until the survivor considers the others down.
        while let Err(err) = admin.plan_unsafe_recovery_at(address, left, lost, &[]).await {
            if now() >= deadline {
                return Err(err.to_string());
            }
            sleep(LOOK).await;
        }
        let told = admin.unsafe_recover_at(address, left, lost, &[], RECOVERS_WITHIN).await;
        self.trace.line(format_args!("rescuer recovery: {told:?}"));
        told.map_err(|err| err.to_string())
    }

    /// Writes and reads again after lost or removed brokers have returned.
    pub(crate) async fn look_again(self) -> Result<(), Failure> {
        sleep(BACK_FOR).await;
        let client = self.client("auditor").await;
        self.read_once_more(&client).await
    }

    async fn read_once_more(&self, client: &Client) -> Result<(), Failure> {
        self.write_everywhere(client, DELIVERY).await?;
        if self.plan.groups {
            self.committed_in_the_end(client).await;
        }
        self.read_in_the_end(client).await;
        Ok(())
    }
}
