//! What goes wrong, and how it is made to.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tidelog_log::sim::{Action, CrashPlan, Fault as DiskFault};
use tidelog_types::{BrokerId, repeats};
use turmoil::Sim;

use crate::cluster::{CLIENTS, Machine, host};
use crate::dice::Dice;
use crate::observer::Observer;
use crate::rot;
use crate::trace::Trace;

/// Bits that flip at a time on a disk that is in use.
const DECAY_BITS_MAX: u64 = 12;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// The process dies, the machine goes on: nothing that was written is lost.
    Kill,
    /// The machine loses power: what was not synced is lost, torn or kept, each by chance.
    PowerLoss,
    /// The same, in the middle of what the disk is asked to do.
    PowerLossAtOperation,
    /// All machines lose power at once.
    PowerLossOfAll,
    /// Nothing passes between the broker and the others; what was sent arrives when it is over.
    Cut,
    /// Nothing passes between any two brokers.
    CutAll,
    /// What the broker sends to another is lost; the other direction works.
    CutOneWay,
    /// Nothing passes between the broker and the clients.
    CutFromClients,
    /// Flushes take long.
    SlowDisk,
    /// Some flushes hang, so that one file after the other is stuck; then they go on, or the machine
    /// loses power.
    HungDisk,
    /// Some calls of the disk fail.
    DiskErrors,
    /// The disk is full, then has space again.
    FullDisk,
    /// The clock jumps, forwards or back, and stays so.
    ClockJump,
    /// Leaderships are handed over again and again.
    TransferStorm,
    /// Replicas of the topic move from broker to broker again and again.
    Moves,
    /// Some messages between brokers come once more, and late.
    Repeats,
    /// The disk is replaced by an empty one: the broker must stay out for good.
    Wipe,
    /// The machine loses power, and a bit of a record that was safe on it flips meanwhile: that replica
    /// must find out, and stay out until it is whole again.
    Rot,
    /// Bits of records, commands and commits flip that were safe, on a disk that is in use: all of them must be found
    /// and mended, though nobody reads them.
    Decay,
    /// A read fails, and fails when it is made again: that counts as damage.
    Unreadable,
}

impl Kind {
    /// The kinds that last: one at most in a run, for the cluster bears the loss of one copy.
    pub(crate) const LASTING: [Self; 4] = [Self::Wipe, Self::Rot, Self::Decay, Self::Unreadable];

    /// Every other kind, but moves, which need brokers to move to, and repeats, which have dice of their own.
    pub(crate) const ALL: [Self; 14] = [
        Self::Kill,
        Self::PowerLoss,
        Self::PowerLossAtOperation,
        Self::PowerLossOfAll,
        Self::Cut,
        Self::CutAll,
        Self::CutOneWay,
        Self::CutFromClients,
        Self::SlowDisk,
        Self::HungDisk,
        Self::DiskErrors,
        Self::FullDisk,
        Self::ClockJump,
        Self::TransferStorm,
    ];

    /// Whether it has an effect only if the disk, or the cluster, does something meanwhile.
    const fn waits_for_calls(self) -> bool {
        matches!(
            self,
            Self::PowerLossAtOperation
                | Self::DiskErrors
                | Self::Unreadable
                | Self::FullDisk
                | Self::TransferStorm
                | Self::Moves
                | Self::Repeats
        )
    }

    /// Whether it has an effect only on a process that runs.
    const fn needs_process(self) -> bool {
        use Kind::{ClockJump, Cut, CutFromClients, CutOneWay, HungDisk, SlowDisk};
        matches!(self, Cut | CutOneWay | CutFromClients | SlowDisk | HungDisk | ClockJump)
    }

    /// Whether a process may end by itself for it, then or when it starts.
    fn hurts_disk(self) -> bool {
        matches!(self, Self::DiskErrors | Self::FullDisk) || Self::LASTING.contains(&self)
    }

