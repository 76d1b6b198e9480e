//! Creates, deletes, describes, lists and reconfigures topics.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::{ErrorCode, TopicName};
use tokio::time::{Instant, sleep};

use super::decode::{topic_id, topic_name};
use super::{
    Admin, CreatedTopic, ITEMS_MAX, NewTopic, PerItem, TopicDescription, TopicSummary, admin,
};
use crate::Error;
use crate::cluster::{ANY_BROKER, Backoff, metadata_client};
use crate::error::BrokerError;

impl Admin {
    /// Creates topics. Their leaders are elected shortly after this returns, see
    /// [`Admin::wait_for_leaders`]. If a response is lost and the retry finds that a topic exists,
    /// the topic counts as created.
    ///
    /// # Errors
    /// If no broker can serve the request.
    pub async fn create_topics(
        &self,
        topics: impl IntoIterator<Item = NewTopic>,
    ) -> Result<PerItem<TopicName, CreatedTopic>, Error> {
        self.create(topics, false).await
    }

    /// Creates a topic unless it exists, and waits until its partitions have leaders. Returns whether
    /// it was created. An existing topic is left as it is, even if its settings differ.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> Result<(), tidelog_client::Error> {
    /// use tidelog_client::admin::NewTopic;
    ///
    /// client.admin().ensure_topic(NewTopic::new("orders".parse()?).partitions(6)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the topic is missing and cannot be created, or has no leaders within the request timeout.
    pub async fn ensure_topic(&self, topic: NewTopic) -> Result<bool, Error> {
        let name = topic.name.clone();
        // Look first, so that a client without the permission to create it can use an existing topic.
        let is_created = match self.cluster.refresh(&name, None).await {
            Ok(()) => false,
            Err(_) => match self.create_topics([topic]).await?.remove(0).1 {
                Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => false,
                created => created.map(|_| true)?,
            },
        };
        self.wait_for_leaders(&name, self.cluster.request_timeout()).await?;
        Ok(is_created)
    }

    /// Checks that [`Admin::create_topics`] would accept the topics, without creating them.
    ///
    /// # Errors
    /// If no broker can serve the request.
    pub async fn check_topics(
        &self,
        topics: impl IntoIterator<Item = NewTopic>,
    ) -> Result<PerItem<TopicName, CreatedTopic>, Error> {
        self.create(topics, true).await
    }

