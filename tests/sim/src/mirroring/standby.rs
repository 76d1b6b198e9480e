//! The second cluster, and its faults.

use std::time::Duration;

use tidelog_log::sim::CrashPlan;
use turmoil::Sim;

use crate::cluster::{self, Machine, REPLICAS, Storms};
use crate::dice::{Dice, mix};
use crate::faults::CLOCK_JUMP_MAX;
use crate::plan::Plan;

use crate::workload::Stage;

/// Three brokers, with one fault at a time until the plan's faults are healed.
pub(crate) struct Standby {
    machines: Vec<Machine>,
    dice: Dice,
    /// The links that the current fault has cut.
    held: Vec<(String, String)>,
    is_faulty: bool,
    changes_at: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    PowerLoss,
    PowerLossOfAll,
    /// One broker is cut off from the others, but still reaches the primary cluster.
    Cut,
    /// The clusters are cut off from each other.
    CutSites,
    ClockJump,
}

pub(super) fn host(id: u32) -> String {
    format!("standby-{id}")
}

impl Standby {
    pub(crate) fn new(stage: &Stage, sim: &mut Sim<'_>) -> Self {
        let primary = &*stage.plan;
        let plan = Plan {
            seed: mix(primary.seed),
            brokers: REPLICAS,
            roster: None,
            tiering: false,
            ..primary.clone()
        };
        let machine = |id| {
            Machine::new(
                &plan,
                host(id),
                cluster::config(id, &plan, host),
                sim,
                Storms::default(),
                &stage.store,
                &stage.trace,
            )
        };
        Self {
            machines: plan.ids().map(machine).collect(),
            dice: Dice::new(plan.seed, "standby faults"),
            held: Vec::new(),
            is_faulty: false,
            changes_at: plan.faults.first().map_or(Duration::MAX, |fault| fault.at),
        }
    }

    /// Begins or ends a fault, if one is due.
    pub(crate) fn step(&mut self, now: Duration, sim: &mut Sim<'_>, stage: &Stage) {
        for machine in &mut self.machines {
            if machine.ended_for_nothing() {
                stage.history.violated("brokers_end_by_faults_alone", machine.name.clone());
            }
        }
        if now < self.changes_at {
            return;
        } else if std::mem::take(&mut self.is_faulty) {
            self.held.drain(..).for_each(|(one, other)| sim.release(one, other));
            self.machines.iter_mut().for_each(|machine| machine.start(sim));
        } else if now < stage.plan.heal {
            self.begin_fault(now, sim, stage);
            self.is_faulty = true;
        }
        self.changes_at = (now + self.dice.ms(50..4_000)).min(stage.plan.heal);
    }

    pub(crate) fn stop(mut self, sim: &mut Sim<'_>) {
        self.machines.iter_mut().for_each(|machine| machine.take_away(sim));
    }

    fn begin_fault(&mut self, now: Duration, sim: &mut Sim<'_>, stage: &Stage) {
        use Fault::{ClockJump, Cut, CutSites, Kill, PowerLoss, PowerLossOfAll};
        let fault = self.dice.pick(&[Kill, PowerLoss, PowerLossOfAll, Cut, CutSites, ClockJump]);
        let id = self.dice.within(1..u64::from(REPLICAS) + 1) as u32;
        stage.trace.at(now, format_args!("standby fault {fault:?} of broker {id}"));
        let machine = &mut self.machines[id as usize - 1];
        match fault {
            Kill => machine.kill(sim),
            PowerLoss => machine.lose_power(sim, CrashPlan::Random(self.dice.roll())),
            PowerLossOfAll => {
                for machine in &mut self.machines {
                    machine.lose_power(sim, CrashPlan::Random(self.dice.roll()));
                }
            }
            Cut => self.held.extend(
                (1..=REPLICAS).filter(|other| *other != id).map(|other| (host(id), host(other))),
            ),
            CutSites => {
                for id in 1..=REPLICAS {
                    self.held
                        .extend(stage.plan.ids().map(|other| (host(id), cluster::host(other))));
                }
            }
            ClockJump => {
                let most = CLOCK_JUMP_MAX.as_millis() as u64;
                machine.clock.jump(self.dice.within(0..2 * most) as i64 - most as i64);
            }
        }
        self.held.iter().for_each(|(one, other)| sim.hold(one.as_str(), other.as_str()));
    }
}
