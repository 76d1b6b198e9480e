//! `tidelog topic describe`.

use std::process::ExitCode;

use tidelog_terminal::connection::connect;
use tidelog_terminal::{Failure, Globals, Outcomes, Page};

use super::args::DescribeArgs;
use super::load::describe_with_offsets;
use super::selector::resolve;

/// Describes the given topics. An unknown topic is reported without hiding the others.
pub async fn run(globals: &Globals, args: &DescribeArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let mut outcomes = Outcomes::default();
    let topics =
        describe_with_offsets(&client, &resolve(&client, &args.topics, false).await?).await?;
    let found: Vec<_> = topics.into_iter().filter_map(|(_, it)| outcomes.record(it)).collect();
    if !found.is_empty() {
        globals.output().items("topic.describe", &found, |zone| {
            found.iter().fold(Page::new(), |page, topic| topic.describe(page, zone))
        })?;
    }
    outcomes.finish()
}