    async fn create(
        &self,
        topics: impl IntoIterator<Item = NewTopic>,
        validate_only: bool,
    ) -> Result<PerItem<TopicName, CreatedTopic>, Error> {
        use v1::create_topics_result::Result as Outcome;
        let topics = topics.into_iter().collect::<Vec<_>>();
        let names = topics.iter().map(|topic| topic.name.clone()).collect::<Vec<_>>();
        let topics = topics.into_iter().map(topic_to_proto).collect::<Vec<_>>();
        let call = |channel, items: &[usize], timeout_ms| {
            let topics = items.iter().filter_map(|at| topics.get(*at)).cloned().collect();
            let request = v1::CreateTopicsRequest { topics, validate_only, timeout_ms };
            let call = async move {
                let response = admin(channel).create_topics(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.result).collect()))
            };
            call.boxed()
        };
        let read = |outcome, maybe_applied: bool| match outcome {
            Some(Outcome::Created(v1::CreatedTopic { id, partitions, replication_factor })) => {
                let id = (!id.is_empty()).then(|| topic_id(ANY_BROKER, &id)).transpose()?;
                Ok(Some(CreatedTopic { id, partitions, replication_factor }))
            }
            // An earlier attempt, whose response was lost, may have created the topic.
            Some(Outcome::Error(error))
                if maybe_applied && !validate_only && already_exists(&error) =>
            {
                Ok(None)
            }
            Some(Outcome::Error(error)) => Err(BrokerError::new(ANY_BROKER, error).into()),
            None => Err(Error::protocol(ANY_BROKER, "it lacks the result for a requested topic")),
        };
        let results = self.at_controller(names.len(), call, read).await?;
        let mut created = Vec::with_capacity(names.len());
        for (name, result) in names.into_iter().zip(results) {
            let result = match result {
                Ok(Some(topic)) => Ok(topic),
                Ok(None) => self.describe_topic(&name).await.map(CreatedTopic::from),
                Err(error) => Err(error),
            };
            created.push((name, result));
        }
        Ok(created)
    }

    /// Increases the partition count of `topic` to `partitions`. Existing keys may then map to
    /// different partitions. Producers discover the change within [`ClientBuilder::metadata_age`].
    ///
    /// [`ClientBuilder::metadata_age`]: crate::ClientBuilder::metadata_age
    ///
    /// # Errors
    /// If the topic does not exist or already has more partitions, or no broker can serve the
    /// request.
    pub async fn create_partitions(&self, topic: &TopicName, partitions: u32) -> Result<(), Error> {
        self.add_partitions(topic, partitions, false).await?;
        self.cluster.refresh(topic, None).await
    }

    /// Checks that [`Admin::create_partitions`] would accept the count, without adding partitions.
    ///
    /// # Errors
    /// The same as [`Admin::create_partitions`].
    pub async fn check_partitions(&self, topic: &TopicName, partitions: u32) -> Result<(), Error> {
        self.add_partitions(topic, partitions, true).await
    }

    async fn add_partitions(
        &self,
        topic: &TopicName,
        partitions: u32,
        validate_only: bool,
    ) -> Result<(), Error> {
        let wanted = v1::NewPartitions { topic: topic.to_string(), partitions };
        let call = |channel, _: &[usize], timeout_ms| {
            let topics = vec![wanted.clone()];
            let request = v1::CreatePartitionsRequest { topics, validate_only, timeout_ms };
            let call = async move {
                let response = admin(channel).create_partitions(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.error).collect()))
            };
            call.boxed()
        };
        let mut results = self.at_controller(1, call, |error, _| done(error)).await?;
        results
            .pop()
            .unwrap_or_else(|| Err(Error::protocol(ANY_BROKER, "it lacks the requested topic")))
    }

    /// Deletes topics and all their records. If a response is lost and the retry finds that a topic
    /// does not exist, the topic counts as deleted.
    ///
    /// # Errors
    /// If no broker can serve the request.
    pub async fn delete_topics(
        &self,
        topics: impl IntoIterator<Item = TopicName>,
    ) -> Result<PerItem<TopicName, ()>, Error> {
        let names = topics.into_iter().collect::<Vec<_>>();
        let call = |channel, items: &[usize], timeout_ms| {
            let topics = items.iter().filter_map(|at| names.get(*at));
            let topics = topics.map(TopicName::to_string).collect();
            let request = v1::DeleteTopicsRequest { topics, timeout_ms };
            let call = async move {
                let response = admin(channel).delete_topics(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.error).collect()))
            };
            call.boxed()
        };
        let read = |error: Option<v1::Error>, maybe_applied| {
            done(error.filter(|error| !(maybe_applied && is_unknown_topic(error))))
        };
        let results = self.at_controller(names.len(), call, read).await?;
        for topic in &names {
            self.cluster.metadata().forget_topic(topic);
        }
        Ok(names.into_iter().zip(results).collect())
    }

    /// Changes configs of `topic` atomically. A value of `None` removes the topic's override.
    ///
    /// # Errors
    /// If the topic does not exist, a config is unknown, a value is invalid, or no broker can serve
    /// the request.
    pub async fn alter_configs(
        &self,
        topic: &TopicName,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(), Error> {
        self.change_configs(topic, changes, false).await
    }

    /// Checks that [`Admin::alter_configs`] would accept the changes, without making them.
    ///
    /// # Errors
    /// The same as [`Admin::alter_configs`].
    pub async fn check_configs(
        &self,
        topic: &TopicName,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Result<(), Error> {
        self.change_configs(topic, changes, true).await
    }

    async fn change_configs(
        &self,
        topic: &TopicName,
        changes: impl IntoIterator<Item = (String, Option<String>)>,
        validate_only: bool,
    ) -> Result<(), Error> {
        let configs = changes.into_iter().map(|(name, value)| v1::ConfigValue { name, value });
        let change = v1::TopicConfigs { topic: topic.to_string(), configs: configs.collect() };
        let call = |channel, _: &[usize], timeout_ms| {
            let topics = vec![change.clone()];
            let request = v1::AlterConfigsRequest { topics, validate_only, timeout_ms };
            let call = async move {
                let response = admin(channel).alter_configs(request).await?;
                Ok(response.map(|a| a.results.into_iter().map(|result| result.error).collect()))
            };
            call.boxed()
        };
        let mut results = self.at_controller(1, call, |error, _| done(error)).await?;
        results
            .pop()
            .unwrap_or_else(|| Err(Error::protocol(ANY_BROKER, "it lacks the requested topic")))
    }

    /// Describes topics with their partitions and configs. Duplicate names are ignored.
    ///
    /// Any broker can serve this request from its own copy of the metadata. A response can
    /// therefore be slightly stale, and even older than the previous response. To wait for a
    /// change, poll until the description shows its expected result. A topic that shows no
    /// reassignment in progress may come from a broker that has not seen the change yet.
    /// [`Admin::describe_current_topics`] is never stale.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn describe_topics(
        &self,
        topics: impl IntoIterator<Item = TopicName>,
    ) -> Result<PerItem<TopicName, TopicDescription>, Error> {
        self.request_descriptions(topics, false).await
    }

    /// Like [`Admin::describe_topics`], but with every change that was completed before this call.
    /// Use it when the description decides what to change next. Brokers that predate this method
    /// may still respond with stale metadata.
    ///
    /// # Errors
    /// If no broker responds, or none can reach the controller.
    pub async fn describe_current_topics(
        &self,
        topics: impl IntoIterator<Item = TopicName>,
    ) -> Result<PerItem<TopicName, TopicDescription>, Error> {
        self.request_descriptions(topics, true).await
    }

    async fn request_descriptions(
        &self,
        topics: impl IntoIterator<Item = TopicName>,
        catch_up: bool,
    ) -> Result<PerItem<TopicName, TopicDescription>, Error> {
        let mut known = HashSet::new();
        let names = topics.into_iter().filter(|name| known.insert(name.clone()));
        let names = names.collect::<Vec<_>>();
        let mut described = Vec::with_capacity(names.len());
        for names in names.chunks(ITEMS_MAX) {
            let topics = names.iter().map(TopicName::to_string).collect();
            let request = v1::DescribeTopicsRequest { topics, include_configs: true, catch_up };
            let call = |channel| {
                let request = request.clone();
                async move { metadata_client(channel).describe_topics(request).await }
            };
            let response = self.cluster.request_any(self.cluster.request_timeout(), call).await?;
            let mut results = response.results.into_iter();
            described.extend(names.iter().map(|name| {
                let result = results.next().and_then(|result| result.result);
                (name.clone(), read_description(name, result))
            }));
        }
        Ok(described)
    }

    /// Describes one topic.
    ///
    /// # Errors
    /// If the topic does not exist, or no broker responds.
    pub async fn describe_topic(&self, topic: &TopicName) -> Result<TopicDescription, Error> {
        // A broker with stale metadata may report a new topic as unknown. So first check that the
        // topic exists with a metadata refresh, which asks several brokers.
        self.cluster.refresh(topic, None).await?;
        let mut backoff = Backoff::long();
        let deadline = Instant::now() + Duration::from_secs(1);
        loop {
            let described = self.describe_topics([topic.clone()]).await?;
            let description = described.into_iter().next().map(|(_, description)| description);
            match description {
                Some(Err(Error::UnknownTopic { .. })) if Instant::now() < deadline => {}
                Some(description) => return description,
                None => {
                    return Err(Error::protocol(ANY_BROKER, "it lacks the requested topic"));
                }
            }
            sleep(backoff.next()).await;
        }
    }

    /// Lists all topics, ordered by name.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn list_topics(&self) -> Result<Vec<TopicSummary>, Error> {
        let mut topics = Vec::<TopicSummary>::new();
        loop {
            let after = topics.last().map_or_else(String::new, |topic| topic.name.to_string());
            let request = v1::ListTopicsRequest { after, max_topics: 0 };
            let call = |channel| {
                let request = request.clone();
                async move { metadata_client(channel).list_topics(request).await }
            };
            let page = self.cluster.request_any(self.cluster.request_timeout(), call).await?;
            let more = page.more && !page.topics.is_empty();
            for topic in page.topics {
                topics.push(TopicSummary {
                    name: topic_name(ANY_BROKER, &topic.name)?,
                    id: topic_id(ANY_BROKER, &topic.id)?,
                    partitions: topic.partitions,
                    replication_factor: topic.replication_factor,
                });
            }
            if !more {
                return Ok(topics);
            }
        }
    }
}

