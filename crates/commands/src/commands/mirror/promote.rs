//! `tidelog mirror promote` and `failover`.

use serde_json::json;
use tidelog_client::Client;
use tidelog_client::mirrors::{Mirror, Promotion};

use super::args::{FailoverArgs, Named, Selection};
use super::status::{add_partitions, topics_json};
use crate::terminal::{Failure, Globals, Page, Waiting, confirm, plural, warn};

pub(super) async fn promote(
    globals: &Globals,
    client: &Client,
    args: &Selection,
) -> Result<(), Failure> {
    let mirror = args.mirror.open(client);
    let mut promotion = mirror.clone().dry_run(true).promote(&args.topics).await?;
    let topics = plural(promotion.topics.len() as u64, "topic");
    if !args.mirror.dry_run {
        confirm(
            globals,
            &format!("this permanently stops copying {topics} from {}", args.mirror.name),
        )?;
        promotion = promote_when_ready(&mirror, args).await.map_err(|failure| {
            failure.next_step("run the command again; a Tidelog source may stay read-only until then, or until you run `tidelog topic mode TOPIC --writable` there")
        })?;
    }
    let verdict = match &promotion.waiting_for {
        Some(reason) => format!("the promotion of {topics} would wait: {reason}"),
        None if args.mirror.dry_run => format!("{topics} can be promoted now"),
        None => format!(
            "promoted {}: restart the clients with this cluster's address",
            plural(promotion.topics.len() as u64, "topic")
        ),
    };
    report(globals, "mirror.promote", &args.mirror, &promotion, verdict)
}

/// Polls with dry runs, which are cheap and leave no audit event.
async fn promote_when_ready(mirror: &Mirror, args: &Selection) -> Result<Promotion, Failure> {
    let mut waiting = Waiting::new(args.wait);
    loop {
        let mut promotion = mirror.promote(&args.topics).await?;
        if promotion.waiting_for.is_none() {
            return Ok(promotion);
        }
        while let Some(reason) = promotion.waiting_for {
            waiting.pause(reason).await?;
            promotion = mirror.clone().dry_run(true).promote(&args.topics).await?;
        }
    }
}

pub(super) async fn fail_over(
    globals: &Globals,
    client: &Client,
    args: &FailoverArgs,
) -> Result<(), Failure> {
    let FailoverArgs { selection: Selection { mirror: named, topics, wait, .. }, offset_gap } =
        args;
    let mirror = named.open(client);
    let preview = mirror.clone().dry_run(true).fail_over(topics, *offset_gap).await?;
    if named.dry_run {
        return report(
            globals,
            "mirror.failover",
            named,
            &preview,
            format!("this would promote {}", loss(&preview)),
        );
    }
    confirm(globals, &format!("this promotes {}", loss(&preview)))?;
    let mut waiting = Waiting::new(*wait);
    loop {
        let promotion = mirror.fail_over(topics, *offset_gap).await?;
        match promotion.waiting_for.clone() {
            Some(reason) => waiting.pause(reason).await?,
            None => {
                return report(
                    globals,
                    "mirror.failover",
                    named,
                    &promotion,
                    format!("promoted {}", loss(&promotion)),
                );
            }
        }
    }
}

fn loss(promotion: &Promotion) -> String {
    let topics = plural(promotion.topics.len() as u64, "topic");
    let lag = plural(promotion.topics.iter().map(|topic| topic.lag_records).sum(), "record");
    format!("{topics} with a lag of {lag} at the last contact, and without any later records")
}

fn report(
    globals: &Globals,
    kind: &'static str,
    mirror: &Named,
    promotion: &Promotion,
    verdict: String,
) -> Result<(), Failure> {
    promotion.warnings.iter().for_each(|warning| warn(globals.color(), warning));
    let item = json!({
        "name": mirror.name, "dry_run": mirror.dry_run, "waiting_for": promotion.waiting_for,
        "warnings": promotion.warnings, "topics": topics_json(&promotion.topics),
    });
    let page = add_partitions(Page::new(), &promotion.topics)
        .verdict(promotion.waiting_for.is_none(), verdict);
    globals.output().item(kind, &item, |_| page)?;
    Ok(())
}
