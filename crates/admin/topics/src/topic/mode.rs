//! `tidelog topic mode`.

use std::process::ExitCode;

use serde_json::json;
use tidelog_client::preview::ChangeSet;
use tidelog_terminal::connection::write_mode::set;
use tidelog_terminal::connection::{Risks, connect};
use tidelog_terminal::{Failure, Globals, Outcomes, Page, confirm};

use super::args::ModeArgs;
use super::load::describe;
use super::selector::{resolve, single, summarize};

/// Runs `topic mode`.
pub async fn run(globals: &Globals, args: &ModeArgs) -> Result<ExitCode, Failure> {
    let (client, read_only) = (connect(globals).await?, args.read_only);
    let topics = resolve(&client, &args.topics, false).await?;
    let is_single = single(&args.topics).is_some();
    if !is_single {
        // Change no topic if another one is missing.
        describe(&client, &topics).await?.into_iter().try_for_each(|(_, topic)| topic.map(drop))?;
    }
    if read_only {
        confirm(globals, &format!("this makes every write to {} fail", summarize(&topics)))?;
    } else {
        let mut changes = ChangeSet::default();
        topics.iter().for_each(|topic| _ = changes.make_writable(topic));
        let risks = Risks::of(&client, &changes).await?;
        risks.warn(globals);
        match is_single {
            true => risks.confirm(globals)?,
            false => confirm(globals, &format!("this makes {} writable", summarize(&topics)))?,
        }
    }
    let mode = if read_only { "read-only" } else { "writable" };
    let (mut outcomes, mut items, mut page) = (Outcomes::default(), Vec::new(), Page::new());
    for topic in &topics {
        if outcomes.record(set(&client, topic, read_only).await).is_some() {
            items.push(json!({"topic": topic.as_str(), "mode": mode}));
            page = page.verdict(true, format!("{topic} is {mode}"));
        }
    }
    match &items[..] {
        [] => {}
        [item] if is_single => globals.output().item("topic.mode", item, |_| page)?,
        _ => globals.output().items("topic.modes", &items, |_| page)?,
    }
    outcomes.finish()
}
