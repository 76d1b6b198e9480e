//! Compares this broker's feature levels with those of its cluster and of the other initial brokers.

use tidelog_metadata::check_levels;
use tidelog_raft::PeerIdentity;
use tidelog_types::FeatureLevel;

use super::handshake::Handshake;
use crate::config::Config;
use crate::operations::raise::SERVES_FROM;
use crate::startup_error::FormationError;

/// Fails if this broker does not support the cluster's feature level. Such a broker could not read
/// what the other brokers write.
pub(super) fn check_feature_level<'a>(
    config: &Config,
    handshake: &Handshake,
    others: impl IntoIterator<Item = &'a PeerIdentity>,
) -> Result<(), FormationError> {
    let check = |other: &PeerIdentity| {
        let Some(level) = other.feature_level else { return Ok(()) };
        check_levels(level, handshake.levels(), config.broker())?;
        check_not_serving_below(level, other)
    };
    others.into_iter().try_for_each(check).map_err(FormationError::Refused)
}

/// Fails if `other` runs an older release below [`SERVES_FROM`]. This broker would be held beside it,
/// and each further step of a rolling upgrade would take more partitions offline.
fn check_not_serving_below(level: FeatureLevel, other: &PeerIdentity) -> Result<(), String> {
    if level >= SERVES_FROM || !other.levels.is_older_release() {
        return Ok(());
    }
    Err(format!(
        "broker {} runs an older release at feature level {level}, but a rolling upgrade needs level \
         {SERVES_FROM}: stop all brokers and then start them with this version, or first roll to 0.2.0 \
         and run `tidelog cluster finalize-upgrade`",
        other.broker
    ))
}

/// The highest feature level that all initial brokers support, or `None` until all have responded.
///
/// # Errors
/// When they have no level in common at which this broker serves.
pub(super) fn initial_feature_level(
    config: &Config,
    handshake: &Handshake,
) -> Result<Option<FeatureLevel>, String> {
    let said = config.initial_brokers.iter().map(|one| handshake.heard(one.id));
    let Some(said) = said.collect::<Option<Vec<_>>>() else { return Ok(None) };
    let newest = said.iter().map(|levels| levels.max).min().unwrap_or_default();
    if newest >= SERVES_FROM && said.iter().all(|levels| levels.contains(newest)) {
        return Ok(Some(newest));
    }
    let each = config.initial_brokers.iter().zip(said);
    let each: Vec<_> = each.map(|(one, levels)| format!("broker {} {levels}", one.id)).collect();
    Err(format!(
        "the initial brokers have no feature level from {SERVES_FROM} on in common: {}: run compatible versions on all of them",
        each.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use tidelog_types::FeatureLevels;

    use super::*;
    use crate::bootstrap::decision::tests::{config, empty};

    fn levels(min: u32, max: u32) -> FeatureLevels {
        FeatureLevels { min: FeatureLevel(min), max: FeatureLevel(max) }
    }

    #[test]
    fn a_cluster_begins_at_the_newest_level_that_all_founders_support() {
        let config = config(1);
        let founding = |mine, two: Option<FeatureLevels>, three: Option<FeatureLevels>| {
            let handshake = Handshake::new(&config, mine, None);
            for (id, said) in [(2, two), (3, three)] {
                let said = said.map(|levels| PeerIdentity { levels, ..empty(id) });
                said.iter().for_each(|said| handshake.hear(said));
            }
            initial_feature_level(&config, &handshake)
        };
        let newest = |level| Ok(Some(FeatureLevel(level)));
        assert_eq!(founding(levels(1, 27), Some(levels(1, 27)), Some(levels(1, 28))), newest(27));
        assert!(founding(levels(1, 27), Some(levels(1, 25)), Some(levels(1, 27))).is_err());
        assert_eq!(founding(levels(1, 27), Some(levels(1, 27)), None), Ok(None));
        let divided =
            founding(levels(28, 29), Some(levels(1, 27)), Some(levels(1, 29))).unwrap_err();
        assert!(
            divided.contains("broker 1 28 to 29, broker 2 1 to 27, broker 3 1 to 29"),
            "{divided}"
        );
    }

    #[test]
    fn a_broker_that_does_not_support_the_level_of_its_cluster_is_refused() {
        let config = config(1);
        let refused = |mine, level: Option<u32>| {
            let handshake = Handshake::new(&config, mine, None);
            let other = PeerIdentity { feature_level: level.map(FeatureLevel), ..empty(2) };
            check_feature_level(&config, &handshake, [&empty(3), &other])
                .map_err(|err| err.to_string())
        };
        assert_eq!(refused(levels(1, 27), Some(27)), Ok(()));
        assert_eq!(refused(levels(28, 29), None), Ok(()));
        let too_old = refused(levels(1, 27), Some(28)).unwrap_err();
        assert_eq!(
            too_old,
            "the cluster is at feature level 28, but broker 1 supports 1 to 27: start it with a newer \
             version of tidelog"
        );
        let too_new = refused(levels(27, 28), Some(26)).unwrap_err();
        assert!(
            too_new.contains("at feature level 26, but broker 1 supports 27 to 28"),
            "{too_new}"
        );
        assert!(too_new.contains("finalize-upgrade"), "{too_new}");
    }

    #[test]
    fn a_roll_is_refused_only_beside_an_older_release_below_the_level_that_serves() {
        let check = |level, max| {
            let other = PeerIdentity { levels: levels(1, max), ..empty(2) };
            check_not_serving_below(FeatureLevel(level), &other)
        };
        assert!(check(25, 26).unwrap_err().contains("stop all brokers"));
        assert!(check(5, 5).is_err() && check(26, 26).is_ok() && check(5, 27).is_ok());
    }
}
