//! The kinds of faults, and the injector that applies them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tidelog_log::sim::{Action, CrashPlan, Fault as DiskFault, Image};
use tidelog_types::{BrokerId, PartitionId};
use turmoil::Sim;

use crate::cluster::{CLIENTS, Machine, free_min, host};
use crate::dice::Dice;
use crate::hooks::HOOKS;
use crate::lost_file::Loss;
use crate::observer::Observer;
use crate::rot;
use crate::trace::Trace;

/// The most that one fault moves a clock.
pub(crate) const CLOCK_JUMP_MAX: Duration = Duration::from_secs(3 * 60 * 60);

/// The maximum number of bits that one [`Kind::Decay`] fault flips.
const DECAY_BITS_MAX: u64 = 12;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// The process crashes but the machine stays up, so no written data is lost.
    Kill,
    /// The machine loses power. Each unsynced write is randomly lost, torn or kept.
    PowerLoss,
    /// The machine loses power in the middle of a sequence of disk operations.
    PowerLossAtOperation,
    /// All machines lose power at once.
    PowerLossOfAll,
    /// The broker is partitioned from the other brokers. Held messages arrive afterwards.
    Cut,
    /// Every broker is partitioned from every other broker.
    CutAll,
    /// Messages from the broker to one peer are dropped. The other direction works.
    CutOneWay,
    /// The broker is partitioned from the clients.
    CutFromClients,
    /// Flushes are slow.
    SlowDisk,
    /// Some flushes hang, blocking more and more files. In the end they either resume or the
    /// machine loses power.
    HungDisk,
    /// Some disk operations fail.
    DiskErrors,
    /// The disk is temporarily full.
    FullDisk,
    /// The clock jumps forwards or backwards and stays wrong.
    ClockJump,
    /// The operator repeatedly transfers leadership.
    TransferStorm,
    /// The operator repeatedly moves replicas between brokers.
    Moves,
    /// Some messages between brokers are delivered a second time, after a delay.
    Repeats,
    /// All brokers act as if they were short of CPU time.
    CpuShortage,
    /// The disk is replaced by an empty one. The broker must never rejoin.
    Wipe,
    /// A bit of a durable record flips while the machine is powered off. The replica must detect
    /// the corruption and stay quarantined until it is repaired.
    Rot,
    /// Bits of durable records, commands and offset commits flip while the broker runs. It must
    /// find and repair all of them, even if no client reads them.
    Decay,
    /// A read and its retry both fail, which the broker treats as corruption.
    Unreadable,
    /// One file or folder is removed, emptied or rolled back while the broker is stopped.
    LostFile,
    /// The disk has so little room that the workload and its copies can fill it.
    SmallDisk,
    /// Another program keeps the free space just below `storage.free_min`, whatever the broker deletes.
    LowDisk,
    /// The broker receives from the other brokers at a low rate.
    SlowLink,
    /// The machine loses power, and a bit flips in its copy of the last acknowledged record of partition
    /// 0. Recovery can rarely tell that from a torn write.
    TornAck,
}

impl Kind {
    /// Faults with permanent effects. A run has at most one, because the cluster tolerates the loss
    /// of only one copy.
    pub(crate) const LASTING: [Self; 4] = [Self::Wipe, Self::Rot, Self::Decay, Self::Unreadable];

    /// All other kinds, except `Moves`, which needs extra brokers, and those that are drawn from
    /// their own random streams.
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

    /// Whether the fault destroys a copy of some data.
    pub(crate) fn is_lasting(self) -> bool {
        matches!(self, Self::LostFile | Self::TornAck) || Self::LASTING.contains(&self)
    }

    /// Whether the fault has an effect only if the disk or cluster is used while it lasts.
    pub(crate) const fn waits_for_calls(self) -> bool {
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

    /// Whether the fault affects only a running process.
    const fn needs_process(self) -> bool {
        use Kind::{ClockJump, Cut, CutFromClients, CutOneWay, HungDisk, SlowDisk};
        matches!(self, Cut | CutOneWay | CutFromClients | SlowDisk | HungDisk | ClockJump)
    }

    /// Whether the fault may make the process exit, immediately or at its next start.
    fn hurts_disk(self) -> bool {
        matches!(self, Self::DiskErrors | Self::FullDisk | Self::SmallDisk | Self::LowDisk)
            || self.is_lasting()
    }

    /// Whether the fault targets a single broker.
    const fn is_of_one(self) -> bool {
        !matches!(
            self,
            Self::PowerLossOfAll
                | Self::CutAll
                | Self::TransferStorm
                | Self::Moves
                | Self::Repeats
                | Self::CpuShortage
        )
    }
}

/// One fault of a plan.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    /// The start time.
    pub(crate) at: Duration,
    /// The duration.
    pub(crate) lasts: Duration,
    pub(crate) kind: Kind,
    /// The target broker.
    pub(crate) broker: u32,
    /// If set, the fault instead targets the current leader of the Raft group with this index
    /// (modulo the number of Raft groups).
    pub(crate) aim: Option<u64>,
    /// The peer, for faults that affect one connection.
    pub(crate) other: u32,
    /// The seed for the fault's random choices.
    pub(crate) dice: u64,
}

