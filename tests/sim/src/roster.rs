//! Cluster membership changes. In some seeds, new brokers join and some initial brokers are
//! drained, removed and decommissioned while faults continue.
//!
//! This module plans the changes and controls the machines. `steward` sends the operator's
//! requests.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use turmoil::Sim;

use crate::cluster::{Machine, host};
use crate::dice::Dice;
use crate::faults::{Fault, Kind};
use crate::recovering::until_all_ended;
use crate::simulation::go_on;
use crate::workload::Stage;

/// The percentage of seeds with membership changes.
const PERCENT: u64 = 20;

/// The probability, in percent, of an extra fault on a broker while it joins or leaves.
const BEFALLS_PERCENT: u64 = 60;

/// The kinds of those extra faults.
const BEFALLS: [Kind; 4] = [Kind::Kill, Kind::PowerLoss, Kind::PowerLossAtOperation, Kind::Cut];

/// The time limit for a removed broker's process to exit on its own.
const ENDS_WITHIN: Duration = Duration::from_secs(20);

/// What happens to the machine of a removed broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum After {
    /// It is switched off permanently.
    Off,
    /// It keeps running, and the process must exit on its own.
    LeftOn,
    /// It is switched off and restarted at the end, when the process must exit on its own.
    ComesBack,
}

/// The schedule of brokers that join and leave.
#[derive(Clone, Debug)]
pub(crate) struct Roster {
    /// The join time of each new broker. Their ids follow those of the initial brokers.
    pub(crate) joins: BTreeMap<u32, Duration>,
    /// The initial brokers that leave, in order.
    pub(crate) leaves: Vec<u32>,
    /// When the operator starts draining them.
    pub(crate) leaves_from: Duration,
    /// How many times the operator may cancel and restart a drain.
    pub(crate) calls_off_max: u64,
    /// What happens to the machines of the removed brokers.
    pub(crate) after: After,
}

impl Roster {
    /// A schedule in which no broker leaves.
    pub(crate) const fn of_joins(joins: BTreeMap<u32, Duration>) -> Self {
        Self {
            joins,
            leaves: Vec::new(),
            leaves_from: Duration::ZERO,
            calls_off_max: 0,
            after: After::Off,
        }
    }

    /// Derives the schedule for `seed`, if it has one. Faults are active between `from` and `heal`.
    pub(crate) fn draw(seed: u64, brokers: u32, from: Duration, heal: Duration) -> Option<Self> {
        let mut dice = Dice::new(seed, "roster");
        if !dice.percent(PERCENT) || heal <= from {
            return None;
        }
        let third = (heal - from).as_millis() as u64 / 3;
        let join = dice.within(1..3) as u32;
        let leave = dice.within(1..u64::from(join) + 1) as usize;
        let joins = (1..=join).map(|n| (brokers + n, from + dice.ms(0..third))).collect();
        let mut first: Vec<u32> = (1..=brokers).collect();
        let mut leaves = || first.swap_remove(dice.within(0..first.len() as u64) as usize);
        let leaves = (0..leave).map(|_| leaves()).collect();
        Some(Self {
            joins,
            leaves,
            leaves_from: from + Duration::from_millis(third) + dice.ms(0..third),
            calls_off_max: dice.within(0..4),
            after: dice.pick(&[After::Off, After::LeftOn, After::ComesBack]),
        })
    }

    /// Adjusts the schedule for a wipe of the first leaving broker. Its process exits after the
    /// wipe, so it must be restarted to learn that it was removed.
    pub(crate) fn loses_disk(&mut self) {
        if self.after == After::LeftOn {
            self.after = After::ComesBack;
        }
    }

    /// Whether a broker joins or leaves.
    pub(crate) fn changes(&self, id: u32) -> bool {
        self.joins.contains_key(&id) || self.leaves.contains(&id)
    }

    /// The ids of the brokers that remain at the end, given the number of initial `brokers`.
    pub(crate) fn left(&self, brokers: u32) -> impl Iterator<Item = u32> {
        let all = (1..=brokers).chain(self.joins.keys().copied());
        all.filter(|id| !self.leaves.contains(id))
    }

