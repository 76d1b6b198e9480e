//! `tidelog version`: prints the build's version, feature levels and file format versions.

use std::process::ExitCode;

use serde::Serialize;
use tidelog_admin_transfer::backup;
use tidelog_broker::{Format, formats};
use tidelog_terminal::{Column, Failure, Globals, Page, output};
use tidelog_types::{FEATURES, Feature, FeatureLevels};

const KIND: &str = "version";

const FORMATS: &[Column] = &[Column::text("FORMAT"), Column::number("VERSION")];

const LEVELS: &[Column] =
    &[Column::number("LEVEL"), Column::text("FEATURE"), Column::text("ALLOWS")];

#[derive(Debug, Serialize)]
struct Version {
    version: &'static str,
    commit: &'static str,
    feature_levels: Levels,
    formats: Vec<FormatView>,
}

#[derive(Debug, Serialize)]
struct Levels {
    min: u32,
    max: u32,
}

/// The newest version of a format that this build reads and writes. It also reads older ones.
#[derive(Debug, Serialize)]
struct FormatView {
    name: &'static str,
    version: u32,
}

pub(crate) fn run(globals: &Globals) -> Result<ExitCode, Failure> {
    let version = Version::of_this_build();
    globals.output().item(KIND, &version, |_| version.page())?;
    Ok(ExitCode::SUCCESS)
}

/// The commit that this binary was built from, or `unknown`.
pub(crate) const fn commit() -> &'static str {
    env!("TIDELOG_COMMIT")
}

/// Returns the output of `tidelog version -o json`.
pub(crate) fn json() -> Result<Vec<u8>, Failure> {
    output::json(KIND, &Version::of_this_build())
}

impl Version {
    fn of_this_build() -> Self {
        let FeatureLevels { min, max } = FeatureLevels::SUPPORTED;
        let backup = Format { name: "backup", version: backup::VERSION };
        let view = |Format { name, version }| FormatView { name, version };
        Self {
            version: env!("CARGO_PKG_VERSION"),
            commit: commit(),
            feature_levels: Levels { min: min.0, max: max.0 },
            formats: formats().into_iter().chain([backup]).map(view).collect(),
        }
    }

    fn page(&self) -> Page {
        let formats = self.formats.iter();
        let formats = formats.map(|one| vec![one.name.to_owned(), one.version.to_string()]);
        let level = |feature: &Feature| {
            vec![feature.level.to_string(), feature.name.to_owned(), feature.allows.to_owned()]
        };
        Page::new()
            .properties([
                ("version", self.version.to_owned()),
                ("commit", self.commit.to_owned()),
                ("feature levels", FeatureLevels::SUPPORTED.to_string()),
            ])
            .table(LEVELS, FEATURES.iter().map(level))
            .table(FORMATS, formats.collect::<Vec<_>>())
    }
}