impl Fault {
    /// Confines power and disk faults to broker `powerless`. When acks don't wait for fsync, such
    /// faults on two machines could lose two copies of a record at once.
    pub(crate) fn spare_power(&mut self, powerless: u32) {
        match self.kind {
            Kind::PowerLossOfAll => self.kind = Kind::Kill,
            Kind::PowerLoss
            | Kind::PowerLossAtOperation
            | Kind::HungDisk
            | Kind::DiskErrors
            | Kind::Unreadable
            | Kind::Wipe
            | Kind::LostFile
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

/// Applies a plan's faults between simulation steps.
pub(crate) struct Injector {
    faults: Vec<Fault>,
    next: usize,
    /// Active faults, ordered by end time and then by start order.
    ends: BTreeMap<(Duration, usize), Fault>,
    /// How many faults of each kind had an effect.
    pub(crate) fired: BTreeMap<Kind, u32>,
    /// How many faults started while another was active.
    pub(crate) paired: u32,
    /// The number of duplicated messages at the last check.
    repeated: u64,
    /// When to copy all disks for [`Kind::LostFile`], which may roll a file back.
    copy_at: Option<Duration>,
    earlier: Vec<Image>,
    /// A loss that the operator repairs when the fault ends, and the disk before it.
    to_restore: Option<(Loss, Image)>,
    trace: Trace,
}

impl Injector {
    pub(crate) fn new(faults: Vec<Fault>, trace: Trace) -> Self {
        let (ends, fired) = (BTreeMap::new(), BTreeMap::new());
        let loss = faults.iter().find(|fault| fault.kind == Kind::LostFile);
        let copy_at =
            loss.map(|loss| loss.at.saturating_sub(Dice::new(loss.dice, "age").ms(500..10_000)));
        let (earlier, to_restore) = Default::default();
        Self {
            faults,
            next: 0,
            ends,
            fired,
            paired: 0,
            repeated: 0,
            copy_at,
            earlier,
            to_restore,
            trace,
        }
    }

    /// Starts and ends the faults that are due at `now`.
    pub(crate) fn step(
        &mut self,
        now: Duration,
        sim: &mut Sim<'_>,
        machines: &mut [Machine],
        observer: &mut Observer,
    ) {
        // Do this first: a process that lost power must die even if its fault ends in this step.
        self.take_down_the_dead(now, sim, machines);
        if self.copy_at.take_if(|at| *at <= now).is_some() {
            self.earlier = machines.iter().map(|machine| machine.disk.image()).collect();
        }
        while let Some(entry) = self.ends.first_entry().filter(|entry| entry.key().0 <= now) {
            let fault = entry.remove();
            self.trace.at(now, format_args!("fault over {fault}"));
            self.end(&fault, sim, machines);
        }
        while let Some(fault) = self.faults.get(self.next).filter(|fault| fault.at <= now) {
            let mut fault = fault.clone();
            self.next += 1;
            if let Some(BrokerId(leader)) = fault.aim.and_then(|aim| observer.leader(aim)) {
                // Keep the two ends of the connection distinct.
                fault.other = if fault.other == leader { fault.broker } else { fault.other };
                fault.broker = leader;
            }
            let is_idle = fault.kind.needs_process() && !machines[fault.broker as usize - 1].runs;
            let applies = begin(&fault, sim, machines, observer);
            if applies
                && (fault.kind != Kind::LostFile || self.lose_file(&fault, sim, machines, observer))
            {
                self.trace.at(now, format_args!("fault begins {fault}"));
                self.paired += u32::from(!self.ends.is_empty());
                if !fault.kind.waits_for_calls() && !is_idle {
                    self.count(fault.kind);
                }
                self.ends.insert((now + fault.lasts, self.next), fault);
            }
        }
    }

    /// Ends all faults and restarts every broker that is down or has exited.
    pub(crate) fn heal(&mut self, now: Duration, sim: &mut Sim<'_>, machines: &mut [Machine]) {
        self.trace.at(now, format_args!("healed"));
        self.next = self.faults.len();
        self.take_down_the_dead(now, sim, machines);
        for fault in std::mem::take(&mut self.ends).into_values() {
            self.end(&fault, sim, machines);
        }
        for machine in machines.iter_mut() {
            machine.disk.heal();
            // A replica stopped by a disk error stays offline until the process restarts.
            if machine.hurt || machine.has_given_up() {
                machine.restart(sim);
            }
            machine.start(sim);
        }
    }

    /// Returns false if the stopped broker has no file to lose.
    fn lose_file(
        &mut self,
        fault: &Fault,
        sim: &mut Sim<'_>,
        machines: &mut [Machine],
        observer: &mut Observer,
    ) -> bool {
        let at = fault.broker as usize - 1;
        let (machine, mut dice) = (&mut machines[at], Dice::new(fault.dice, "file"));
        let before = machine.disk.image();
        let Some((loss, rest)) = Loss::draw(&before, &self.earlier[at], &mut dice) else {
            machine.start(sim);
            return false;
        };
        self.trace.line(format_args!("fault of broker {}: {loss:?}", fault.broker));
        if loss.affects_votes() {
            observer.loses_votes(fault.broker);
        }
        observer.lost_file(&loss.path);
        machine.disk.lose(rest);
        if loss.stops_broker() {
            self.to_restore = Some((loss, before));
            machine.start(sim);
        }
        true
    }

    /// Kills the processes whose disks lost power during an operation.
    fn take_down_the_dead(&mut self, now: Duration, sim: &mut Sim<'_>, machines: &mut [Machine]) {
        for machine in machines.iter_mut().filter(|machine| machine.disk.died()) {
            machine.lose_power(sim, CrashPlan::Random(now.as_micros() as u64));
            self.count(Kind::PowerLossAtOperation);
        }
    }

    fn end(&mut self, fault: &Fault, sim: &mut Sim<'_>, machines: &mut [Machine]) {
        if let Some((loss, before)) = self.to_restore.take_if(|_| fault.kind == Kind::LostFile) {
            let machine = &mut machines[fault.broker as usize - 1];
            machine.kill(sim);
            let restored = loss.restore(&machine.disk.image(), &before);
            machine.disk.load(restored.expect("the file was there before its loss"));
        }
        let Machine { disk, storms, .. } = &machines[fault.broker as usize - 1];
        let met = match fault.kind {
            Kind::DiskErrors | Kind::Unreadable => disk.failed(),
            Kind::FullDisk => disk.was_full(),
            Kind::TransferStorm => storms.transfers.raged(),
            Kind::Moves => storms.moves.raged(),
            Kind::Repeats => {
                std::mem::replace(&mut self.repeated, HOOKS.repeated()) < HOOKS.repeated()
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

/// Returns every unordered pair of `all`.
fn pairs(all: &[String]) -> impl Iterator<Item = (&str, &str)> {
    let from =
        move |n: usize| all[n + 1..].iter().map(move |other| (all[n].as_str(), other.as_str()));
    (0..all.len()).flat_map(from)
}

/// Starts a fault. Returns false if it does not apply, such as killing a broker that is down.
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
            // Some jumps exceed the clock skew that brokers tolerate.
            let most = dice.pick(&[5 * 60_000, 5 * 60_000, CLOCK_JUMP_MAX.as_millis() as u64]);
            machine.clock.jump(dice.within(0..2 * most) as i64 - most as i64);
        }
        Kind::TransferStorm => machine.storms.transfers.begin(),
        Kind::Moves => machine.storms.moves.begin(),
        Kind::Repeats => HOOKS.repeats.begin(),
        Kind::CpuShortage => HOOKS.cpu_shortage.begin(),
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
        Kind::TornAck => {
            machine.lose_power(sim, CrashPlan::KeepAll);
            let acked = observer.acked_last(PartitionId(0));
            if !acked.is_some_and(|value| rot::flip_record(&machine.disk, &value)) {
                machine.start(sim);
                return false;
            }
        }
        Kind::LostFile => machine.kill(sim),
        Kind::SmallDisk => {
            let reserve = free_min(fault.broker);
            machine.disk.resize(Some(dice.within(reserve / 2..reserve + (200 << 10))));
        }
        Kind::LowDisk => machine.disk.pin_free_space(free_min(fault.broker) * 3 / 4),
        Kind::SlowLink => {
            machine.network.bandwidth.limit(Some(dice.pick(&[20_000, 50_000, 200_000])));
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
        Kind::Kill | Kind::PowerLoss | Kind::Wipe | Kind::Rot | Kind::LostFile | Kind::TornAck => {
            machine.start(sim)
        }
        Kind::PowerLossAtOperation => {
            // The scheduled power failure may not have happened yet.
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
            // A running broker recovers on its own, but one that was starting may have exited.
            if machine.has_given_up() {
                machine.restart(sim);
            }
        }
        Kind::SmallDisk | Kind::LowDisk => {
            machine.disk.resize(None);
            if machine.has_given_up() {
                machine.restart(sim);
            }
        }
        Kind::SlowLink => machine.network.bandwidth.limit(None),
        Kind::ClockJump | Kind::Decay => {}
        Kind::TransferStorm => machine.storms.transfers.end(),
        Kind::Moves => machine.storms.moves.end(),
        Kind::Repeats => HOOKS.repeats.end(),
        Kind::CpuShortage => HOOKS.cpu_shortage.end(),
    }
}
