//! The files compared with the cluster.

use tidelog_client::{Client, ErrorCode};
use tidelog_terminal::connection::Risks;
use tidelog_terminal::{Failure, Outcomes};
use tidelog_types::partitioner::KEY_HASH_CONFIG;

use super::args::DiffArgs;
use super::defaults::{self, TopicDefaults};
use super::difference::{Difference, Pair};
use super::plan::Plan;
use super::queues::Destinations;
use super::{cluster, exchanges, queue_topics, queues, route_users, schemas, security};
use crate::apply::declarations::Declarations;

/// The steps for the defaults and the topics depend on the preview, so they are planned last.
pub(super) struct Comparison<'a> {
    client: &'a Client,
    pub(super) defaults: TopicDefaults,
    pub(super) topics: Vec<Pair>,
    pub(super) others: Plan<'a>,
    pub(super) new_queues: Destinations,
}

impl<'a> Comparison<'a> {
    pub(super) async fn new(
        client: &'a Client,
        declared: Declarations,
        DiffArgs { replication_factor, pruning, .. }: &DiffArgs,
    ) -> Result<Self, Failure> {
        let mut others = Plan::default();
        let defaults = TopicDefaults::compare(&mut others, client, &declared, pruning).await?;
        defaults::plan_compatibility(&mut others, client, &declared).await?;
        defaults::plan_cluster_settings(&mut others, client, &declared).await?;
        schemas::plan(&mut others, client, &declared).await?;
        let routes = route_users::load(client, &declared, pruning).await?;
        let queues = queues::plan(&mut others, client, &declared, &routes).await?;
        exchanges::plan(&mut others, client, &declared, &queues, &routes, pruning).await?;
        security::plan(&mut others, client, &declared, pruning).await?;

        let inherited = cluster::inherited(client, &defaults).await;
        let mut topics = cluster::fetch_pairs(client, declared.topics, &inherited).await?;
        for pair in &mut topics {
            pair.declared.replication_factor =
                replication_factor.or(pair.declared.replication_factor);
            if let Some(role) = queues.roles.get(pair.declared.name.as_str()) {
                queue_topics::complete(pair, *role, &inherited);
            }
            if let Some(existing) = &pair.existing {
                // The broker sets this config by itself, and stored keys depend on it.
                if let Some(hash) = existing.configs.get(KEY_HASH_CONFIG) {
                    pair.declared.configs.entry(KEY_HASH_CONFIG.to_owned()).or_insert(hash.clone());
                }
                others.changes.topic(&pair.declared.name, cluster::pinned_changes(pair, &defaults));
            }
        }
        Ok(Self { client, defaults, topics, others, new_queues: queues.new })
    }

    pub(super) fn differences(&self) -> impl Iterator<Item = Difference> {
        let topics = self.topics.iter().flat_map(Pair::differences);
        self.defaults.differences.iter().cloned().chain(topics).chain(self.others.differences())
    }

    /// Whether the files change a default, an existing topic or a queue.
    pub(super) fn changes_existing(&self) -> bool {
        let mut existing = self.topics.iter().filter(|pair| pair.existing.is_some());
        !self.defaults.differences.is_empty()
            || existing.any(|pair| !pair.differences().is_empty())
            || self.others.differences().any(|difference| difference.kind == "queue")
    }

    /// Validates the changes, and returns what they put at risk.
    pub(super) async fn check(&mut self) -> Result<Risks, Failure> {
        let conflicts =
            self.topics.iter().filter_map(Pair::rejection).chain(self.others.conflicts.drain(..));
        conflicts.reduce(Failure::and).map_or(Ok(()), Err)?;
        if self.differences().next().is_none() {
            return Ok(Risks::Known(Vec::new()));
        }
        let risks = Risks::of(self.client, &self.others.changes).await;
        match self.defaults.check(self.client).await {
            // The defaults conflict only with topic configs that the files change too.
            Err(failure)
                if failure.is(ErrorCode::InvalidConfig) && matches!(risks, Ok(Risks::Known(_))) => {
            }
            checked => checked?,
        }
        // Unlike the preview, this names the file and the line of a problem.
        cluster::check(self.client, &self.topics, &self.defaults).await?;
        risks.map_err(|failure| failure.next_step("nothing was changed"))
    }

    pub(super) async fn run(self, risks: &Risks) -> (Vec<Difference>, Outcomes) {
        let mut plan = Plan::default();
        cluster::plan(&mut plan, self.client, &self.topics, &self.defaults, risks);
        plan.append(self.others);
        plan.postpone_queues(risks);
        plan.run().await
    }
}
