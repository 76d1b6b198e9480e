//! Passes each command to the part of the metadata that it changes.

use std::sync::Arc;

use tidelog_state::Rejection;
use tidelog_types::{ErrorCode, PartitionId, ProducerId, RaftGroupId, Timestamp};

use crate::config_overrides::{Catalog, invalid_config};
use crate::machine::{PRODUCER_IDS_PER_BLOCK, unknown_topic};
use crate::queues::QUEUE_PROTECTION;
use crate::{
    AssignmentTarget, Change, Command, ConfigChange, ConfigScope, Machine, MirrorChange, Outcome,
    Reply, TopicState,
};

impl Machine {
    pub(crate) fn dispatch(
        &mut self,
        command: &Command,
        append_time: Timestamp,
        changes: &mut Vec<Change>,
    ) -> Reply {
        if let Command::FormCluster { cluster, level, brokers } = command {
            return self.form(*cluster, *level, brokers, changes);
        }
        if self.cluster.is_none() {
            let message = "the cluster is still bootstrapping";
            return Err(Rejection::new(ErrorCode::ClusterNotFormed, message));
        }
        self.permits(command)?;
        match command {
            Command::FormCluster { .. } => unreachable!("handled above"),
            Command::RegisterBroker { broker } => self.register(broker, changes),
            Command::RenewBroker { broker, token } => self.renew(*broker, *token, changes),
            Command::JoinBroker { token } => self.join(*token, changes),
            Command::CreateTopic { topic, .. } => self
                .create_topic(command, append_time, changes)
                .inspect(|_| self.place_keys_of_new_topic(*topic, changes)),
            Command::ConfirmKeyPlacement { topic, hash } => {
                Ok(self.confirm_key_placement(*topic, hash, changes))
            }
            Command::DeleteTopic { topic } => self
                .check_deletable(*topic)
                .and_then(|()| self.delete_topic(*topic, append_time, changes)),
            Command::ChangeTiering { change } => self.change_tiering(change, append_time, changes),
            Command::SetConfigs { scope, changes: wanted } => {
                self.refuse_configs_during_restore(*scope)?;
                let tiered = self.tiered_in(*scope);
                self.set_configs(*scope, wanted, changes)
                    .inspect(|_| self.remember_untiered(tiered))
            }
            Command::ReportLeaders { reports } => Ok(self.report_leaders(reports, changes)),
            Command::ReportDeleted { node, topics } => {
                Ok(self.report_deleted(*node, topics, changes))
            }
            Command::MovePartitions { moves } => self
                .move_partitions(moves, changes)
                .inspect(|_| self.pin(moves.iter().map(|one| one.group), append_time)),
            Command::Balance { moves } => Ok(self.balance(moves, append_time, changes)),
            Command::SetClusterSettings { changes } => self.set_cluster_settings(changes),
            Command::ReportMembers { reports } => Ok(self.report_members(reports, changes)),
            Command::ReportLeft { node, groups } => Ok(self.report_left(*node, groups, changes)),
            Command::DrainBroker { broker, draining } => self.drain(*broker, *draining, changes),
            Command::RemoveBroker { broker } => self.remove(*broker, append_time, changes),
            Command::FinalizeUpgrade { level } => self.finalize(*level, append_time, changes),
            Command::AllocateProducerIds { .. } => self.allocate_producer_ids(),
            Command::AddPartitions { topic, partitions, rotation, unreachable } => {
                self.add_partitions(*topic, *partitions, *rotation, unreachable, changes)
            }
            Command::ChangeSecurity { changes } => {
                self.security = Arc::new(self.security.changed(changes, append_time)?);
                Ok(Outcome::ConfigsSet)
            }
            Command::ChangeQueues { change } => self.change_queues(change, append_time, changes),
            Command::ChangeSchemas { change } => self.change_schemas(change),
            Command::ChangeMirror { name, change } => {
                let outcome = self.change_mirror(name, change, append_time, changes)?;
                // A mirror copies records wherever its source has them.
                if let MirrorChange::Adopt(topics) = change {
                    topics.iter().for_each(|(topic, _)| self.doubt_key_placement(*topic, changes));
                }
                Ok(outcome)
            }
            Command::SetReadOnly { topics, is_read_only } => {
                self.set_read_only(topics, *is_read_only, "", append_time)
            }
            Command::FreezeForPromotion { topics, cluster } => {
                self.set_read_only(topics, true, cluster, append_time)
            }
            Command::ReportMove { report } => {
                self.report_move(report);
                Ok(Outcome::ConfigsSet)
            }
            Command::CreateAssigned { topic, target, assignments, unreachable } => {
                let (first, reply) = match *target {
                    AssignmentTarget::NewTopic { ref name, ref configs } => {
                        let new = (*topic, name.as_str(), append_time);
                        (
                            0,
                            self.create_assigned_topic(
                                new,
                                configs,
                                assignments,
                                unreachable,
                                changes,
                            ),
                        )
                    }
                    AssignmentTarget::ExistingTopic { first_partition: first } => (
                        first,
                        self.add_assigned_partitions(
                            *topic,
                            first,
                            assignments,
                            unreachable,
                            changes,
                        ),
                    ),
                };
                let numbers = (first..).take(assignments.len());
                let groups = numbers.map(|number| RaftGroupId::new(*topic, PartitionId(number)));
                reply.inspect(|_| {
                    self.pin(groups, append_time);
                    self.place_keys_of_new_topic(*topic, changes);
                })
            }
        }
    }

