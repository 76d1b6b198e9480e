//! The mirrors and their topics.

use serde_json::json;
use tidelog_mirrors::MirrorCalls;
use tidelog_proto::v1;

use crate::call::{Call, Outcome, Reply};

pub(crate) async fn list(call: &Call) -> Outcome {
    let mirrors =
        call.session.describe_mirrors(v1::DescribeMirrorsRequest::default()).await?.mirrors;
    let mut topics = Vec::from_iter(
        mirrors.iter().flat_map(|mirror| mirror.topics.iter().map(|topic| (&mirror.name, topic))),
    );
    topics.sort_by_key(|(_, topic)| topic.problem.is_empty());
    let (topics, pager) = call.params.search(topics, |(_, topic)| &topic.name)?;
    let topics = topics.into_iter().map(|(mirror, topic)| {
        let lost: i64 = topic
            .partitions
            .iter()
            .filter_map(|partition| partition.lost)
            .map(|lost| lost.end - lost.start)
            .sum();
        json!({
            "mirror": mirror, "name": topic.name, "state": topic.state, "problem": topic.problem,
            "lag_records": topic.lag_records, "lag_ms": topic.lag_ms, "lost": lost,
        })
    });
    let summaries = mirrors.iter().map(|mirror| {
        json!({
            "name": mirror.name, "state": mirror.state, "source": mirror.source_cluster_id,
            "topics": mirror.topics.len(), "offsets_age_ms": mirror.offsets_age_ms,
            "problems": mirror.problems, "notes": mirror.notes,
        })
    });
    let page = json!({"mirrors": Vec::from_iter(summaries), "topics": Vec::from_iter(topics), "pager": pager});
    Ok(Reply::Page("mirrors.html", page))
}