fn already_exists(error: &v1::Error) -> bool {
    error.error_code() == Ok(ErrorCode::TopicAlreadyExists)
}

fn is_unknown_topic(error: &v1::Error) -> bool {
    error.error_code() == Ok(ErrorCode::UnknownTopicOrPartition)
}

pub(super) fn done(error: Option<v1::Error>) -> Result<(), Error> {
    error.map_or(Ok(()), |error| Err(BrokerError::new(ANY_BROKER, error).into()))
}

fn topic_to_proto(topic: NewTopic) -> v1::NewTopic {
    let configs = topic.configs.into_iter();
    let configs = configs.map(|(name, value)| v1::ConfigValue { name, value: Some(value) });
    v1::NewTopic {
        name: topic.name.to_string(),
        partitions: topic.partitions.unwrap_or_default(),
        replication_factor: topic.replication_factor.unwrap_or_default(),
        configs: configs.collect(),
    }
}

fn read_description(
    topic: &TopicName,
    result: Option<v1::describe_topics_result::Result>,
) -> Result<TopicDescription, Error> {
    use v1::describe_topics_result::Result as Described;
    match result {
        Some(Described::Topic(topic)) => TopicDescription::from_proto(ANY_BROKER, topic),
        Some(Described::Error(error)) if is_unknown_topic(&error) => {
            Err(Error::UnknownTopic { topic: topic.clone() })
        }
        Some(Described::Error(error)) => Err(BrokerError::new(ANY_BROKER, error).into()),
        None => Err(Error::protocol(ANY_BROKER, "it lacks the result for a requested topic")),
    }
}
