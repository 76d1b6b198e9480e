//! `tidelog mirror create`, `accept`, `pause`, `resume` and `delete`.

use serde_json::json;
use tidelog_client::Client;
use tidelog_client::mirrors::NewMirror;
use tidelog_terminal::{Failure, Globals, Page, confirm, plural, warn};
use tidelog_types::TopicName;

use super::args::{AcceptArgs, CreateArgs, Named};
use super::recopy::Verdicts;

pub(super) async fn create(
    globals: &Globals,
    client: &Client,
    args: CreateArgs,
) -> Result<(), Failure> {
    let Named { name, dry_run } = &args.mirror;
    let new = args
        .schemas
        .into_iter()
        .fold(NewMirror::new(args.topics), NewMirror::schemas)
        .groups(args.groups)
        .acls(args.acls)
        .users(args.users)
        .own_retention(args.own_retention)
        .exclude(args.exclude.clone().unwrap_or_default())
        .replace(args.replace)
        .recopy(args.recopy);
    let mirror = args.mirror.open(client);
    if args.recopy && !dry_run {
        let existing = mirror.clone().dry_run(true).create(new.clone()).await?.existing;
        let count = plural(existing.len() as u64, "existing topic");
        let effect = Verdicts::new(&existing, true).effect();
        confirm(globals, &format!("this makes {count} read-only to follow {name}, and {effect}"))?;
    }
    let preview = mirror.create(new).await?;
    let mut verdicts = Verdicts::new(&preview.existing, args.recopy);
    if !dry_run {
        verdicts.apply(client).await?;
    }
    let list =
        |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let acls =
        if args.acls { preview.acls.to_string() } else { "not copied without --acls".to_owned() };
    let mut facts = vec![
        ("source cluster", preview.source_cluster_id.clone()),
        ("topics", list(&preview.topics)),
        ("groups", list(&preview.groups)),
        ("subjects", preview.subjects.to_string()),
        ("ACLs", acls),
    ];
    facts.extend(args.acls.then(|| ("users to create", list(&preview.users_to_create))));
    let size = format!(
        "{} with {}",
        plural(preview.topics.len() as u64, "topic"),
        plural(preview.partitions, "partition")
    );
    let verdict = match dry_run {
        true => format!("mirror {name} would copy {size}"),
        false => format!(
            "mirror {name} copies {size}: follow it with `tidelog mirror status {name}{}`",
            globals.cluster_flags()
        ),
    };
    let mut page = Page::new().properties(facts);
    if !preview.existing.is_empty() {
        page = verdicts.add_to(page, globals);
    }
    let page = preview.notes.iter().fold(page, Page::sentence).verdict(true, verdict);
    let item = json!({
        "name": name, "dry_run": dry_run, "source_cluster_id": preview.source_cluster_id,
        "topics": preview.topics, "partitions": preview.partitions, "groups": preview.groups,
        "subjects": preview.subjects, "acls": preview.acls, "users_to_create": preview.users_to_create,
        "notes": preview.notes, "existing": verdicts.to_json(),
    });
    globals.output().item("mirror.create", &item, |_| page)?;
    verdicts.check(if *dry_run {
        "be continued"
    } else {
        "be continued, so the mirror copies only the others"
    })
}

pub(super) async fn accept(
    globals: &Globals,
    client: &Client,
    args: &AcceptArgs,
) -> Result<(), Failure> {
    let AcceptArgs { mirror: Named { name, dry_run }, items } = args;
    let mirror = args.mirror.open(client);
    mirror.clone().dry_run(true).accept(items.clone()).await?;
    let status = mirror.status().await?;
    let reports = Vec::from_iter(
        status
            .problems
            .iter()
            .chain(&status.notes)
            .chain(status.topics.iter().flat_map(|topic| &topic.problem)),
    );
    for item in items {
        let report = reports.iter().find(|report| report.contains(item));
        warn(
            globals.color(),
            &report.map_or_else(
                || format!("mirror {name} does not ask for {item} now"),
                ToString::to_string,
            ),
        );
    }
    let count = plural(items.len() as u64, "item");
    if !dry_run {
        confirm(globals, &format!("this permanently accepts {count} for mirror {name}"))?;
        mirror.accept(items.clone()).await?;
    }
    let verdict = format!(
        "{} {count} for mirror {name}",
        if *dry_run { "this would accept" } else { "accepted" }
    );
    let item = json!({"name": name, "dry_run": dry_run, "items": items});
    Ok(globals.output().item("mirror.accept", &item, |_| Page::new().verdict(true, verdict))?)
}

pub(super) async fn pause(globals: &Globals, client: &Client, args: &Named) -> Result<(), Failure> {
    report(globals, "mirror.pause", "paused", args, &args.open(client).pause().await?)
}

pub(super) async fn resume(
    globals: &Globals,
    client: &Client,
    args: &Named,
) -> Result<(), Failure> {
    report(globals, "mirror.resume", "resumed", args, &args.open(client).resume().await?)
}

pub(super) async fn delete(
    globals: &Globals,
    client: &Client,
    args: &Named,
) -> Result<(), Failure> {
    let mut topics = args.open(client).dry_run(true).delete().await?;
    if !args.dry_run {
        let effect = match topics.len() as u64 {
            0 => "so its source can no longer rejoin".to_owned(),
            count => format!("and leaves {} read-only", plural(count, "unpromoted topic")),
        };
        confirm(globals, &format!("this deletes mirror {}, {effect}", args.name))?;
        topics = args.open(client).delete().await?;
        if topics.is_empty() {
            warn(globals.color(), "the mirror's source can no longer rejoin this cluster");
        }
    }
    report(globals, "mirror.delete", "deleted", args, &topics)
}

fn report(
    globals: &Globals,
    kind: &'static str,
    done: &str,
    args: &Named,
    topics: &[TopicName],
) -> Result<(), Failure> {
    let Named { name, dry_run } = args;
    let verb = if *dry_run { "would be" } else { "is" };
    let verdict = format!(
        "mirror {name} with {} {verb} {done}",
        plural(topics.len() as u64, "unpromoted topic")
    );
    let item = json!({"name": name, "dry_run": dry_run, "topics": Vec::from_iter(topics.iter().map(TopicName::as_str))});
    globals.output().item(kind, &item, |_| Page::new().verdict(true, verdict))?;
    Ok(())
}
