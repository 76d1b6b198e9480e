//! `tidelog cluster finalize-upgrade`: raises the cluster's feature level.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tidelog_client::admin::{BrokerDescription, ClusterDescription, Finalized};
use tidelog_terminal::connection::connect;
use tidelog_terminal::{Column, Failure, Globals, Page, confirm, ids, warn};
use tidelog_types::{BrokerId, FeatureLevel, FeatureLevels};

/// Arguments of `cluster finalize-upgrade`.
#[derive(Args, Debug)]
pub struct FinalizeUpgradeArgs {
    /// Feature level (like Kafka's metadata.version) to raise the cluster to; the default is the
    /// highest that all brokers support
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    level: Option<u32>,
    /// Brokers that are stopped and will not run the old version again, if a cluster with data from
    /// before 0.2.0 waits for them
    #[arg(long, value_name = "IDS", value_delimiter = ',', conflicts_with = "level")]
    without: Vec<u32>,
    /// Show the features that would be enabled without changing anything
    #[arg(long)]
    dry_run: bool,
}

const FEATURES: &[Column] =
    &[Column::number("LEVEL"), Column::text("FEATURE"), Column::text("ALLOWS")];

#[derive(Debug, Serialize)]
struct Upgrade {
    dry_run: bool,
    previous_level: u32,
    level: u32,
    features: Vec<FeatureView>,
    /// The brokers that must be upgraded before the feature level can go higher. The other brokers
    /// already support a higher level.
    behind: Vec<u32>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct FeatureView {
    level: u32,
    name: String,
    allows: String,
}

/// Runs `cluster finalize-upgrade`.
pub async fn run(globals: &Globals, args: &FinalizeUpgradeArgs) -> Result<ExitCode, Failure> {
    let client = connect(globals).await?;
    let admin = client.admin();
    let lost = Vec::from_iter(args.without.iter().copied().map(BrokerId));
    if !lost.is_empty() {
        refuse_older_broker(&admin.cluster().await?)?;
    }
    let plan = match lost[..] {
        [] => admin.check_finalize(args.level.map(FeatureLevel)).await?,
        _ => admin.check_finalize_without(&lost).await?,
    };
    let behind = behind(&admin.cluster().await?, plan.level);
    let upgrade = Upgrade::new(args.dry_run, plan, behind);
    upgrade.warnings.iter().for_each(|warning| warn(globals.color(), warning));
    if !args.dry_run && upgrade.is_change() {
        confirm(globals, &upgrade.consequence(&args.without))?;
        match lost[..] {
            // Request the level that the user confirmed, even if a higher one is possible by now.
            [] => admin.finalize_upgrade(Some(FeatureLevel(upgrade.level))).await?,
            _ => admin.finalize_upgrade_without(&lost).await?,
        };
    }
    globals.output().item("cluster.finalize-upgrade", &upgrade, |_| upgrade.page())?;
    Ok(ExitCode::SUCCESS)
}

/// Fails if a broker runs an older release. It could get the request, and would ignore `--without`.
fn refuse_older_broker(cluster: &ClusterDescription) -> Result<(), Failure> {
    let is_older = |broker: &&BrokerDescription| broker.alive && levels(broker).is_older_release();
    match cluster.brokers.iter().find(is_older) {
        Some(broker) if cluster.feature_level < FeatureLevel::SERVES_FROM => {
            let failure = Failure::new(format!("broker {} is running an older version", broker.id));
            Err(failure.next_step("stop it, or start it with this version"))
        }
        _ => Ok(()),
    }
}

fn levels(broker: &BrokerDescription) -> FeatureLevels {
    broker.software.as_ref().map_or(FeatureLevels::UNREPORTED, |software| software.levels)
}

/// Returns the brokers that support no feature level above `level`, and so keep the cluster from
/// going higher. Returns an empty list if that is true of every broker.
fn behind(cluster: &ClusterDescription, level: FeatureLevel) -> Vec<u32> {
    if cluster.brokers.iter().all(|broker| levels(broker).max <= level) {
        return Vec::new();
    }
    let behind = cluster.brokers.iter().filter(|broker| levels(broker).max <= level);
    behind.map(|broker| broker.id.0).collect()
}

impl Upgrade {
    fn new(dry_run: bool, plan: Finalized, behind: Vec<u32>) -> Self {
        let features = plan.features.into_iter().map(|feature| FeatureView {
            level: feature.level.0,
            name: feature.name,
            allows: feature.allows,
        });
        Self {
            dry_run,
            previous_level: plan.previous.0,
            level: plan.level.0,
            features: features.collect(),
            warnings: plan.warnings,
            behind,
        }
    }

    const fn is_change(&self) -> bool {
        self.level != self.previous_level
    }

    fn consequence(&self, lost: &[u32]) -> String {
        let (from, to) = (self.previous_level, self.level);
        let names: Vec<&str> = self.features.iter().map(|feature| feature.name.as_str()).collect();
        let allows = match names.is_empty() {
            true => String::new(),
            false => format!(" ({})", names.join(", ")),
        };
        let lost = match lost {
            [] => String::new(),
            _ => format!("; keep these brokers stopped until they are upgraded: {}", ids(lost)),
        };
        format!(
            "this raises the feature level from {from} to {to}{allows} and cannot be undone: \
             brokers can no longer run a version that does not support level {to}{lost}"
        )
    }

    fn page(&self) -> Page {
        let (from, to) = (self.previous_level, self.level);
        if !self.is_change() {
            let sentence = format!("the cluster stays at feature level {to}");
            let page = Page::new().verdict(true, sentence);
            return match self.behind.is_empty() {
                true => page,
                false => page.sentence(format!(
                    "to go higher, first upgrade these brokers: {}",
                    ids(&self.behind)
                )),
            };
        }
        let verb = if self.dry_run { "would raise" } else { "raised" };
        let sentence = format!("{verb} the feature level from {from} to {to}");
        let rows = self
            .features
            .iter()
            .map(|one| vec![one.level.to_string(), one.name.clone(), one.allows.clone()]);
        let page = Page::new().sentence(sentence).table(FEATURES, rows);
        match self.dry_run {
            true => page.sentence(format!(
                "this cannot be undone: brokers could no longer run a version that does not \
                 support level {to}"
            )),
            false => page,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upgrade(previous_level: u32, level: u32) -> Upgrade {
        let feature = |level: u32| FeatureView {
            level,
            name: format!("f{level}"),
            allows: "something".to_owned(),
        };
        let features = (previous_level + 1..=level).map(feature).collect();
        Upgrade {
            warnings: Vec::new(),
            dry_run: true,
            previous_level,
            level,
            features,
            behind: Vec::new(),
        }
    }

    #[test]
    fn the_prompt_names_the_levels_and_features_and_warns_that_it_is_irreversible() {
        let text = upgrade(1, 3).consequence(&[]);
        assert!(text.contains("from 1 to 3 (f2, f3) and cannot be undone"), "{text}");
        assert!(upgrade(1, 3).is_change() && !upgrade(3, 3).is_change());
    }
}