    /// Whether it befalls one broker.
    const fn is_of_one(self) -> bool {
        !matches!(
            self,
            Self::PowerLossOfAll | Self::CutAll | Self::TransferStorm | Self::Moves | Self::Repeats
        )
    }
}

/// One fault of a plan.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    /// When it begins.
    pub(crate) at: Duration,
    /// How long it lasts.
    pub(crate) lasts: Duration,
    /// What it is.
    pub(crate) kind: Kind,
    /// Where.
    pub(crate) broker: u32,
    /// Rather where this group is led when it begins, groups counted round and round.
    pub(crate) aim: Option<u64>,
    /// The other end of a connection.
    pub(crate) other: u32,
    /// What it draws from.
    pub(crate) dice: u64,
}

impl Fault {
    /// Where acks do not wait for disks, one machine at most may lose power, or have a disk that fails: two
    /// copies of a record could be gone at once otherwise.
    pub(crate) fn spare_power(&mut self, powerless: u32) {
        match self.kind {
            Kind::PowerLossOfAll => self.kind = Kind::Kill,
            Kind::PowerLoss
            | Kind::PowerLossAtOperation
            | Kind::HungDisk
            | Kind::DiskErrors
            | Kind::Unreadable
            | Kind::Wipe
            | Kind::Rot
            | Kind::Decay => (self.broker, self.aim) = (powerless, None),
            _ => {}
        }
        if matches!(self.kind, Kind::Rot | Kind::Decay) {
            self.kind = Kind::PowerLoss;
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, lasts, kind, broker, aim, other, dice } = self;
        let aimed = if aim.is_some() { " or a leader" } else { "" };
        write!(
            f,
            "{at:?} {kind:?} of broker {broker}{aimed} (other {other}) for {lasts:?}, dice {dice:x}"
        )
    }
}

/// Carries the faults of a plan out, between the steps of a simulation.
pub(crate) struct Injector {
    faults: Vec<Fault>,
    next: usize,
    /// What ends when: at a time, and in the order in which it began.
    ends: BTreeMap<(Duration, usize), Fault>,
    /// How often each kind had an effect.
    pub(crate) fired: BTreeMap<Kind, u32>,
    /// How many began while another one lasted.
    pub(crate) paired: u32,
    /// Messages that had been repeated when that was asked last.
    repeated: u64,
    trace: Trace,
}

impl Injector {
    /// Nothing has happened yet.
    pub(crate) fn new(faults: Vec<Fault>, trace: Trace) -> Self {
        let (ends, fired) = (BTreeMap::new(), BTreeMap::new());
        Self { faults, next: 0, ends, fired, paired: 0, repeated: 0, trace }
    }

    /// Begins and ends what is due at `now`.
    pub(crate) fn step(
        &mut self,
        now: Duration,
        sim: &mut Sim<'_>,
        machines: &mut [Machine],
        observer: &mut Observer,
    ) {
        // First: where power is back a moment after the operation, its process must be gone all the same.
        self.take_down_the_dead(now, sim, machines);
        while let Some(entry) = self.ends.first_entry().filter(|entry| entry.key().0 <= now) {
            let fault = entry.remove();
            self.trace.at(now, format_args!("fault over {fault}"));
            self.end(&fault, sim, machines);
        }
        while let Some(fault) = self.faults.get(self.next).filter(|fault| fault.at <= now) {
            let mut fault = fault.clone();
            self.next += 1;
            if let Some(BrokerId(leader)) = fault.aim.and_then(|aim| observer.leader(aim)) {
                // Both ends of a connection are never the same.
                fault.other = if fault.other == leader { fault.broker } else { fault.other };
                fault.broker = leader;
            }
            let is_idle = fault.kind.needs_process() && !machines[fault.broker as usize - 1].runs;
            if begin(&fault, sim, machines, observer) {
                self.trace.at(now, format_args!("fault begins {fault}"));
                self.paired += u32::from(!self.ends.is_empty());
                if !fault.kind.waits_for_calls() && !is_idle {
                    self.count(fault.kind);
                }
                self.ends.insert((now + fault.lasts, self.next), fault);
            }
        }
    }

