//! Fills every shared limit from one client. The cases come from [`Limit::ALL`], so a new limit has them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::{Arbiter, tally};
use crate::auth::{Caller, Principal};
use crate::clients::{Clients, Connection};
use crate::limits::fair::Sharing;
use crate::{Budget, ClientMemory, Endpoint, Limit, LimitLog, Pool, Reservation};

const MAX: usize = 640;
const STEP: Duration = Duration::from_millis(100);

/// A broker with one pool, and what each connection holds of it.
struct Bench {
    limit: Limit,
    pool: Pool,
    memory: Arc<ClientMemory>,
    clients: Arc<Clients>,
    log: Arc<LimitLog>,
    held: Vec<(Arc<Connection>, Reservation)>,
}

impl Bench {
    fn each(has_case: impl Fn(Sharing) -> bool) -> impl Iterator<Item = Self> {
        let has_pool = |limit: &Limit| !matches!(limit.sharing(), Sharing::Exempt(_));
        let limits = Limit::ALL.iter().copied().filter(has_pool);
        limits.filter(move |limit| has_case(limit.sharing())).map(|limit| {
            let (clients, log) = (Arc::<Clients>::default(), Arc::<LimitLog>::default());
            let memory = ClientMemory::new(0, Budget::new(0), Arc::clone(&log));
            let own = Arc::clone(memory.account());
            tokio::spawn(Arbiter::new(Arc::clone(&clients), own, Arc::clone(&log), MAX).run());
            Self { limit, pool: Pool::new(limit, MAX), memory, clients, log, held: Vec::new() }
        })
    }

    fn connect(&self, client_id: &str) -> Arc<Connection> {
        let connection = self.clients.add(0, Default::default(), self.memory.for_connection());
        log_in(&connection, client_id);
        connection
    }

    /// Opens connections that each take 8, for as long as that is allowed.
    fn fill(&mut self) {
        loop {
            // Many clients number their ids.
            let connection = self.connect(&format!("hog-{}", self.held.len()));
            match self.pool.reserve(connection.account(), 8) {
                Some(reservation) => self.held.push((connection, reservation)),
                None => return drop(self.clients.close(connection.number())),
            }
        }
    }

    /// Lets time pass, and returns how many connections the arbiter has closed.
    async fn step(&mut self) -> usize {
        sleep(STEP).await;
        let (open, before) = (self.clients.all(), self.held.len());
        self.held.retain(|(connection, _)| open.iter().any(|it| Arc::ptr_eq(it, connection)));
        before - self.held.len()
    }

    fn assert_names_the_hog(&self) {
        self.log.report(self.limit, None);
        let warnings = self.log.warnings(1);
        assert!(warnings[0].contains("the largest holder was client \"hog-\""), "{warnings:?}");
    }
}

