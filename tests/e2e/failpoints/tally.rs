//! Counts crashes per failpoint (site) and chooses the failpoints to arm next.

use std::collections::BTreeMap;
use std::fmt;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use tidelog_types::failpoint::{Site, sites};

/// How many failpoints that have met their quota are armed alongside those that have not.
const OTHERS: usize = 5;

/// A failpoint that was armed this many times without being reached counts as rare.
const SELDOM: u32 = 10;

/// Pairs of failpoints where the first is reachable only after a crash at the second.
const OPENERS: [(&str, &str); 1] = [("votes/cut", "votes/write/half")];

/// The counters other than crashes and failures per failpoint.
const OTHERS_COUNTED: [&str; 6] =
    ["all at once", "from outside", "slow disks", "flips", "records audited", "while forming"];

/// The choices for how many times a broker may reach a failpoint until it crashes there.
const PASSES: [u64; 8] = [1, 1, 1, 2, 3, 5, 10, 50];

/// Counts over a whole run.
pub(super) struct Tally {
    sites: BTreeMap<Site, Count>,
    /// The required number of crashes per failpoint.
    quota: u32,
    /// Injected I/O errors, by step name.
    failures: BTreeMap<String, u32>,
    pub(super) all_at_once: u32,
    pub(super) from_outside: u32,
    pub(super) slow: u32,
    pub(super) flips: u32,
    pub(super) audited: u32,
    /// Crashes during bootstrap, before the load started.
    pub(super) forming: u32,
}

#[derive(Clone, Copy, Default)]
struct Count {
    kills: u32,
    missed: u32,
}

impl Tally {
    /// Creates a tally that spreads `deaths` crashes evenly over all failpoints.
    pub(super) fn new(deaths: u32) -> Self {
        Self {
            quota: deaths.div_ceil(sites().count() as u32),
            sites: sites().map(|site| (site, Count::default())).collect(),
            failures: BTreeMap::new(),
            all_at_once: 0,
            from_outside: 0,
            slow: 0,
            flips: 0,
            audited: 0,
            forming: 0,
        }
    }

    /// Serializes the counters, one per line: name, count, and times armed without being reached.
    pub(super) fn counts(&self) -> String {
        let sites = self.sites.iter().map(|(site, count)| (site.to_string(), *count));
        let failures = self.failures.iter().map(|(step, times)| (format!("EIO {step}"), *times));
        let others = OTHERS_COUNTED.into_iter().map(str::to_owned).zip(self.others());
        let once = failures.chain(others);
        let once = once.map(|(what, times)| (what, Count { kills: times, missed: 0 }));
        let line =
            |(what, count): (String, Count)| format!("{what}: {} {}\n", count.kills, count.missed);
        sites.chain(once).map(line).collect()
    }

    /// Restores the counters of an earlier run.
    pub(super) fn go_on(&mut self, counts: &str) {
        for line in counts.lines() {
            let (what, numbers) = line.split_once(": ").expect("a count");
            let (kills, missed) = numbers.split_once(' ').expect("two numbers");
            let count = Count { kills: kills.parse().unwrap(), missed: missed.parse().unwrap() };
            if let Some(step) = what.strip_prefix("EIO ") {
                self.failures.insert(step.to_owned(), count.kills);
            } else if let Some(at) = OTHERS_COUNTED.iter().position(|other| *other == what) {
                *self.others_mut()[at] = count.kills;
            } else {
                let site = sites().find(|site| site.to_string() == what).expect("a failpoint");
                *self.of(site) = count;
            }
        }
    }

    fn others(&self) -> [u32; 6] {
        let Self { all_at_once, from_outside, slow, flips, audited, forming, .. } = *self;
        [all_at_once, from_outside, slow, flips, audited, forming]
    }

    fn others_mut(&mut self) -> [&mut u32; 6] {
        let Self { all_at_once, from_outside, slow, flips, audited, forming, .. } = self;
        [all_at_once, from_outside, slow, flips, audited, forming]
    }

    /// The total number of crashes at failpoints.
    pub(super) fn kills(&self) -> u32 {
        self.sites.values().map(|count| count.kills).sum()
    }

    pub(super) fn killed(&mut self, site: Site) {
        self.of(site).kills += 1;
    }

    pub(super) fn missed(&mut self, site: Site) {
        self.of(site).missed += 1;
    }

    pub(super) fn failed(&mut self, step: &str) {
        *self.failures.entry(step.to_owned()).or_default() += 1;
    }

    fn of(&mut self, site: Site) -> &mut Count {
        self.sites.get_mut(&site).expect("every site is counted")
    }

    /// Whether any failpoint that matches `of` is below its quota.
    pub(super) fn is_due(&self, of: &impl Fn(&Site) -> bool) -> bool {
        self.count_due(of) > 0
    }

