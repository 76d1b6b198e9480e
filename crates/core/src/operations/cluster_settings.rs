//! `DescribeClusterSettings` and `AlterClusterSettings`: the settings that change without a restart.

use tidelog_metadata::{BalancerMode, ClusterSetting, Command, Machine};
use tidelog_proto::v1::{
    self, AlterClusterSettingsRequest, AlterClusterSettingsResponse, ConfigValue,
    DescribeClusterSettingsRequest, DescribeClusterSettingsResponse, Error,
};
use tidelog_text::{format_millis, parse_duration, parse_size};
use tidelog_types::ErrorCode;
use tracing::info;

use crate::Session;
use crate::auth::{Operation, Resource};
use crate::cluster::rejected;
use crate::config::ByteSize;
use crate::controller::balancer::Policy;
use crate::request::{admin_deadline, at_most};

/// The names of the balancer's modes, by their values.
pub(super) const MODES: [&str; 3] = ["off", "on", "paused"];

/// The most changes in one request.
const CHANGES_MAX: usize = 64;

impl Session {
    pub(crate) async fn handle_describe_cluster_settings(
        &self,
        _: DescribeClusterSettingsRequest,
    ) -> Result<DescribeClusterSettingsResponse, Error> {
        self.authorize(Operation::DescribeConfigs, Resource::Cluster)?;
        let cluster = self.core.cluster()?;
        cluster.refresh().await?;
        Ok(DescribeClusterSettingsResponse { settings: self.cluster_settings(&cluster.machine()) })
    }

    pub(crate) async fn handle_alter_cluster_settings(
        &self,
        request: AlterClusterSettingsRequest,
    ) -> Result<AlterClusterSettingsResponse, Error> {
        self.authorize(Operation::AlterConfigs, Resource::Cluster)?;
        at_most(request.settings.len(), CHANGES_MAX, "settings")?;
        let deadline = admin_deadline(request.timeout_ms)?;
        let changes = request.settings.iter().map(parse_change).collect::<Result<_, _>>();
        let changes = changes.map_err(|problem| Error::new(ErrorCode::InvalidConfig, problem))?;
        let command = Command::SetClusterSettings { changes };
        let cluster = self.core.cluster()?;
        cluster.catch_up(deadline).await?;
        // The metadata log also stores rejected commands, so check this one first.
        let (_, changed) =
            cluster.machine().preview(&command, self.core.now()).map_err(rejected)?;
        if !request.validate_only {
            cluster.propose(&command, deadline).await?;
            for ConfigValue { name, value } in &request.settings {
                info!(name, value, "changed a cluster setting");
            }
        }
        Ok(AlterClusterSettingsResponse { settings: self.cluster_settings(&changed) })
    }

    fn cluster_settings(&self, machine: &Machine) -> Vec<v1::ClusterSetting> {
        let describe = |setting: ClusterSetting| {
            let (value, source) = Policy::lookup(machine, &self.core.config, setting);
            let (name, value) = (setting.name().to_owned(), show(setting, value));
            v1::ClusterSetting { name, value, source: source.to_owned() }
        };
        ClusterSetting::ALL.map(describe).into()
    }
}

fn parse_change(change: &ConfigValue) -> Result<(ClusterSetting, Option<u64>), String> {
    let ConfigValue { name, value } = change;
    let Some(setting) = ClusterSetting::ALL.into_iter().find(|it| it.name() == name) else {
        let names = ClusterSetting::ALL.map(ClusterSetting::name).join(", ");
        return Err(format!("{name:.100} is not a cluster setting: use {names}"));
    };
    // Without a stored mode, the balancer is off, as in a cluster that was just upgraded.
    let default = (setting == ClusterSetting::Mode).then_some(BalancerMode::On as u64);
    let Some(text) = value else { return Ok((setting, default)) };
    let value = parse(setting, text).filter(|value| setting.range().contains(value));
    value.map(|value| (setting, Some(value))).ok_or_else(|| {
        let (least, most) = setting.range().into_inner();
        let expected = match setting {
            ClusterSetting::Mode => "on, paused or off".to_owned(),
            ClusterSetting::StableFor | ClusterSetting::RebuildAfter => {
                format!("{} to {}, with a unit", show(setting, least), show(setting, most))
            }
            ClusterSetting::MoveRateMax => format!("0B to {}, without /s", show(setting, most)),
            _ => format!("{least} to {most}, without %"),
        };
        format!("{name} = {text:.100} is not allowed: expected {expected}")
    })
}

fn parse(setting: ClusterSetting, text: &str) -> Option<u64> {
    match setting {
        ClusterSetting::Mode => {
            (0..).zip(MODES).find(|(_, mode)| *mode == text).map(|(value, _)| value)
        }
        ClusterSetting::StableFor | ClusterSetting::RebuildAfter => {
            parse_duration(text).ok()?.as_nanos().div_ceil(1_000_000).try_into().ok()
        }
        ClusterSetting::MoveRateMax => parse_size(text).ok(),
        _ => text.parse().ok(),
    }
}

fn show(setting: ClusterSetting, value: u64) -> String {
    match setting {
        ClusterSetting::Mode => MODES[value as usize].to_owned(),
        ClusterSetting::StableFor | ClusterSetting::RebuildAfter => format_millis(value),
        ClusterSetting::MoveRateMax => ByteSize(value).to_string(),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_reads_what_it_shows() {
        for setting in ClusterSetting::ALL {
            for value in [*setting.range().start(), *setting.range().end()] {
                assert_eq!(parse(setting, &show(setting, value)), Some(value), "{setting:?}");
            }
        }
    }

    #[test]
    fn a_reset_of_the_mode_turns_the_balancer_on() {
        let reset = ConfigValue { name: "balancer.mode".to_owned(), value: None };
        assert_eq!(parse_change(&reset), Ok((ClusterSetting::Mode, Some(BalancerMode::On as u64))));
    }

    #[test]
    fn a_bad_change_is_refused_with_what_is_allowed() {
        for (name, text, expected) in [
            ("balancer.mode", "true", "expected on, paused or off"),
            ("balancer.stable_for", "30", "expected 1s to 365d"),
            ("balancer.disk_high_percent", "101", "expected 1 to 100"),
            ("replicas.move_rate_max", "-1", "expected 0B to 10GiB"),
            ("retention.ms", "1d", "is not a cluster setting: use balancer.mode, "),
        ] {
            let change = ConfigValue { name: name.to_owned(), value: Some(text.to_owned()) };
            let problem = parse_change(&change).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