fn log_in(connection: &Connection, client_id: &str) {
    let mut caller = Caller::new(Principal::Anonymous, Endpoint::Client);
    caller.client_id = client_id.to_owned();
    connection.set_caller(&Arc::new(caller));
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_logs_in_during_a_round_does_not_compete_with_its_own_client() {
    for mut bench in Bench::each(|_| true) {
        bench.fill();
        let late = bench.clients.add(0, Default::default(), bench.memory.for_connection());
        assert!(bench.pool.reserve(late.account(), 8).is_none());
        let clients = Vec::from_iter(bench.clients.by_client());
        log_in(&late, "hog-0");
        for client in &clients {
            assert_eq!(tally(client, bench.limit).lack, 0, "{:?}", bench.limit);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_is_alone_keeps_the_whole_limit() {
    for mut bench in Bench::each(|_| true) {
        let _bystander = bench.connect("idle");
        for _ in 0..50 {
            bench.fill();
            assert_eq!((bench.pool.used(), bench.step().await), (MAX, 0), "{:?}", bench.limit);
            bench.held.pop();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leak_is_closed_only_as_far_as_another_client_needs() {
    for mut bench in Bench::each(|sharing| matches!(sharing, Sharing::Count | Sharing::Bytes)) {
        let (other, limit) = (bench.connect("other"), bench.limit);
        let (mut closed, mut refusals) = (0, 0);
        for _ in 0..200 {
            bench.fill();
            refusals += usize::from(bench.pool.reserve(other.account(), 8).is_none());
            closed += bench.step().await;
        }
        assert!((10..=25).contains(&refusals), "{limit:?}: {refusals}");
        assert!((1..=3).contains(&closed), "{limit:?}: {closed}");
        bench.assert_names_the_hog();
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_restrained_without_closing_and_only_for_a_while() {
    for mut bench in Bench::each(|sharing| sharing != Sharing::ReadAhead) {
        let (hog, other, limit) = (bench.connect("hog-1"), bench.connect("other"), bench.limit);
        let mut refusals = 0;
        for _ in 0..100 {
            let flood = Vec::from_iter(std::iter::from_fn(|| bench.pool.reserve(hog.account(), 8)));
            refusals += usize::from(bench.pool.reserve(other.account(), 8).is_none());
            bench.step().await;
            drop(flood);
        }
        assert_eq!((refusals, bench.clients.all().len()), (1, 2), "{limit:?}");
        bench.assert_names_the_hog();
        sleep(Duration::from_secs(61)).await;
        bench.fill();
        assert_eq!(bench.pool.used(), MAX, "{limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_is_not_closed_for_what_the_broker_has_not_released() {
    for mut bench in Bench::each(|sharing| sharing == Sharing::Passing) {
        let other = bench.connect("other");
        bench.fill();
        for _ in 0..100 {
            assert!(bench.pool.reserve(other.account(), 8).is_none());
            assert_eq!(bench.step().await, 0, "{:?}", bench.limit);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_read_ahead_does_not_shrink_other_reads_even_of_the_same_client() {
    for mut bench in Bench::each(|sharing| sharing == Sharing::ReadAhead) {
        let other = bench.connect("other");
        bench.fill();
        let share = |bench: &Bench, of: &Connection| bench.pool.share(of.account(), MAX, 1);
        assert_eq!(share(&bench, &other), 1);
        bench.step().await;
        for _ in 0..1_000 {
            assert_eq!((share(&bench, &other), share(&bench, &bench.held[0].0)), (MAX / 4, 1));
            assert_eq!(bench.step().await, 0);
        }
        assert!(bench.log.warnings(1)[0].contains("hog-"), "{:?}", bench.log.warnings(1));
        bench.held.truncate(30);
        let sibling = bench.connect("hog-99");
        sleep(Duration::from_secs(1)).await;
        assert_eq!(share(&bench, &sibling), MAX / 4);
    }
}

#[tokio::test(start_paused = true)]
async fn connections_that_are_in_use_are_not_closed_for_their_own_cost() {
    let has_own_cost =
        |bench: &Bench| [Limit::Connections, Limit::ClientBytes].contains(&bench.limit);
    for mut bench in Bench::each(|_| true).filter(has_own_cost) {
        let other = bench.connect("other");
        bench.fill();
        for _ in 0..100 {
            for (connection, _) in &bench.held {
                connection.socket.sent.fetch_add(10, std::sync::atomic::Ordering::Relaxed);
            }
            assert!(bench.pool.reserve(other.account(), 1).is_none());
            assert_eq!(bench.step().await, 0, "{:?}", bench.limit);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_has_not_logged_in_gets_no_other_closed() {
    for mut bench in Bench::each(|sharing| sharing == Sharing::Count) {
        let stranger = bench.clients.add(0, Default::default(), bench.memory.for_connection());
        bench.fill();
        for _ in 0..50 {
            assert!(bench.pool.reserve(stranger.account(), 1).is_none());
            assert_eq!(bench.step().await, 0, "{:?}", bench.limit);
        }
    }
}
