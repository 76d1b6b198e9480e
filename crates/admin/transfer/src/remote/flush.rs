//! `tidelog remote flush`.

use std::process::ExitCode;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tidelog_client::remote::{Remote, RemoteStatus};
use tidelog_terminal::progress::bar;
use tidelog_terminal::{Failure, Globals, Page, plural};

use super::{Selection, at_leader, partitions};

const CONCURRENCY: usize = 8;

pub(super) async fn run(
    globals: &Globals,
    remote: &Remote,
    args: &Selection,
) -> Result<ExitCode, Failure> {
    let RemoteStatus { mut topics, url, .. } = remote.status(&args.topics).await?;
    topics.retain(|topic| topic.state == "on" || !args.topics.is_empty());
    let progress = &bar("uploading", partitions(&topics).count() as u64);
    let mut all = Vec::from_iter(partitions(&topics));
    // A partition without a leader must not keep the others from uploading.
    all.sort_by_key(|(_, status)| status.remote.is_none());
    let uploads = all.into_iter().map(|(name, status)| async move {
        let end = at_leader(&name, status, remote.flush(&name)).await?;
        progress.inc(1);
        Ok::<_, Failure>(
            json!({"topic": name.topic.as_str(), "partition": name.partition.0, "end": end.0}),
        )
    });
    let ends: Vec<_> = stream::iter(uploads).buffered(CONCURRENCY).try_collect().await?;
    progress.finish_and_clear();
    if url.is_some() {
        remote.flush_backup().await?;
    }
    let sentence =
        format!("uploaded {} up to the last stable offset", plural(ends.len() as u64, "partition"));
    globals.output().items("remote.flush", &ends, |_| Page::new().sentence(sentence))?;
    Ok(ExitCode::SUCCESS)
}
