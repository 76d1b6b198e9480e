//! `tidelog mirror rejoin`.

use serde_json::json;
use tidelog_client::Client;
use tidelog_client::mirrors::{Mirror, Rejoin};
use tidelog_terminal::{Failure, Globals, Page, Waiting, confirm, note_differences, plural, warn};
use tidelog_types::inventory::Path;

use super::args::{RejoinArgs, Selection};
use super::recopy::Verdicts;

pub(super) async fn run(
    globals: &Globals,
    client: &Client,
    args: &RejoinArgs,
) -> Result<(), Failure> {
    let named = &args.selection.mirror;
    let mirror = named.open(client);
    let preview = rejoin(&mirror.clone().dry_run(true), &args.selection).await?;
    preview.warnings.iter().for_each(|warning| warn(globals.color(), warning));
    note_differences(globals.color(), Path::Rejoin);
    let mut result = preview.clone();
    if !named.dry_run {
        confirm(globals, &effect(args, &preview))?;
        result = rejoin(&mirror, &args.selection).await?;
        result
            .warnings
            .iter()
            .filter(|warning| !preview.warnings.contains(warning))
            .for_each(|warning| warn(globals.color(), warning));
    }
    let mut verdicts = Verdicts::new(&result.topics, args.recopy);
    if !named.dry_run {
        verdicts.apply(client).await?;
    }
    let mut page = verdicts.add_to(Page::new(), globals);
    if named.dry_run {
        page = page.sentence("this was a dry run: nothing was changed");
    }
    let item = json!({"name": named.name, "dry_run": named.dry_run, "topics": verdicts.to_json(), "warnings": result.warnings});
    globals.output().item("mirror.rejoin", &item, |_| page)?;
    verdicts.check("rejoin")
}

fn effect(args: &RejoinArgs, preview: &Rejoin) -> String {
    let count = plural(preview.topics.len() as u64, "topic");
    let effect = format!("this makes {count} read-only to follow {}", args.selection.mirror.name);
    match args.recopy {
        true => format!("{effect}, and {}", Verdicts::new(&preview.topics, true).effect()),
        false => effect,
    }
}

async fn rejoin(mirror: &Mirror, selection: &Selection) -> Result<Rejoin, Failure> {
    let mut waiting = Waiting::new(selection.wait);
    loop {
        let rejoin = mirror.rejoin(&selection.topics).await?;
        match rejoin.waiting_for.clone() {
            Some(reason) => waiting.pause(reason).await?,
            None => return Ok(rejoin),
        }
    }
}
