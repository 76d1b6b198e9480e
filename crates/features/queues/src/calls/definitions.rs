//! The calls of `TopologyService` for queues.

use tidelog_core::auth::Resource;
use tidelog_core::features::Internals;
use tidelog_core::request::{at_most, invalid};
use tidelog_core::{Error, Session};
use tidelog_proto::v1;
use tidelog_types::{ErrorCode, TopicName};

use super::configure::Attempts;
use super::declare::check_name;
use super::native::{dead_letter_queue, name_of, name_to_proto, page_start, settings_of};
use super::{Access, NewQueue, QueueHandle, Queues, setting_texts};
use crate::calls::maker::Maker;
use crate::{DeadLetterTarget, QualifiedName, QueueAccess, QueueSettings, Start};

/// Each queue can have 32 KiB of attributes.
const PAGE_QUEUES: usize = 100;
const SETTINGS_MAX: usize = 1_000;

pub(crate) async fn list(
    session: &Session,
    request: v1::ListQueueDefinitionsRequest,
) -> Result<v1::ListQueueDefinitionsResponse, Error> {
    let queues = session.queues().list(&page_start(request.after)?, &|_| true, PAGE_QUEUES).await?;
    let queues = queues.iter().map(|queue| definition(queue, &queue.queue().settings));
    Ok(v1::ListQueueDefinitionsResponse { queues: queues.collect() })
}

pub(crate) async fn configure(
    session: &Session,
    request: v1::ConfigureQueueRequest,
) -> Result<v1::ConfigureQueueResponse, Error> {
    let name = name_of(request.queue.clone());
    check_name("queue", &name)?;
    let queues = session.queues();
    // Against stale settings, a change could look like none.
    queues.refresh().await?;
    match queues.open(&name, Access::Describe).await {
        Err(error) if request.create && error.error_code() == Ok(ErrorCode::ResourceNotFound) => {
            create(&queues, name, &request).await
        }
        opened => alter(&opened?, &request).await,
    }
}

async fn alter(
    handle: &QueueHandle,
    request: &v1::ConfigureQueueRequest,
) -> Result<v1::ConfigureQueueResponse, Error> {
    let (attempts, mut handle) = (Attempts::start(), handle.clone());
    loop {
        match alter_once(&handle, request).await {
            Err(error) if attempts.may_follow(&error) => handle = handle.latest().await?,
            altered => return altered,
        }
    }
}

async fn alter_once(
    handle: &QueueHandle,
    request: &v1::ConfigureQueueRequest,
) -> Result<v1::ConfigureQueueResponse, Error> {
    let queue = handle.queue();
    let current = &queue.settings;
    let settings = requested_settings(Some(current), request)?;
    let fixed = [
        ("the topic", !request.topic.is_empty() && request.topic != handle.topic()),
        ("ordered", settings.ordered != current.ordered),
        ("priority_max", settings.priority_max != current.priority_max),
        (
            "whether it has length_bytes_max",
            settings.length_bytes_max.is_some() != current.length_bytes_max.is_some(),
        ),
        ("read_committed", !settings.has_same_lanes(current)),
    ];
    if let Some((what, _)) = fixed.into_iter().find(|(_, differs)| *differs) {
        return Err(invalid_config(format!(
            "queue {} exists, so {what} cannot change",
            queue.name
        )));
    }
    if queue.is_of_share_group() && settings != *current {
        return Err(invalid(
            "a share group's queue gets its settings from the group's Kafka configs",
        ));
    }
    if !request.validate_only && !request.settings.is_empty() {
        // With these, the queue deletes itself.
        if settings.auto_delete && !current.auto_delete
            || settings.expires_ms.is_some() && settings.expires_ms != current.expires_ms
        {
            handle.authorize(Access::Delete)?;
        }
        handle.authorize(Access::Configure)?;
        let user = request
            .dead_letter_user
            .clone()
            .filter(|_| settings.dead_letter != current.dead_letter);
        let maker = Maker::requested(&handle.queues.session, user)?;
        if request.settings.iter().any(|setting| setting.name == setting_texts::QUEUE) {
            let source = NewQueue::new(queue.name.clone(), settings.clone());
            add_dead_letter_queue(&handle.queues, &source, request).await?;
        }
        handle.amend(settings.clone(), maker).await?;
    }
    Ok(v1::ConfigureQueueResponse {
        before: Some(definition(handle, current)),
        after: Some(definition(handle, &settings)),
    })
}

