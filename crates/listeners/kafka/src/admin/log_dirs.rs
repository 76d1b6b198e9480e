//! Handles `DescribeLogDirs`. A Tidelog broker has exactly one log directory: its data directory.

use std::collections::BTreeMap;

use tidelog_kafka_wire::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use tidelog_listener::Error;

use super::{Partitions, TIMEOUT_MS_DEFAULT, merge};
use crate::{Context, errors};

pub(crate) async fn describe_log_dirs(
    cx: &Context,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let requested =
        request.topics.map(|topics| merge(topics.into_iter().map(|it| (it.topic, it.partitions))));
    match describe_data_dir(cx, requested.as_ref()).await {
        Ok(result) => DescribeLogDirsResponse { results: vec![result], ..Default::default() },
        Err(error) => {
            DescribeLogDirsResponse { error_code: errors::code(&error), ..Default::default() }
        }
    }
}

/// Lists the requested replicas that this broker hosts, or all of them if `requested` is `None`.
async fn describe_data_dir(
    cx: &Context,
    requested: Option<&Partitions>,
) -> Result<DescribeLogDirsResult, Error> {
    let view = cx.session.admin(TIMEOUT_MS_DEFAULT).view().await?;
    let (data_dir, free_bytes) = view.data_dir()?;
    let mut topics: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for (topic, partition, bytes) in view.replica_sizes()? {
        let (partition_index, partition_size) = (partition as i32, bytes as i64);
        let lists =
            |all: &Partitions| all.get(&topic).is_some_and(|it| it.contains(&partition_index));
        if requested.is_none_or(lists) {
            let replica =
                DescribeLogDirsPartition { partition_index, partition_size, ..Default::default() };
            topics.entry(topic).or_default().push(replica);
        }
    }
    let topic = |(name, partitions)| DescribeLogDirsTopic { name, partitions };
    Ok(DescribeLogDirsResult {
        log_dir: data_dir.display().to_string(),
        topics: topics.into_iter().map(topic).collect(),
        usable_bytes: free_bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(-1),
        ..Default::default()
    })
}
