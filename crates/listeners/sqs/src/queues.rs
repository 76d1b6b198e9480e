//! The actions that manage queues.

use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_queues::{
    Access, DeadLetterTarget, NewQueue, QualifiedName, QueueHandle, QueueSettings,
};
use tidelog_types::CollectTree;

use crate::attributes::{self, Attributes};
use crate::failure::Failure;
use crate::{Context, arn, protection, within};

const NAME_BYTES_MAX: usize = 80;
const LIST_MAX: u64 = 1_000;
const TAG_PREFIX: &str = "sqs.tag.";

/// The attributes that count messages: ready, leased and delayed ones.
const COUNTS: [&str; 3] = [
    "ApproximateNumberOfMessages",
    "ApproximateNumberOfMessagesNotVisible",
    "ApproximateNumberOfMessagesDelayed",
];

/// The attributes that a queue may lack.
const OPTIONAL: [&str; 5] = [
    "RedrivePolicy",
    "FifoQueue",
    "ContentBasedDeduplication",
    "DeduplicationScope",
    "FifoThroughputLimit",
];

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Named {
    queue_name: String,
    #[serde(default)]
    attributes: Attributes,
    #[serde(default, rename = "tags")]
    tags: Attributes,
}

/// The parameters of the actions on an existing queue.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OnQueue {
    queue_url: String,
    attributes: Option<Attributes>,
    #[serde(default)]
    attribute_names: Vec<String>,
    tags: Option<Attributes>,
    tag_keys: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct List {
    queue_url: String,
    queue_name_prefix: String,
    next_token: Option<String>,
    max_results: Option<i64>,
}

pub(crate) async fn create(cx: &Context, request: Named) -> Result<Value, Failure> {
    let name = &request.queue_name;
    let stem = name.strip_suffix(".fifo").unwrap_or(name);
    if !is_identifier(stem) || name.len() > NAME_BYTES_MAX {
        return Err(Failure::invalid(
            "a queue name has 1 to 80 letters, digits, hyphens or underscores",
        ));
    }
    let is_fifo = stem != name;
    let fifo_attribute = request.attributes.get("FifoQueue");
    if is_fifo != fifo_attribute.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(Failure::invalid(
            "the attribute FifoQueue must be true exactly if the queue's name ends with .fifo",
        ));
    }
    let mut settings = attributes::defaults(is_fifo);
    apply(cx, &mut settings, &request.attributes).await?;
    add_tags(&mut settings, request.tags);
    let queue =
        cx.queues.declare(&NewQueue::new(QualifiedName::new("", name), settings.clone())).await?;
    let (wanted, current) = (
        attributes::comparable(&settings, &cx.core),
        attributes::comparable(&queue.queue().settings, &cx.core),
    );
    if let Some(name) =
        request.attributes.keys().find(|name| wanted.get(*name) != current.get(*name))
    {
        return Err(Failure::new(
            "QueueNameExists",
            format!("the queue exists with another value of {name}"),
        ));
    }
    Ok(json!({"QueueUrl": cx.url(&queue)}))
}

pub(crate) async fn get_url(cx: &Context, request: Named) -> Result<Value, Failure> {
    Ok(json!({"QueueUrl": cx.url(&cx.open(&request.queue_name, Access::Describe).await?)}))
}

pub(crate) async fn list(cx: &Context, request: List) -> Result<Value, Failure> {
    page(cx, &request, "QueueUrls", |_| true).await
}

pub(crate) async fn list_sources(cx: &Context, request: List) -> Result<Value, Failure> {
    let target = cx.open(&request.queue_url, Access::Describe).await?;
    let target = DeadLetterTarget::Queue(target.queue().name.name.to_string());
    let mut page =
        page(cx, &request, "queueUrls", |it| it.queue().settings.dead_letter == target).await?;
    // Unlike in `ListQueues`, this member is required.
    page.as_object_mut().map(|page| page.entry("queueUrls").or_insert(json!([])));
    Ok(page)
}

pub(crate) async fn delete(cx: &Context, request: OnQueue) -> Result<Value, Failure> {
    cx.open(&request.queue_url, Access::Delete).await?.delete().await?;
    Ok(json!({}))
}

pub(crate) async fn purge(cx: &Context, request: OnQueue) -> Result<Value, Failure> {
    cx.open(&request.queue_url, Access::Work).await?.purge().await?;
    Ok(json!({}))
}

