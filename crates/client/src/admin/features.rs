//! Finalizes a rolling upgrade by raising the cluster's feature level, which is like Kafka's
//! `metadata.version`.

use futures_util::FutureExt;
use tidelog_proto::v1;
use tidelog_types::{BrokerId, FeatureLevel};

use super::Admin;
use crate::Error;

/// The result of raising the cluster's feature level. After a dry run, it describes the change that
/// would be made.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finalized {
    /// The feature level before the change.
    pub previous: FeatureLevel,
    /// The feature level after the change.
    pub level: FeatureLevel,
    /// The features that the change enables, ordered by level.
    pub features: Vec<FeatureDescription>,
    /// The stored configs that start to have an effect at the new level.
    pub warnings: Vec<String>,
}

/// A feature that becomes available at a certain feature level (like Kafka's `metadata.version`).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureDescription {
    /// The level that enables the feature.
    pub level: FeatureLevel,
    /// The feature's short name.
    pub name: String,
    /// A one-line description of the feature.
    pub allows: String,
}

impl Admin {
    /// Raises the cluster's feature level to `level`, or with `None` to the highest level that all
    /// brokers support. This is irreversible: brokers can no longer be downgraded to a version that
    /// lacks the level.
    ///
    /// # Errors
    /// If a broker does not support the level, the level is below the current one, or no broker can
    /// serve the request.
    pub async fn finalize_upgrade(&self, level: Option<FeatureLevel>) -> Result<Finalized, Error> {
        self.request_finalize(level, &[], false).await
    }

    /// Returns what [`Admin::finalize_upgrade`] would change, without changing it.
    ///
    /// # Errors
    /// The same as [`Admin::finalize_upgrade`].
    pub async fn check_finalize(&self, level: Option<FeatureLevel>) -> Result<Finalized, Error> {
        self.request_finalize(level, &[], true).await
    }

    /// Raises a cluster with the data of an older release to the lowest level that serves, without
    /// waiting for the `lost` brokers. Those can then return only with the new version.
    ///
    /// # Errors
    /// If one of `lost` is running, another broker has not started with the new version, or the
    /// cluster serves already.
    pub async fn finalize_upgrade_without(&self, lost: &[BrokerId]) -> Result<Finalized, Error> {
        self.request_finalize(None, lost, false).await
    }

    /// Returns what [`Admin::finalize_upgrade_without`] would change, without changing it.
    ///
    /// # Errors
    /// The same as [`Admin::finalize_upgrade_without`].
    pub async fn check_finalize_without(&self, lost: &[BrokerId]) -> Result<Finalized, Error> {
        self.request_finalize(None, lost, true).await
    }

    async fn request_finalize(
        &self,
        level: Option<FeatureLevel>,
        lost: &[BrokerId],
        validate_only: bool,
    ) -> Result<Finalized, Error> {
        let level = level.map_or(0, |level| level.0);
        let response = self.change(|mut client, timeout_ms| {
            let without_broker_ids = lost.iter().map(|broker| broker.0).collect();
            let request =
                v1::FinalizeUpgradeRequest { level, validate_only, timeout_ms, without_broker_ids };
            async move { client.finalize_upgrade(request).await }.boxed()
        });
        let response = response.await?;
        let features = response.features.into_iter().map(|feature| FeatureDescription {
            level: FeatureLevel(feature.level),
            name: feature.name,
            allows: feature.allows,
        });
        Ok(Finalized {
            previous: FeatureLevel(response.previous_level),
            level: FeatureLevel(response.level),
            features: features.collect(),
            warnings: response.warnings,
        })
    }
}