    fn set_configs(
        &mut self,
        scope: ConfigScope,
        wanted: &[ConfigChange],
        changes: &mut Vec<Change>,
    ) -> Reply {
        let pairs = wanted.iter().map(|change| (change.key.as_str(), change.value.as_deref()));
        self.require_for_configs(pairs.clone())?;
        let (configs, change) = match scope {
            ConfigScope::Cluster => (&mut self.configs, Change::ClusterConfig),
            ConfigScope::Topic(id) if id.is_internal() => {
                return Err(crate::machine::topics::internal_topic(id));
            }
            ConfigScope::Topic(id) => {
                let live = self.topics.get_mut(&id).filter(|t| t.state == TopicState::Live);
                let topic = live.ok_or_else(|| unknown_topic(id))?;
                (&mut topic.configs, Change::TopicConfig(id))
            }
        };
        let mut changed = configs.clone();
        let protects = pairs.clone().any(|pair| pair == (QUEUE_PROTECTION, Some("true")));
        if !changed.change(Catalog::at(self.feature_level), pairs)? && !protects {
            return Ok(Outcome::ConfigsSet);
        }
        match (scope, changed.first_event_config()) {
            (ConfigScope::Cluster, Some(name)) => {
                return Err(invalid_config(format!("{name} can only be set on a topic")));
            }
            // Such a queue deletes the records that it has finished.
            (ConfigScope::Topic(id), _)
                if changed.is_versioned() && self.queues.on_topic(id).any(|it| it.owns_topic) =>
            {
                let message = "a topic that was created for a queue cannot have key.versions";
                return Err(invalid_config(message.to_owned()));
            }
            _ => changed.check_change(configs)?,
        }
        let keeps_keys = changed.key_hash() == configs.key_hash() && changed.key_config().is_some();
        *configs = changed;
        changes.push(change);
        if let (ConfigScope::Topic(id), false) = (scope, keeps_keys) {
            self.doubt_key_placement(id, changes);
        }
        if let (ConfigScope::Topic(id), true) = (scope, protects) {
            self.protect_guests(id);
        }
        Ok(Outcome::ConfigsSet)
    }

    fn allocate_producer_ids(&mut self) -> Reply {
        let first = self.producer_id_next;
        let Some(next) = first.checked_add(i64::from(PRODUCER_IDS_PER_BLOCK)) else {
            let message = "the cluster has run out of producer ids";
            return Err(Rejection::new(ErrorCode::ResourceExhausted, message));
        };
        self.producer_id_next = next;
        Ok(Outcome::ProducerIds { first: ProducerId(first), count: PRODUCER_IDS_PER_BLOCK })
    }
}