pub(crate) async fn get_attributes(cx: &Context, request: OnQueue) -> Result<Value, Failure> {
    let handle = cx.open(&request.queue_url, Access::Describe).await?;
    let is_wanted = |name: &str| request.attribute_names.iter().any(|it| it == name || it == "All");
    let (queue, mut all) =
        (handle.queue(), attributes::describe(&handle.queue().settings, &cx.core));
    all.insert("QueueArn".to_owned(), arn(&queue.name.name));
    for name in ["CreatedTimestamp", "LastModifiedTimestamp"] {
        all.insert(name.to_owned(), (queue.created.0 / 1_000).to_string());
    }
    if COUNTS.into_iter().any(is_wanted) {
        let sum = |[ready, leased, delayed]: [u64; 3], it: &tidelog_proto::v1::QueuePartition| {
            [ready + it.ready, leased + it.leased + it.dying, delayed + it.delayed]
        };
        let counts = handle.progress(true).await?.iter().fold([0; 3], sum);
        all.extend(
            COUNTS.map(str::to_owned).into_iter().zip(counts.map(|count| count.to_string())),
        );
    }
    let is_known = |name: &str| {
        name == "All" || OPTIONAL.contains(&name) || protection::OPTIONAL.contains(&name)
    };
    if let Some(name) =
        request.attribute_names.iter().find(|name| !all.contains_key(*name) && !is_known(name))
    {
        return Err(attributes::unknown(name));
    }
    all.retain(|name, _| is_wanted(name));
    Ok(if all.is_empty() { json!({}) } else { json!({"Attributes": all}) })
}

pub(crate) async fn set_attributes(cx: &Context, request: OnQueue) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Configure).await?;
    let given = request.attributes.ok_or_else(|| Failure::missing("Attributes"))?;
    // Check a dead-letter queue first, because the change itself cannot wait for a lookup.
    apply(cx, &mut queue.latest().await?.queue().settings.clone(), &given).await?;
    queue.configure(|settings| attributes::apply(settings, &given, &cx.core)).await?;
    Ok(json!({}))
}

pub(crate) async fn list_tags(cx: &Context, request: OnQueue) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Describe).await?;
    let stored = queue.queue().settings.attributes.iter();
    let tags: Attributes = stored
        .filter_map(|(key, value)| Some((key.strip_prefix(TAG_PREFIX)?.into(), value.clone())))
        .collect_tree();
    Ok(if tags.is_empty() { json!({}) } else { json!({"Tags": tags}) })
}

pub(crate) async fn tag(cx: &Context, request: OnQueue) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Configure).await?;
    let tags = request.tags.ok_or_else(|| Failure::missing("Tags"))?;
    configure(&queue, |settings| add_tags(settings, tags.clone())).await
}

pub(crate) async fn untag(cx: &Context, request: OnQueue) -> Result<Value, Failure> {
    let queue = cx.open(&request.queue_url, Access::Configure).await?;
    let keys = request.tag_keys.ok_or_else(|| Failure::missing("TagKeys"))?;
    let remove = |settings: &mut QueueSettings| {
        for key in &keys {
            settings.attributes.remove(&format!("{TAG_PREFIX}{key}"));
        }
    };
    configure(&queue, remove).await
}

/// Whether `text` is a valid queue name without its suffix, or a valid id of a batch's entry.
pub(crate) fn is_identifier(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
}

async fn configure(
    queue: &QueueHandle,
    edit: impl Fn(&mut QueueSettings),
) -> Result<Value, Failure> {
    let edit = |settings: &mut QueueSettings| {
        edit(settings);
        Ok::<_, Failure>(())
    };
    queue.configure(edit).await?;
    Ok(json!({}))
}

fn add_tags(settings: &mut QueueSettings, tags: Attributes) {
    settings
        .attributes
        .extend(tags.into_iter().map(|(key, value)| (format!("{TAG_PREFIX}{key}"), value)));
}

/// Applies attributes, and checks a dead-letter queue that they name.
async fn apply(
    cx: &Context,
    settings: &mut QueueSettings,
    given: &Attributes,
) -> Result<(), Failure> {
    attributes::apply(settings, given, &cx.core)?;
    let (DeadLetterTarget::Queue(name), true) =
        (&settings.dead_letter, given.contains_key("RedrivePolicy"))
    else {
        return Ok(());
    };
    match cx.open(name, Access::Send).await {
        Ok(target) if target.queue().settings.ordered == settings.ordered => Ok(()),
        Ok(_) => Err(Failure::invalid(
            "a queue and its dead-letter queue must both be FIFO, or both be standard",
        )),
        Err(failure) if failure.kind == "QueueDoesNotExist" => {
            Err(Failure::invalid(failure.message))
        }
        Err(failure) => Err(failure),
    }
}

/// The token for the next page is the name of its first queue.
async fn page(
    cx: &Context,
    request: &List,
    member: &str,
    is_wanted: impl Fn(&QueueHandle) -> bool,
) -> Result<Value, Failure> {
    let (max, prefix) =
        (within("MaxResults", request.max_results, 1, LIST_MAX)?, &request.queue_name_prefix);
    let first = QualifiedName::new("", request.next_token.as_ref().unwrap_or(prefix));
    let continues = |it: &QualifiedName| it.namespace.is_empty() && it.name.starts_with(prefix);
    let queues = cx.queues.list(&first, &continues, usize::MAX).await?;
    let mut queues =
        queues.iter().filter(|it| !it.queue().name.name.contains('/') && is_wanted(it));
    let urls: Vec<_> =
        queues.by_ref().take(max.unwrap_or(LIST_MAX) as usize).map(|it| cx.url(it)).collect();
    let mut page = if urls.is_empty() { json!({}) } else { json!({member: urls}) };
    if let Some(next) = queues.next().filter(|_| max.is_some()) {
        page["NextToken"] = json!(*next.queue().name.name);
    }
    Ok(page)
}