    /// Ends everything, and brings every broker back that is down or that gave up.
    pub(crate) fn heal(&mut self, now: Duration, sim: &mut Sim<'_>, machines: &mut [Machine]) {
        self.trace.at(now, format_args!("healed"));
        self.next = self.faults.len();
        self.take_down_the_dead(now, sim, machines);
        for fault in std::mem::take(&mut self.ends).into_values() {
            self.end(&fault, sim, machines);
        }
        for machine in machines.iter_mut() {
            machine.disk.heal();
            // A replica that stopped at an error of its disk stays out until its process restarts.
            if machine.hurt || machine.has_given_up() {
                machine.restart(sim);
            }
            machine.start(sim);
        }
    }

    /// Disks that lost power in the middle of an operation take their process with them.
    fn take_down_the_dead(&mut self, now: Duration, sim: &mut Sim<'_>, machines: &mut [Machine]) {
        for machine in machines.iter_mut().filter(|machine| machine.disk.died()) {
            machine.lose_power(sim, CrashPlan::Random(now.as_micros() as u64));
            self.count(Kind::PowerLossAtOperation);
        }
    }

    fn end(&mut self, fault: &Fault, sim: &mut Sim<'_>, machines: &mut [Machine]) {
        let Machine { disk, storms, .. } = &machines[fault.broker as usize - 1];
        let met = match fault.kind {
            Kind::DiskErrors | Kind::Unreadable => disk.failed(),
            Kind::FullDisk => disk.was_full(),
            Kind::TransferStorm => storms.transfers.raged(),
            Kind::Moves => storms.moves.raged(),
            Kind::Repeats => {
                std::mem::replace(&mut self.repeated, repeats::repeated()) < repeats::repeated()
            }
            _ => false,
        };
        if met {
            self.count(fault.kind);
        }
        end(fault, sim, machines);
    }

    fn count(&mut self, kind: Kind) {
        *self.fired.entry(kind).or_default() += 1;
    }
}

/// Each two of `all`, once.
fn pairs(all: &[String]) -> impl Iterator<Item = (&str, &str)> {
    let from =
        move |n: usize| all[n + 1..].iter().map(move |other| (all[n].as_str(), other.as_str()));
    (0..all.len()).flat_map(from)
}

