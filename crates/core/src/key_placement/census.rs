//! Asks the leaders of all partitions of a topic which hashes their keys follow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, StreamExt};
use tidelog_metadata::Topic;
use tidelog_proto::v1::survey_keys_request::Counted;
use tidelog_proto::v1::{SurveyKeysRequest, SurveyKeysResponse};
use tidelog_types::partitioner::KeyHash;
use tidelog_types::{ErrorCode, PartitionId, RaftGroupId};
use tokio::time::Instant;

use super::survey::survey_keys;
use crate::cluster::route::{LeaderCall, Policy, Repeat, is_temporary};
use crate::{Core, Error};

/// How many partitions are surveyed at a time.
const CONCURRENCY: usize = 8;

const TO_LEADER: Policy<'static> = Policy {
    repeat: Repeat::Read,
    attempt_timeout: Some(Duration::from_secs(6)),
    is_transient: &is_temporary,
    no_response: ErrorCode::RequestTimedOut,
};

/// For each hash that does not fit a topic, the partition and the offset of a misplaced record.
#[derive(Debug, Default)]
pub(super) struct Census(BTreeMap<String, (u32, i64)>);

impl Census {
    /// Checks every acknowledged record of `topic`. If it has a `key.hash`, each leader first waits
    /// until it enforces that, so the result stays true for that hash.
    pub(super) fn take<'a>(
        core: &'a Arc<Core>,
        topic: &'a Topic,
        counted: Counted,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        async move {
            let surveys = stream::iter(0..topic.partitions.len() as u32)
                .map(|number| survey(core, topic, number, counted, deadline));
            let (mut surveys, mut census) = (surveys.buffered(CONCURRENCY), Self::default());
            while let Some(surveyed) = surveys.next().await {
                let (number, response) = surveyed?;
                for (hash, offset) in response.misplaced {
                    census.0.entry(hash).or_insert((number, offset));
                }
            }
            Ok(census)
        }
        .boxed()
    }

    pub(super) fn follows(&self, hash: KeyHash) -> bool {
        !self.0.contains_key(hash.name())
    }

    /// The hash that all keys follow. If several do, this is the default one.
    pub(super) fn hash(&self) -> Option<KeyHash> {
        KeyHash::ALL.into_iter().find(|hash| self.follows(*hash))
    }

    /// Names a record that `hash` puts into another partition, if there is one.
    pub(super) fn violation(&self, topic: &Topic, hash: KeyHash) -> Option<String> {
        let (partition, offset) = self.0.get(hash.name())?;
        let (name, hash) = (&topic.name, hash.name());
        Some(format!("the key at offset {offset} of {name}/{partition} is misplaced by {hash}"))
    }
}

async fn survey(
    core: &Arc<Core>,
    topic: &Topic,
    number: u32,
    counted: Counted,
    deadline: Instant,
) -> Result<(u32, SurveyKeysResponse), Error> {
    let (cluster, group) = (core.cluster()?, RaftGroupId::new(topic.id, PartitionId(number)));
    let request = SurveyKeysRequest {
        partition: group.to_bytes().to_vec().into(),
        partitions: topic.partitions.len() as u32,
        counted: counted.into(),
        enforced_hash: topic.configs.key_hash().map_or("", KeyHash::name).to_owned(),
    };
    let call = LeaderCall::new(&cluster, group, TO_LEADER, deadline);
    let response = call.send_or(&request, || survey_keys(core, &request)).await;
    response.map(|response| (number, response)).map_err(|mut error| {
        let advice =
            if error.retriable { "; repeat the request to continue the check" } else { "" };
        error.message =
            format!("cannot check the keys of {}/{number}: {}{advice}", topic.name, error.message);
        error
    })
}
