//! Compares this broker's feature levels with those of its cluster and of the other initial brokers.

use tidelog_raft::PeerIdentity;
use tidelog_state::metadata::check_levels;
use tidelog_types::FeatureLevel;

use super::handshake::Handshake;
use crate::config::Config;
use crate::startup_error::FormationError;

/// Fails if this broker does not support the cluster's feature level. Such a broker could not read
/// what the other brokers write.
pub(super) fn check_feature_level<'a>(
    config: &Config,
    handshake: &Handshake,
    others: impl IntoIterator<Item = &'a PeerIdentity>,
) -> Result<(), FormationError> {
    let mut levels = others.into_iter().filter_map(|other| other.feature_level);
    let check = |level| check_levels(level, handshake.levels(), config.broker());
    levels.try_for_each(check).map_err(FormationError::Refused)
}

/// The highest feature level that all initial brokers support, or `None` until all have responded.
///
/// # Errors
/// When they have no level in common.
pub(super) fn initial_feature_level(
    config: &Config,
    handshake: &Handshake,
) -> Result<Option<FeatureLevel>, String> {
    let said = config.initial_brokers.iter().map(|one| handshake.heard(one.id));
    let Some(said) = said.collect::<Option<Vec<_>>>() else { return Ok(None) };
    let newest = said.iter().map(|levels| levels.max).min().unwrap_or_default();
    if said.iter().all(|levels| levels.contains(newest)) {
        return Ok(Some(newest));
    }
    let each = config.initial_brokers.iter().zip(said);
    let each: Vec<_> = each.map(|(one, levels)| format!("broker {} {levels}", one.id)).collect();
    Err(format!(
        "the initial brokers have no feature level in common: {}: run compatible versions on all of them",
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
        assert_eq!(founding(levels(1, 2), Some(levels(1, 2)), Some(levels(1, 3))), newest(2));
        assert_eq!(
            founding(levels(1, 2), Some(FeatureLevels::UNREPORTED), Some(levels(1, 3))),
            newest(1)
        );
        assert_eq!(founding(levels(1, 2), Some(levels(1, 2)), None), Ok(None));
        let divided = founding(levels(3, 4), Some(levels(1, 2)), Some(levels(1, 4))).unwrap_err();
        assert!(divided.contains("broker 1 3 to 4, broker 2 1 to 2, broker 3 1 to 4"), "{divided}");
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
        assert_eq!(refused(levels(1, 2), Some(2)), Ok(()));
        assert_eq!(refused(levels(3, 4), None), Ok(()));
        let too_old = refused(levels(1, 2), Some(3)).unwrap_err();
        assert_eq!(
            too_old,
            "the cluster is at feature level 3, but broker 1 supports 1 to 2: start it with a newer \
             version of tidelog"
        );
        let too_new = refused(levels(2, 3), Some(1)).unwrap_err();
        assert!(too_new.contains("at feature level 1, but broker 1 supports 2 to 3"), "{too_new}");
        assert!(too_new.contains("finalize-upgrade"), "{too_new}");
    }
}