/// Whether it could begin: a broker that is down cannot be killed.
fn begin(
    fault: &Fault,
    sim: &mut Sim<'_>,
    machines: &mut [Machine],
    observer: &mut Observer,
) -> bool {
    let mut dice = Dice::new(fault.dice, "fault");
    let all: Vec<String> = machines.iter().map(|machine| host(machine.id)).collect();
    let name = host(fault.broker);
    let others = || all.iter().filter(|other| **other != name);
    let machine = &mut machines[fault.broker as usize - 1];
    if !machine.is_there && fault.kind.is_of_one() {
        return false;
    }
    machine.may_end |= fault.kind.hurts_disk();
    match fault.kind {
        Kind::Kill if machine.runs => machine.kill(sim),
        Kind::PowerLoss if machine.runs => {
            machine.lose_power(sim, CrashPlan::Random(fault.dice));
        }
        Kind::PowerLossAtOperation if machine.runs => {
            machine.disk.die_after(dice.within(1..60));
        }
        Kind::PowerLossOfAll => {
            for machine in machines.iter_mut().filter(|machine| machine.runs) {
                let plan = CrashPlan::Random(fault.dice ^ u64::from(machine.id));
                machine.lose_power(sim, plan);
            }
        }
        Kind::Kill | Kind::PowerLoss | Kind::PowerLossAtOperation => return false,
        Kind::Cut => others().for_each(|other| sim.hold(name.as_str(), other.as_str())),
        Kind::CutAll => pairs(&all).for_each(|(one, other)| sim.hold(one, other)),
        Kind::CutOneWay => sim.partition_oneway(name, host(fault.other)),
        Kind::CutFromClients => sim.hold(name, CLIENTS),
        Kind::SlowDisk => machine.flusher.slow(dice.ms(20..1_500)),
        Kind::HungDisk => machine.flusher.hang(dice.within(5..60)),
        Kind::DiskErrors => {
            let action = dice.pick(&[Action::Write, Action::Sync, Action::Read, Action::Open]);
            let path = dice.pick(&[".log", "votes.log", ""]).to_owned();
            machine.disk.fail(DiskFault { action, path, after: dice.within(0..30), times: 1 });
            machine.hurt = true;
        }
        Kind::Unreadable => {
            let (action, path) = (Action::Read, String::new());
            machine.disk.fail(DiskFault { action, path, after: dice.within(0..30), times: 2 });
            machine.hurt = true;
        }
        Kind::FullDisk => {
            machine.disk.fill(dice.within(0..20_000));
        }
        Kind::ClockJump => {
            // Some by more than any clock is believed.
            let most = dice.pick(&[5 * 60_000, 5 * 60_000, 3 * 60 * 60_000]);
            machine.clock.jump(dice.within(0..2 * most) as i64 - most as i64);
        }
        Kind::TransferStorm => machine.storms.transfers.begin(),
        Kind::Moves => machine.storms.moves.begin(),
        Kind::Repeats => repeats::begin(),
        Kind::Wipe => {
            observer.wipes(fault.broker);
            machine.lose_disk(sim);
        }
        Kind::Rot => {
            machine.lose_power(sim, CrashPlan::Random(fault.dice));
            let Some(group) = rot::flip(&machine.disk, &mut dice) else {
                machine.start(sim);
                return false;
            };
            observer.rotted(fault.broker, group);
        }
        Kind::Decay => return rot::decay(&machine.disk, DECAY_BITS_MAX, &mut dice),
    }
    true
}

fn end(fault: &Fault, sim: &mut Sim<'_>, machines: &mut [Machine]) {
    let all: Vec<String> = machines.iter().map(|machine| host(machine.id)).collect();
    let name = host(fault.broker);
    let machine = &mut machines[fault.broker as usize - 1];
    match fault.kind {
        Kind::Kill | Kind::PowerLoss | Kind::Wipe | Kind::Rot => machine.start(sim),
        Kind::PowerLossAtOperation => {
            // It may not have come to the operation yet.
            machine.disk.live_on();
            machine.start(sim);
        }
        Kind::PowerLossOfAll => machines.iter_mut().for_each(|machine| machine.start(sim)),
        Kind::Cut => {
            for other in all.iter().filter(|other| **other != name) {
                sim.release(name.as_str(), other.as_str());
            }
        }
        Kind::CutAll => pairs(&all).for_each(|(one, other)| sim.release(one, other)),
        Kind::CutOneWay => sim.repair_oneway(name, host(fault.other)),
        Kind::CutFromClients => sim.release(name, CLIENTS),
        Kind::SlowDisk => machine.flusher.slow(Duration::ZERO),
        Kind::HungDisk => {
            if machine.runs && fault.dice.is_multiple_of(2) {
                machine.lose_power(sim, CrashPlan::Random(fault.dice));
                machine.start(sim);
            }
            machine.flusher.hang(0);
        }
        Kind::DiskErrors | Kind::Unreadable => {
            machine.disk.heal();
            machine.restart(sim);
        }
        Kind::FullDisk => {
            machine.disk.heal();
            // Who was running goes on by itself; who was to start may not have been able to.
            if machine.has_given_up() {
                machine.restart(sim);
            }
        }
        Kind::ClockJump | Kind::Decay => {}
        Kind::TransferStorm => machine.storms.transfers.end(),
        Kind::Moves => machine.storms.moves.end(),
        Kind::Repeats => repeats::end(),
    }
}