    /// Returns extra faults for joining and leaving brokers, timed to hit the join and the replica
    /// moves.
    pub(crate) fn faults(&self, seed: u64) -> Vec<Fault> {
        let mut dice = Dice::new(seed, "roster faults");
        let joins = self.joins.iter().map(|(id, at)| (*id, *at));
        let move_replicas = self.leaves.iter().chain(self.joins.keys());
        let move_replicas = move_replicas.map(|id| (*id, self.leaves_from));
        let mut faults = Vec::new();
        for (broker, from) in joins.chain(move_replicas) {
            let (at, lasts) = (from + dice.ms(0..5_000), dice.ms(50..3_000));
            let (kind, roll) = (dice.pick(&BEFALLS), dice.roll());
            if dice.percent(BEFALLS_PERCENT) {
                faults.push(Fault {
                    at,
                    lasts,
                    kind,
                    broker,
                    aim: None,
                    other: broker,
                    dice: roll,
                });
            }
        }
        faults
    }

    /// Starts the brokers that are due to join and decommissions those that were removed.
    pub(crate) fn step(
        &self,
        now: Duration,
        sim: &mut Sim<'_>,
        machines: &mut [Machine],
        stage: &Stage,
    ) {
        for (id, at) in &self.joins {
            let machine = &mut machines[*id as usize - 1];
            // A joining broker is never decommissioned, so this happens only once.
            if *at <= now && !machine.is_there {
                stage.trace.at(now, format_args!("broker {id} is set up, to join"));
                machine.set_up(sim);
            }
        }
        if self.after == After::LeftOn {
            return;
        }
        for id in stage.history.lock().changes.removed.keys() {
            let machine = &mut machines[*id as usize - 1];
            if machine.is_there {
                stage.trace.at(now, format_args!("broker {id} is taken away"));
                machine.take_away(sim);
            }
        }
    }

    /// After the main checks, verifies that removed brokers exit if they are running, then reads
    /// the topic again.
    pub(crate) fn turn_away(
        &self,
        sim: &mut Sim<'_>,
        machines: &mut [Machine],
        stage: &Stage,
    ) -> Result<(), String> {
        if self.after == After::Off {
            return Ok(());
        }
        let removed = stage.history.lock().changes.removed.clone();
        for id in removed.keys() {
            let machine = &mut machines[*id as usize - 1];
            if !machine.is_there {
                stage.trace.at(sim.elapsed(), format_args!("broker {id} is back"));
                machine.set_up(sim);
            }
        }
        go_on(sim, ENDS_WITHIN)?;
        for id in removed.keys() {
            let ended = format!("broker {} ended: Err(", host(*id));
            let was_told = |line: &str| line.contains(&ended) && line.contains("removed from");
            if !stage.trace.look(|text| text.lines().any(was_told)) {
                let what = format!("{id} goes on, {ENDS_WITHIN:?} after it should have ended");
                stage.history.violated("the_removed_are_turned_away", what);
            }
        }
        sim.client("inspector", stage.clone().look_again());
        until_all_ended(sim)
    }
}

impl fmt::Display for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, at) in &self.joins {
            writeln!(f, "  {at:?} broker {id} joins")?;
        }
        let Self { leaves, leaves_from, calls_off_max, after, .. } = self;
        writeln!(
            f,
            "  {leaves_from:?} brokers {leaves:?} leave in turn, called off up to {calls_off_max} \
             times, then {after:?}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_brokers_are_left_at_least_and_a_fifth_of_the_seeds_has_a_roster() {
        let (from, heal) = (Duration::from_secs(5), Duration::from_secs(40));
        let rosters: Vec<_> =
            (0..1_000).filter_map(|seed| Roster::draw(seed, 3, from, heal)).collect();
        assert!((150..250).contains(&rosters.len()), "{}", rosters.len());
        for roster in &rosters {
            assert!(roster.left(3).count() >= 3, "{roster}");
            assert!(roster.joins.values().all(|at| *at < roster.leaves_from), "{roster}");
            assert!(roster.leaves_from < heal, "{roster}");
        }
    }
}