    /// The number of failpoints that match `of` and are below their quota.
    pub(super) fn count_due(&self, of: &impl Fn(&Site) -> bool) -> usize {
        self.sites.iter().filter(|(site, count)| of(site) && count.kills < self.quota).count()
    }

    /// Chooses failpoints to arm from those below their quota: all rare ones and about half of the
    /// rest. Failpoints on the startup path meet their quota early, after which brokers live long
    /// enough to reach the others.
    ///
    /// Sometimes adds failpoints that have met their quota, because some code runs only after a
    /// crash there.
    pub(super) fn due(&self, rng: &mut StdRng, of: &impl Fn(&Site) -> bool) -> Vec<Site> {
        let all = self.sites.iter().filter(|(site, _)| of(site));
        let (due, full): (Vec<_>, Vec<_>) = all.partition(|(_, count)| count.kills < self.quota);
        let [mut due, mut full] =
            [due, full].map(|sites| sites.into_iter().map(|(site, _)| *site).collect::<Vec<_>>());
        due.shuffle(rng);
        due.sort_by_key(|site| !self.is_seldom(*site));
        let seldom = due.iter().take_while(|site| self.is_seldom(**site)).count();
        due.truncate(seldom + (due.len() - seldom).div_ceil(2));
        let opened =
            |(step, _): &(&str, &str)| due.iter().any(|site| site.to_string().starts_with(step));
        let openers: Vec<_> =
            OPENERS.into_iter().filter(opened).map(|(_, opener)| opener).collect();
        full.retain(|site| {
            let opens = openers.contains(&&*site.to_string());
            if opens {
                due.push(*site);
            }
            !opens
        });
        if rng.random_ratio(1, 4) {
            full.shuffle(rng);
            due.extend(full.into_iter().take(OTHERS));
        }
        due
    }

    /// Whether `site` was repeatedly armed without being reached.
    fn is_seldom(&self, site: Site) -> bool {
        self.sites[&site].missed >= SELDOM
    }

    /// Chooses on which pass through `site` the broker crashes. Rare failpoints crash on the first.
    pub(super) fn passes(&self, rng: &mut StdRng, site: Site) -> u64 {
        match self.sites[&site].missed {
            // The first write after a start only repeats what is already on disk.
            _ if site.what == "votes" && site.step == "write" => rng.random_range(2..6),
            SELDOM.. => 1,
            _ => *PASSES.choose(rng).expect("there are some"),
        }
    }

    /// Whether every failpoint has met its quota.
    pub(super) fn is_full(&self) -> bool {
        !self.is_due(&|_| true)
    }

    /// Lists the failpoints with fewer than `kills` crashes.
    pub(super) fn rarer_than(&self, kills: u32) -> Vec<String> {
        let rare = self.sites.iter().filter(|(_, count)| count.kills < kills);
        rare.map(|(site, count)| format!("{site}: {}", count.kills)).collect()
    }
}

impl Tally {
    /// The number of crashes after bootstrap.
    pub(super) fn under_load(&self) -> u32 {
        self.kills() - self.forming
    }

    /// The totals for the reliability report, one per line.
    pub(super) fn figures(&self) -> String {
        let reached = self.sites.values().filter(|count| count.kills > 0).count();
        let rarest = self.sites.values().map(|count| count.kills).min().unwrap_or_default();
        let place =
            |(site, count): (&Site, &Count)| format!("figure deaths at {site}: {}\n", count.kills);
        let places: String = self.sites.iter().map(place).collect();
        let failed: u32 = self.failures.values().sum();
        format!(
            "{places}figure steps that failed: {failed}\nfigure deaths at failpoints: {}\nfigure deaths while a cluster formed: {}\n\
             figure failpoints reached: {reached}\n\
             figure failpoints: {}\nfigure deaths at the rarest failpoint: {rarest}\n\
             figure deaths of all at once: {}",
            self.kills(),
            self.forming,
            self.sites.len(),
            self.all_at_once
        )
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (site, count) in &self.sites {
            writeln!(f, "{:>6} {site} (waited for in vain {} times)", count.kills, count.missed)?;
        }
        for (step, times) in &self.failures {
            writeln!(f, "{times:>6} EIO at {step}")?;
        }
        write!(
            f,
            "{} deaths at {} of {} failpoints; {} times all brokers at once; {} killed from outside; \
             {} with a slow disk; {} bits flipped",
            self.kills(),
            self.sites.values().filter(|count| count.kills > 0).count(),
            self.sites.len(),
            self.all_at_once,
            self.from_outside,
            self.slow,
            self.flips
        )
    }
}

#[test]
fn counts_are_taken_over_as_they_were() {
    let mut tally = Tally::new(100);
    let site = sites().nth(7).unwrap();
    tally.killed(site);
    tally.missed(site);
    tally.failed("segment/sync");
    (tally.slow, tally.flips) = (3, 4);
    let mut again = Tally::new(100);
    again.go_on(&tally.counts());
    assert_eq!((again.counts(), again.kills()), (tally.counts(), 1));
}
