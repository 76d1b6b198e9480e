//! The balancer, with 3 to 12 brokers on finite disks of unequal sizes, in uneven racks.
//!
//! Brokers join, fail and are lost while the main topic grows. The operator shortens the balancer's
//! timers, and in most seeds does nothing else. These invariants (P22) come on top of the usual ones:
//!
//! - `moves_have_room`: no move that the controller starts would take its receiver below the reserve.
//! - `moves_are_not_undone`: once the load has ended, no partition returns to brokers that it has left.
//! - `goals_are_met_or_named`: the moves then end. A broker that is lost, draining or too full keeps
//!   replicas only if the status names it, and a lost broker gives up its vote.
//!
//! The load can fill any disk, whatever the balancer does. So once the faults have ended, a disk that
//! is about to refuse records is enlarged a little, and the usual recovery checks apply.

mod estate;
mod goals;
mod moves;

use std::time::Duration;

use futures_util::future::{join, join_all};
use tidelog_client::admin::{Admin, NewTopic};
use tidelog_client::{Client, PartitionId, Record};
use tidelog_types::RaftGroupId;
use tokio::time::{sleep, timeout};

pub(crate) use self::estate::{Estate, RESERVE};
use self::moves::Moves;
use crate::torn_tail_wait::Needs;
use crate::workload::{DELIVERY, Failure, LOOK, OPERATOR_PATIENCE, Stage, now};

/// The topic that is written once.
const BALLAST: &str = "ballast";
const BALLAST_RECORD_BYTES: u64 = 8 << 10;

/// How often the trace and the disks are sampled. A move must be seen before much of it is copied.
const SAMPLE_EVERY: Duration = Duration::from_millis(10);

/// The moves have ended if none has started for this long, which is more than any of the balancer's pauses.
const QUIET: Duration = Duration::from_secs(8);

/// The time limit for the moves to end, after the load has.
const ENDS_WITHIN: Duration = Duration::from_secs(120);

impl Stage {
    /// Sets the balancer up, and checks it until its moves have ended.
    pub(crate) async fn watch_balancer(self, estate: Estate) -> Result<(), Failure> {
        self.opened().await;
        let client = self.client("balancer").await;
        let admin = client.admin();
        let new = NewTopic::new(BALLAST.parse()?).partitions(estate.ballast.len() as u32);
        self.create(&client, "balancer", new.config("segment.bytes", "65536")).await;
        let mut moves = Moves::default();
        for topic in admin.list_topics().await? {
            for partition in (0..topic.partitions).map(PartitionId) {
                let folder = RaftGroupId::new(topic.id, partition).to_string();
                moves.folders.insert(format!("{}/{partition}", topic.name), folder);
            }
        }
        let settings = [
            ("balancer.stable_for", format!("{}ms", estate.stable_for.as_millis())),
            ("replicas.rebuild_after", format!("{}ms", estate.rebuild_after.as_millis())),
            ("replicas.move_rate_max", estate.move_rate_max.to_string()),
        ];
        self.change_settings(&admin, &settings).await;
        let load = write_ballast(&client, &estate);
        join(load, self.follow_moves(&admin, &estate, moves)).await.0?;
        // With room everywhere and no new moves, all replicas must come to agree.
        self.change_settings(&admin, &[("balancer.mode", "paused".to_owned())]).await;
        self.disks.iter().for_each(|disk| disk.resize(None));
        Ok(())
    }

    async fn change_settings(&self, admin: &Admin, settings: &[(&str, String)]) {
        let changes = || settings.iter().map(|(key, value)| (key.to_string(), Some(value.clone())));
        while let Err(err) = admin.alter_cluster_settings(changes()).await {
            self.trace.line(format_args!("balancer settings not changed: {err}"));
            sleep(LOOK).await;
        }
    }

    async fn follow_moves(&self, admin: &Admin, estate: &Estate, mut moves: Moves) {
        let calm_from = || self.plan.end.max(self.well_at(Needs::Everything));
        let mut asked_at = now();
        loop {
            sleep(SAMPLE_EVERY).await;
            moves.check_new(self, estate);
            if now() + LOOK >= self.plan.heal {
                self.disks.iter().for_each(|disk| disk.enlarge_if_below(RESERVE * 5 / 4));
            }
            let is_quiet = now() >= calm_from().max(moves.last_at) + QUIET;
            let is_late = now() >= calm_from() + ENDS_WITHIN;
            if !is_late && (!is_quiet || now() < asked_at + Duration::from_secs(1)) {
                continue;
            }
            asked_at = now();
            let found = match is_quiet {
                true => self.check_goals(admin).await,
                false => Err(format!("a move started at {:?}", moves.last_at)),
            };
            if found.is_ok() || is_late {
                return self.history.note("goals_are_met_or_named", found);
            }
        }
    }

    async fn check_goals(&self, admin: &Admin) -> Result<(), String> {
        let asked =
            timeout(OPERATOR_PATIENCE, join(admin.cluster(), admin.balancer_status())).await;
        let Ok((Ok(cluster), Ok(status))) = asked else { return Err(format!("{asked:?}")) };
        goals::check(&cluster.brokers, &status)?;
        let has_warnings = u64::from(!status.warnings.is_empty());
        self.history.lock().balancer.count("runs that end with a named goal", has_warnings);
        Ok(())
    }
}

/// Writes the ballast. A record may time out, because the faults can begin meanwhile.
async fn write_ballast(client: &Client, estate: &Estate) -> Result<(), Failure> {
    let producer = client.producer().delivery_timeout(DELIVERY).build().await?;
    let value = vec![b'.'; BALLAST_RECORD_BYTES as usize];
    let records = (0..).zip(&estate.ballast).flat_map(|(partition, bytes)| {
        let record = Record::to(BALLAST).value(value.clone()).partition(PartitionId(partition));
        std::iter::repeat_n(record, (bytes / BALLAST_RECORD_BYTES) as usize)
    });
    join_all(records.map(|record| producer.send(record))).await;
    Ok(())
}
