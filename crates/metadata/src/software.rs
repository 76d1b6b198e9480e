//! The software version that a broker registers, and its encoding.
//!
//! ```text
//! encoded as the broker's last address:
//!   listener "software" | host "version commit level_min level_max" | port 1
//! ```
//!
//! The version is encoded as a fake address for compatibility with old builds that predate feature
//! levels. An old build treats the entry as one more address, and preserves it in snapshots. When a
//! broker is downgraded to an old build and registers again, it replaces all its addresses, which
//! drops its outdated entry. The recorded versions are therefore correct with any mix of builds.

use tidelog_state::codec::{DecodeError, Reader, Writer};
use tidelog_types::{FeatureLevel, FeatureLevels};

use crate::Address;

/// The listener name of the fake address that carries a broker's software version. No real listener
/// uses it.
const LISTENER: &str = "software";

/// The port of the fake address. It is not 0, because older builds reject an address with port 0.
const PORT: u16 = 1;

/// The maximum length of the version and of the Git commit, so that both fit in the host field of
/// the fake address.
const WORD_BYTES_MAX: usize = 64;

/// The build that a broker runs.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
// Displayed as `tidelog 0.1.0 (4f2a)`.
#[display("tidelog {version} ({commit})")]
pub struct Software {
    version: String,
    commit: String,
    /// The feature levels that the build supports.
    pub levels: FeatureLevels,
}

/// Stores a broker's software as its last address.
pub(crate) struct SoftwareAsAddress;

impl SoftwareAsAddress {
    pub(crate) fn write(writer: &mut Writer, addresses: &[Address], software: &Option<Software>) {
        let software = software.as_ref().map(Software::to_address);
        writer.list(Vec::from_iter(addresses.iter().chain(&software)).into_iter());
    }

    pub(crate) fn read(
        reader: &mut Reader<'_>,
    ) -> Result<(Vec<Address>, Option<Software>), DecodeError> {
        let mut addresses: Vec<Address> = reader.read()?;
        // If the last address doesn't parse as a version, keep it as an ordinary address, as older
        // builds do.
        let software = addresses.last().and_then(Software::from_address);
        addresses.pop_if(|_| software.is_some());
        Ok((addresses, software))
    }
}

impl Software {
    /// Describes a build. The version and commit are each reduced to at most 64 visible ASCII
    /// characters, or to `unknown` if none remain.
    #[must_use]
    pub fn new(version: &str, commit: &str, levels: FeatureLevels) -> Self {
        Self { version: word(version), commit: word(commit), levels }
    }

    /// The Tidelog version.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.version
    }

    /// The Git commit of the build.
    #[must_use]
    pub fn commit(&self) -> &str {
        &self.commit
    }

    pub(crate) fn to_address(&self) -> Address {
        let Self { version, commit, levels: FeatureLevels { min, max } } = self;
        let host = format!("{version} {commit} {min} {max}");
        Address { listener: LISTENER.to_owned(), host, port: PORT }
    }

    pub(crate) fn from_address(address: &Address) -> Option<Self> {
        if address.listener != LISTENER || address.port != PORT {
            return None;
        }
        let mut words = address.host.split(' ');
        let (version, commit) = (words.next()?, words.next()?);
        let mut level = || words.next()?.parse().ok().map(FeatureLevel);
        let levels = FeatureLevels { min: level()?, max: level()? };
        let software = Self::new(version, commit, levels);
        // Accept only the canonical form, so that decoding and encoding again gives the same bytes.
        let is_same = software.to_address() == *address;
        is_same.then_some(software)
    }
}

fn word(text: &str) -> String {
    let shown = text.chars().filter(char::is_ascii_graphic).take(WORD_BYTES_MAX);
    let word: String = shown.collect();
    if word.is_empty() { "unknown".to_owned() } else { word }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_canonical_address_decodes_as_software() {
        let levels = FeatureLevels { min: FeatureLevel(1), max: FeatureLevel(2) };
        let software = Software::new("0.1.0", "4f2a\n b", levels);
        let address = software.to_address();
        assert_eq!(address.host, "0.1.0 4f2ab 1 2");
        assert_eq!(Software::from_address(&address), Some(software));
        let other = |listener: &str, host: &str, port| {
            let (listener, host) = (listener.to_owned(), host.to_owned());
            Software::from_address(&Address { listener, host, port })
        };
        assert_eq!(other("client", "0.1.0 4f2a 1 2", 1), None);
        assert_eq!(other("software", "0.1.0 4f2a 1 2", 2), None);
        for host in ["", "0.1.0", "0.1.0 4f2a 1", "0.1.0 4f2a 1 x", "0.1.0  1 2", "0.1.0 a 01 2"] {
            assert_eq!(other("software", host, 1), None, "{host}");
        }
    }

    #[test]
    fn an_invalid_version_is_truncated_or_unknown() {
        let software = Software::new(" ", &"c".repeat(100), FeatureLevels::UNREPORTED);
        assert_eq!((software.version(), software.commit().len()), ("unknown", 64));
    }
}
