//! Lists, describes and deletes consumer groups, and resets their offsets.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tidelog_proto::v1;
use tidelog_types::{ErrorCode, Offset, TopicPartition};

use super::topics::done;
use super::{
    Admin, GroupDescription, GroupLag, GroupPartition, GroupSummary, OffsetAt, OffsetChange,
    PerItem, SeekTarget,
};
use crate::cluster::{ANY_BROKER, PreferredBroker, Timeouts};
use crate::error::BrokerError;
use crate::group::{
    CommittedOffset, GroupClient, OffsetCommit, check_count, client, group_name, with_deadline,
};
use crate::{Error, Position};

/// How long the client waits for one broker to list the consumer groups. That broker has to query
/// every group coordinator.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of partitions that the client puts in one request to a group coordinator.
const ITEMS_MAX: usize = 10_000;

impl Admin {
    /// Lists all consumer groups, ordered by id.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn list_groups(&self) -> Result<Vec<GroupSummary>, Error> {
        let call =
            |channel| async move { client(channel).list_groups(v1::ListGroupsRequest {}).await };
        let timeouts = Timeouts { per_broker: LIST_TIMEOUT, total: self.cluster.request_timeout() };
        let response =
            self.cluster.request_in_turn(&PreferredBroker::default(), timeouts, call).await?;
        response.groups.into_iter().map(GroupSummary::from_proto).collect()
    }

    /// Describes a consumer group, including its lag in each partition in records and in time.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> Result<(), tidelog_client::Error> {
    /// for partition in client.admin().describe_group("billing").await?.partitions {
    ///     if let Some(Ok(lag)) = partition.lag {
    ///         println!("{}: {} records behind", partition.partition, lag.records);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the group does not exist, or no broker responds in time.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription, Error> {
        let calls = self.group_calls(group)?;
        let call = |channel| async move {
            let request = v1::DescribeGroupRequest { group_id: group.to_owned() };
            client(channel).describe_group(request).await
        };
        let response = calls.request(self.cluster.request_timeout(), call).await?;
        let mut description = GroupDescription::from_proto(response)?;
        self.fill_lag(&mut description.partitions).await;
        Ok(description)
    }

    /// Fills in the lag of each partition.
    async fn fill_lag(&self, partitions: &mut [GroupPartition]) {
        // A partition without a committed offset is measured from its start.
        let mut items = Vec::new();
        for partition in &*partitions {
            let next = partition.committed.as_ref().map_or(Offset::ZERO, |it| it.offset);
            // The order matters: first look up when the group's next record was appended, and then
            // the high watermark. Otherwise, if a record arrived between the two lookups, the group
            // would appear to lag in time but by zero records.
            let asked = [OffsetAt::Offset(next), OffsetAt::Earliest, OffsetAt::Latest];
            items.extend(asked.map(|at| (partition.partition.clone(), at)));
        }
        let now = self.cluster.environment().clock.now();
        let listed = self.list_offsets_within(items, self.cluster.request_timeout()).await;
        let mut listed = listed.into_iter().map(|(_, listed)| listed);
        for partition in partitions {
            let (Some(at), Some(start), Some(end)) = (listed.next(), listed.next(), listed.next())
            else {
                return;
            };
            let lag = end.and_then(|end| {
                let time = match at {
                    Ok(at) => Some(at.timestamp.map_or(Duration::ZERO, |appended| {
                        let behind = now.0.saturating_sub(appended.0);
                        Duration::from_millis(u64::try_from(behind).unwrap_or_default())
                    })),
                    Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => None,
                    Err(error) => return Err(error),
                };
                let start = start?.offset;
                let next = partition.committed.as_ref().map_or(start, |it| it.offset);
                let records = end.records_from(next.max(start));
                let time = time.map(|time| if records == 0 { Duration::ZERO } else { time });
                // An owner without a commit may have joined after the deletion.
                let has_position = partition.committed.is_some() || partition.member.is_none();
                let deleted_records =
                    if has_position { end.gaps.records_in(next..start) } else { 0 };
                Ok(GroupLag { high_watermark: end.offset, records, deleted_records, time })
            });
            partition.lag = Some(lag);
        }
    }

    /// Resets a group's committed offsets, forwards or backwards, for single partitions or whole
    /// topics. The group may be running: its members continue from the new offsets. With `dry_run`,
    /// returns the result without applying it.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use tidelog_client::{Position, TopicName};
    ///
    /// let orders = TopicName::new("orders")?;
    /// let preview = client.admin().seek_group("billing", [(orders, Position::Earliest)],
    /// true).await?;
    /// for (partition, reset) in preview {
    ///     println!("{partition}: {:?}", reset?);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If a topic does not exist, or the group's coordinator is unreachable.
    pub async fn seek_group<T: Into<SeekTarget>>(
        &self,
        group: &str,
        targets: impl IntoIterator<Item = (T, Position)>,
        dry_run: bool,
    ) -> Result<PerItem<TopicPartition, OffsetChange>, Error> {
        let calls = self.group_calls(group)?;
        let mut wanted = Vec::new();
        for (target, position) in targets {
            let target = target.into();
            let description = self.cluster.fresh_topic(target.topic()).await?;
            let partitions = target.partitions(description.partitions);
            wanted.extend(partitions.into_iter().map(|partition| (partition, position)));
        }
        let (mut results, mut moves) = (Vec::new(), Vec::new());
        for (at, (partition, offset)) in self.resolve(wanted).await.into_iter().enumerate() {
            if let Ok(offset) = &offset {
                moves.push((at, partition.clone(), *offset));
            }
            results.push((partition, offset.map(|offset| OffsetChange { before: None, offset })));
        }
        for moves in moves.chunks(ITEMS_MAX) {
            let before = match dry_run {
                true => self.fetch_offsets_before(&calls, moves).await?,
                false => self.seek(&calls, moves).await?,
            };
            for ((at, _, offset), before) in moves.iter().zip(before) {
                results[*at].1 = before.map(|before| OffsetChange { before, offset: *offset });
            }
        }
        Ok(results)
    }

    /// Resolves each position to an offset by asking the partition's leader.
    async fn resolve(
        &self,
        wanted: Vec<(TopicPartition, Position)>,
    ) -> PerItem<TopicPartition, Offset> {
        let items = wanted.iter().map(|(partition, position)| {
            let at = match position {
                Position::Earliest => OffsetAt::Earliest,
                // An explicit offset needs no lookup, but must not exceed the high watermark. Look
                // up the high watermark, so that the code below can check that.
                Position::Latest | Position::Offset(_) => OffsetAt::Latest,
                Position::Timestamp(time) => OffsetAt::Timestamp(*time),
            };
            (partition.clone(), at)
        });
        let listed =
            self.list_offsets_within(items.collect(), self.cluster.request_timeout()).await;
        let resolved =
            listed.into_iter().zip(wanted).map(|((partition, listed), (_, position))| {
                let offset = listed.and_then(|listed| match position {
                    Position::Offset(offset) if offset > listed.offset => {
                        let message = format!(
                            "offset {offset} is past the end of {partition}, which ends at {}",
                            listed.offset
                        );
                        let error = v1::Error::new(ErrorCode::OffsetOutOfRange, message);
                        Err(BrokerError::new(ANY_BROKER, error).into())
                    }
                    Position::Offset(offset) => Ok(offset),
                    _ => Ok(listed.offset),
                });
                (partition, offset)
            });
        resolved.collect()
    }

    async fn fetch_offsets_before(
        &self,
        calls: &GroupClient,
        moves: &[(usize, TopicPartition, Offset)],
    ) -> Result<Vec<Result<Option<Offset>, Error>>, Error> {
        let partitions =
            moves.iter().map(|(_, partition, _)| partition.clone()).collect::<Vec<_>>();
        let offsets = calls.fetch(&partitions, self.cluster.request_timeout()).await?;
        let offsets = offsets.into_iter().map(|(_, offset)| Ok(offset.map(|offset| offset.offset)));
        Ok(offsets.collect())
    }

    async fn seek(
        &self,
        calls: &GroupClient,
        moves: &[(usize, TopicPartition, Offset)],
    ) -> Result<Vec<Result<Option<Offset>, Error>>, Error> {
        use v1::seek_group_result::Result as Outcome;
        let targets = moves.iter().map(|(_, partition, offset)| v1::SeekTarget {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            offset: offset.to_wire(),
        });
        let group_id = calls.group().to_string();
        // Every retry sends the same `seek_id`, so the coordinator resets the offsets only once
        // even if a response is lost.
        let seek_id = crate::group::uuid(self.cluster.environment());
        let request = v1::SeekGroupRequest { group_id, targets: targets.collect(), seek_id };
        let call = |channel| {
            let request = request.clone();
            async move { client(channel).seek_group(with_deadline(request)).await }
        };
        let response = calls.request(self.cluster.request_timeout(), call).await?;
        check_count(moves.len(), response.results.len())?;
        let results = response.results.into_iter().map(|result| match result.result {
            Some(Outcome::Before(before)) => Ok(Offset::from_wire(before.offset)),
            Some(Outcome::Error(error)) => Err(BrokerError::new(ANY_BROKER, error).into()),
            None => Err(Error::protocol(ANY_BROKER, "it lacks a requested partition")),
        });
        Ok(results.collect())
    }

    /// Deletes a group and its committed offsets. If a response is lost and the retry finds that
    /// the group does not exist, the group counts as deleted.
    ///
    /// # Errors
    /// If the group does not exist or has members, or its coordinator is unreachable.
    pub async fn delete_group(&self, group: &str) -> Result<(), Error> {
        let calls = self.group_calls(group)?;
        let tries = AtomicU32::new(0);
        let call = |channel| {
            tries.fetch_add(1, Ordering::Relaxed);
            let request = v1::DeleteGroupRequest { group_id: group.to_owned() };
            async move { client(channel).delete_group(with_deadline(request)).await }
        };
        match calls.request(self.cluster.request_timeout(), call).await {
            Err(error)
                if error.code() == Some(ErrorCode::GroupIdNotFound)
                    && tries.load(Ordering::Relaxed) > 1 =>
            {
                Ok(())
            }
            response => response.map(drop),
        }
    }

    /// Deletes a group's committed offsets for partitions that no member subscribes to.
    ///
    /// # Errors
    /// If the group's coordinator is unreachable.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<PerItem<TopicPartition, ()>, Error> {
        let calls = self.group_calls(group)?;
        let partitions = partitions.into_iter().collect::<Vec<_>>();
        let mut results = Vec::with_capacity(partitions.len());
        for partitions in partitions.chunks(ITEMS_MAX) {
            let call = |channel| {
                let request = v1::DeleteOffsetsRequest {
                    group_id: group.to_owned(),
                    partitions: partitions.iter().map(v1::TopicPartition::from).collect(),
                };
                async move { client(channel).delete_offsets(with_deadline(request)).await }
            };
            let response = calls.request(self.cluster.request_timeout(), call).await?;
            check_count(partitions.len(), response.results.len())?;
            results.extend(response.results.into_iter().map(|result| done(result.error)));
        }
        Ok(partitions.into_iter().zip(results).collect())
    }

    /// Commits offsets for a group that has no members. Creates the group if it does not exist.
    ///
    /// # Errors
    /// If the group's coordinator is unreachable.
    pub async fn commit_group_offsets<O: Into<OffsetCommit>>(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, O)>,
    ) -> Result<PerItem<TopicPartition, CommittedOffset>, Error> {
        let calls = self.group_calls(group)?;
        let (partitions, offsets): (Vec<_>, Vec<_>) = offsets.into_iter().unzip();
        let mut ids = HashMap::new();
        for partition in &partitions {
            if !ids.contains_key(&partition.topic) {
                // If the topic id cannot be looked up, send an empty one instead of failing the
                // whole call. The coordinator returns a separate error for each unknown topic.
                let id =
                    self.cluster.topic(&partition.topic).await.map(|description| description.id);
                ids.insert(partition.topic.clone(), id.unwrap_or_default());
            }
        }
        let commits = partitions.iter().zip(offsets).map(|(partition, offset)| {
            let offset: OffsetCommit = offset.into();
            offset.to_proto(partition, &ids[&partition.topic])
        });
        let within = self.cluster.request_timeout();
        let results = calls.commit(None, commits.collect(), within).await?;
        Ok(partitions.into_iter().zip(results).collect())
    }

    fn group_calls(&self, group: &str) -> Result<GroupClient, Error> {
        Ok(GroupClient::new(Arc::clone(&self.cluster), group_name(group)?))
    }
}
