//! Validates `-g`, `--instance` and `--from`, and configures a group consumer from them.

use tidelog_client::{Client, ConsumerBuilder, StartPolicy};
use tidelog_terminal::names::{group_name, instance_id};
use tidelog_terminal::{Failure, Zone};
use tidelog_text::positions::From;
use tidelog_types::{GroupName, InstanceId};

use super::args::ConsumeArgs;

/// The group to join, and this member's settings.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) group: GroupName,
    instance: Option<InstanceId>,
    start: StartPolicy,
}

impl Membership {
    /// Reads the settings from `args`, or returns `None` if `-g` is not set.
    ///
    /// # Errors
    /// If the options conflict, or an ID is invalid.
    pub(super) fn of(args: &ConsumeArgs, zone: Zone) -> Result<Option<Self>, Failure> {
        let Some(group) = &args.group else {
            return match args.instance {
                Some(_) => Err(Failure::usage("--instance requires a consumer group")
                    .next_step("name the group with -g")),
                None => Ok(None),
            };
        };
        if !args.partitions.is_empty() {
            return Err(Failure::usage(
                "--partition cannot be used with --group, because the group assigns the partitions",
            )
            .next_step("omit either --partition or --group"));
        }
        Ok(Some(Self {
            group: group_name(group)?,
            instance: args.instance.as_deref().map(instance_id).transpose()?,
            start: start(&args.from, zone)?,
        }))
    }

    /// Returns a consumer builder with these settings.
    pub(super) fn consumer(&self, client: &Client, args: &ConsumeArgs) -> ConsumerBuilder {
        let builder = client.consumer(self.group.as_str());
        let builder = builder.topics(args.topics.iter().cloned()).start(self.start);
        match &self.instance {
            Some(instance) => builder.instance_id(instance.as_str()),
            None => builder,
        }
    }
}

/// Returns the start policy for partitions without a committed offset.
fn start(from: &From, zone: Zone) -> Result<StartPolicy, Failure> {
    let offset = match from {
        From::Start => return Ok(StartPolicy::Earliest),
        From::End => return Ok(StartPolicy::Latest),
        From::Time(moment) => return Ok(StartPolicy::Timestamp(zone.resolve(moment)?)),
        From::Offset(offset) => offset.to_string(),
        From::Last(count) => format!("-{count}"),
    };
    let problem = format!(
        "--from {offset} cannot be used with --group, which only supports start, end or @TIME"
    );
    Err(Failure::usage(problem).next_step("to reset a group's offsets, use `tidelog group seek`"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use tidelog_types::Timestamp;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: ConsumeArgs,
    }

    fn membership(words: &str) -> Result<Option<Membership>, String> {
        let line = Line::parse_from(["consume"].into_iter().chain(words.split(' ')));
        Membership::of(&line.args, Zone::Utc).map_err(|failure| failure.to_string())
    }

    #[test]
    fn from_is_the_start_policy_of_a_group() {
        let start = |words: &str| membership(words).unwrap().unwrap().start;
        assert_eq!(start("orders -g billing"), StartPolicy::Earliest);
        assert_eq!(start("orders -g billing --from-beginning"), StartPolicy::Earliest);
        assert!(
            Line::try_parse_from(["consume", "t", "--from-beginning", "--from", "end"]).is_err()
        );
        assert_eq!(start("orders -g billing --from end"), StartPolicy::Latest);
        let time = StartPolicy::Timestamp(Timestamp(1_700_000_000_123));
        assert_eq!(start("orders -g billing --from @1700000000123 -n 3 --until end"), time);
        let member = membership("orders -g billing --instance a").unwrap().unwrap();
        assert_eq!(member.group.as_str(), "billing");
        assert_eq!(member.instance.unwrap().as_str(), "a");
        assert!(membership("orders --from 5 -p 0,1").unwrap().is_none());
    }

    #[test]
    fn conflicting_options_give_a_one_line_error() {
        let long = "x".repeat(256);
        for (words, expected) in [
            ("orders --instance a", "name the group with -g"),
            ("orders -g billing -p 0", "--partition cannot be used with --group"),
            ("orders -g billing --from 5", "--from 5 cannot be used with --group"),
            ("orders -g billing --from -5", "--from -5 cannot be used with --group"),
            (&format!("orders -g {long}"), "INVALID_GROUP_ID"),
            (&format!("orders -g billing --instance {long}"), "instance id has 256 bytes"),
        ] {
            let error = membership(words).unwrap_err();
            assert!(error.contains(expected) && !error.contains('\n'), "{words}: {error}");
        }
    }
}
