//! `tidelog topic create`.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_client::admin::NewTopic;
use tidelog_client::{Error, ErrorCode};
use tidelog_terminal::config_value::warn_if_ignored;
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Outcomes, or_dash, warn};
use tidelog_types::TopicName;

use super::args::CreateArgs;

/// A topic that was created or already existed.
#[derive(Debug, Serialize)]
struct Created {
    name: String,
    id: Option<String>,
    partitions: Option<u32>,
    created: bool,
}

const COLUMNS: &[Column] = &[
    Column::text("NAME"),
    Column::number("PARTITIONS"),
    Column::text("STATUS"),
    Column::text("ID").only_wide(),
];

/// Runs `topic create`.
pub async fn run(globals: &Globals, args: &CreateArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let wanted = args.topics.iter().map(|name| new_topic(name, args));
    let results = client.admin().create_topics(wanted).await?;
    let mut outcomes = Outcomes::default();
    let mut created = Vec::new();
    for (name, result) in results {
        let name = name.to_string();
        created.extend(outcomes.record(match result {
            Ok(topic) => {
                let id = topic.id.map(|id| id.to_string());
                Ok(Created { name, id, partitions: Some(topic.partitions), created: true })
            }
            Err(error) if args.if_not_exists && exists(&error) => {
                Ok(Created { name, id: None, partitions: None, created: false })
            }
            Err(error) => Err(error),
        }));
    }
    let is_unreplicated = args.replication_factor == Some(1) && created.iter().any(|it| it.created);
    if is_unreplicated && client.admin().cluster().await.is_ok_and(|it| it.brokers.len() > 1) {
        let warning = "a partition with one replica is offline while its broker is down, so `cluster \
                       can-stop` and rolling restarts never pass for that broker";
        warn(globals.color(), warning);
    }
    if !created.is_empty() {
        warn_if_ignored(globals.color(), args.configs.iter().map(|(key, _)| key));
        globals.output().table("topic.create", &created, COLUMNS, Created::cells)?;
    }
    outcomes.finish()
}

fn new_topic(name: &TopicName, args: &CreateArgs) -> NewTopic {
    let mut topic = NewTopic::new(name.clone());
    topic.partitions = args.partitions;
    topic.replication_factor = args.replication_factor;
    args.configs.iter().fold(topic, |topic, (key, value)| topic.config(key, value))
}

fn exists(error: &Error) -> bool {
    error.code() == Some(ErrorCode::TopicAlreadyExists)
}

impl Created {
    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            or_dash(self.partitions),
            if self.created { "created" } else { "exists" }.to_owned(),
            or_dash(self.id.as_ref()),
        ]
    }
}
