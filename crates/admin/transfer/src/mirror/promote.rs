//! `tidelog mirror promote` and `failover`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::json;
use tidelog_client::Client;
use tidelog_client::mirrors::{Mirror, Promotion};
use tidelog_terminal::{
    Exit, Failure, Globals, Page, Waiting, Zone, confirm, note_differences, plural, warn,
};
use tidelog_types::inventory::Path;
use tidelog_types::{ErrorCode, Tree};

use super::args::{FailoverArgs, PromoteArgs, Selection};
use super::status::{add_partitions, omissions_json, topics_json};
use crate::move_report;

/// How often a waiting promotion is requested again. Dry runs are not enough, because the first
/// request may have failed to make the source read-only.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Prints the results of one command, and each warning once.
struct Report<'a> {
    globals: &'a Globals,
    args: &'a PromoteArgs,
    warned: Vec<String>,
}

pub(super) async fn promote(
    globals: &Globals,
    client: &Client,
    args: &PromoteArgs,
) -> Result<(), Failure> {
    let Selection { mirror: named, topics, .. } = &args.selection;
    let mirror = named.open(client).accepting(args.accept.clone());
    let mut promotion = mirror.clone().dry_run(true).promote(topics).await?;
    let report = Report::begin(globals, args, Path::Promotion, &promotion);
    let topics = plural(promotion.topics.len() as u64, "topic");
    if !named.dry_run {
        confirm(globals, &format!("this permanently stops copying {topics} from {}", named.name))?;
        promotion = promote_when_ready(&mirror, &args.selection).await.map_err(|failure| {
            if failure.is(ErrorCode::PolicyViolation) {
                return failure;
            }
            failure.next_step("run the command again, because a Tidelog source may stay read-only until then; to give up the promotion of a topic that `tidelog mirror status` shows as not promoted, run `tidelog topic mode TOPIC --writable` at the source")
        })?;
    }
    let verdict = match &promotion.waiting_for {
        Some(reason) => format!("the promotion of {topics} would wait: {reason}"),
        None if named.dry_run => format!("{topics} can be promoted now"),
        None => format!(
            "promoted {}: restart the clients with this cluster's address",
            plural(promotion.topics.len() as u64, "topic")
        ),
    };
    report.finish("mirror.promote", &promotion, verdict)
}

/// Polls with dry runs, which are cheap and leave no audit event.
async fn promote_when_ready(mirror: &Mirror, args: &Selection) -> Result<Promotion, Failure> {
    let mut waiting = Waiting::new(args.wait);
    loop {
        let mut promotion = mirror.promote(&args.topics).await?;
        if promotion.waiting_for.is_none() {
            return Ok(promotion);
        }
        let tried = Instant::now();
        while let Some(reason) = promotion.waiting_for.filter(|_| tried.elapsed() < REPEAT_INTERVAL)
        {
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
    let Selection { mirror: named, topics, wait, .. } = &args.promotion.selection;
    let mirror = named
        .open(client)
        .accepting(args.promotion.accept.clone())
        .rewind_groups(args.rewind_groups);
    let preview = mirror.clone().dry_run(true).fail_over(topics, args.offset_gap).await?;
    let report = Report::begin(globals, &args.promotion, Path::Failover, &preview);
    if named.dry_run {
        return report.finish(
            "mirror.failover",
            &preview,
            format!("this would promote {}", loss(&preview)),
        );
    }
    confirm(globals, &format!("this promotes {}", loss(&preview)))?;
    let mut waiting = Waiting::new(*wait);
    loop {
        let promotion = mirror.fail_over(topics, args.offset_gap).await?;
        match promotion.waiting_for.clone() {
            Some(reason) => waiting.pause(reason).await?,
            None => {
                let verdict = format!("promoted {}", loss(&promotion));
                report.finish("mirror.failover", &promotion, verdict)?;
                return if args.rewind_groups { check_rewound(&promotion) } else { Ok(()) };
            }
        }
    }
}

/// Fails if a group would skip input. That must not keep the topics from becoming writable.
fn check_rewound(promotion: &Promotion) -> Result<(), Failure> {
    let ahead = promotion.report.as_ref().map(|report| report.groups_ahead.join(", "));
    let Some(ahead) = ahead.filter(|names| !names.is_empty()) else { return Ok(()) };
    Err(Failure::new(format!("the topics are promoted, but these groups are not rewound: {ahead}"))
        .next_step("stop them and run the command again, or use `tidelog group seek` and --rewind-groups=false")
        .exit(Exit::Partial))
}

fn loss(promotion: &Promotion) -> String {
    let topics = plural(promotion.topics.len() as u64, "topic");
    let lag = plural(promotion.topics.iter().map(|topic| topic.lag_records).sum::<u64>(), "record");
    match promotion.report.as_ref().and_then(|report| report.complete_to) {
        Some(time) => format!(
            "{topics} with a last known lag of {lag}, giving up any record since {} that has not arrived",
            Zone::Utc.show(time)
        ),
        None => format!("{topics} with a last known lag of {lag}, and without any later records"),
    }
}

impl<'a> Report<'a> {
    /// Shows what is left out, before the operator confirms.
    fn begin(globals: &'a Globals, args: &'a PromoteArgs, path: Path, preview: &Promotion) -> Self {
        preview.warnings.iter().for_each(|warning| warn(globals.color(), warning));
        note_differences(globals.color(), path);
        Self { globals, args, warned: preview.warnings.clone() }
    }

    fn finish(
        self,
        kind: &'static str,
        promotion: &Promotion,
        mut verdict: String,
    ) -> Result<(), Failure> {
        let Self { globals, args, warned } = self;
        promotion
            .warnings
            .iter()
            .filter(|warning| !warned.contains(warning))
            .for_each(|warning| warn(globals.color(), warning));
        let named = &args.selection.mirror;
        let items = promotion.left_out.iter().filter_map(|omission| omission.consent.clone());
        let open = Vec::from_iter(BTreeSet::from_items(
            items.filter(|item| named.dry_run && !args.accept.contains(item)),
        ));
        if !open.is_empty() {
            verdict =
                format!("the command needs --accept for each of these items: {}", open.join(", "));
        }
        let item = json!({
            "name": named.name, "dry_run": named.dry_run, "waiting_for": promotion.waiting_for,
            "warnings": promotion.warnings, "left_out": omissions_json(&promotion.left_out),
            "topics": topics_json(&promotion.topics),
            "report": promotion.report.as_ref().map(move_report::to_json),
        });
        let page = |zone| {
            let page = add_partitions(Page::new(), &promotion.topics);
            let add = |page, report| move_report::add(page, report, zone);
            let page = promotion.report.iter().fold(page, add);
            page.verdict(promotion.waiting_for.is_none() && open.is_empty(), verdict)
        };
        Ok(globals.output().item(kind, &item, page)?)
    }
}