async fn create(
    queues: &Queues,
    name: QualifiedName,
    request: &v1::ConfigureQueueRequest,
) -> Result<v1::ConfigureQueueResponse, Error> {
    name.check_namespace().map_err(invalid)?;
    let settings = requested_settings(None, request)?;
    let mut new = NewQueue {
        start: Start::Earliest,
        is_start_chosen: true,
        is_start_omitted: true,
        partitions: Some(request.partitions).filter(|count| *count > 0),
        owned_its_topic: request.owns_topic,
        ..NewQueue::new(name, settings)
    };
    if !request.topic.is_empty() {
        TopicName::new(&request.topic)
            .map_err(|err| Error::new(ErrorCode::InvalidTopic, err.to_string()))?;
        new.topic.clone_from(&request.topic);
    }
    let after = if request.validate_only {
        let has_topic =
            queues.session.core.cluster()?.machine().topic_by_name(&new.topic).is_some()
                && queues.session.may_describe(Resource::Topic(&new.topic));
        v1::QueueDefinition {
            queue: request.queue.clone(),
            topic: new.topic,
            owns_topic: request.owns_topic || !has_topic,
            temporary: new.settings.auto_delete,
            settings: setting_texts::list(new.settings),
        }
    } else {
        new.maker = Maker::requested(&queues.session, request.dead_letter_user.clone())?;
        add_dead_letter_queue(queues, &new, request).await?;
        let handle = queues.declare(&new).await?;
        if handle.topic() != new.topic || handle.queue().settings != new.settings {
            // Another client has just created it.
            return alter(&handle, request).await;
        }

        definition(&handle, &new.settings)
    };
    Ok(v1::ConfigureQueueResponse { before: None, after: Some(after) })
}

/// The settings that a request gives to a queue with `current`, or to a new one.
pub fn requested_settings(
    current: Option<&QueueSettings>,
    request: &v1::ConfigureQueueRequest,
) -> Result<QueueSettings, Error> {
    at_most(request.settings.len(), SETTINGS_MAX, "settings")?;
    let start = match current {
        Some(current) => current.clone(),
        None => settings_of(&name_of(request.queue.clone()).name, v1::QueueSettings::default())?,
    };
    setting_texts::change(start, &request.settings).map_err(invalid_config)
}

/// Runs before the change, so that a failure leaves no queue with a missing target.
async fn add_dead_letter_queue(
    queues: &Queues,
    source: &NewQueue,
    request: &v1::ConfigureQueueRequest,
) -> Result<(), Error> {
    match &source.settings.dead_letter {
        DeadLetterTarget::Queue(name)
            if !request.skip_dead_letter_queue && **name != *source.name.name =>
        {
            queues.declare(&dead_letter_queue(source.name.sibling(name), source)).await.map(drop)
        }
        _ => Ok(()),
    }
}

fn definition(handle: &QueueHandle, settings: &QueueSettings) -> v1::QueueDefinition {
    let queue = handle.queue();
    v1::QueueDefinition {
        queue: Some(name_to_proto(&queue.name)),
        topic: handle.topic().to_owned(),
        owns_topic: queue.owns_topic,
        temporary: queue.owner.is_some() || settings.auto_delete,
        settings: setting_texts::list(settings.clone()),
    }
}

fn invalid_config(message: String) -> Error {
    Error::new(ErrorCode::InvalidConfig, message)
}
