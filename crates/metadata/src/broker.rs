//! Brokers as the metadata records them.

use tidelog_types::{BrokerId, FeatureLevels, Incarnation, NodeId};

use crate::Software;
use crate::address::Address;

/// The maximum number of brokers in a cluster.
pub const BROKERS_MAX: usize = 1_000;

/// The highest broker id. Kafka's broker ids are signed 32-bit integers.
pub const BROKER_ID_MAX: u32 = 2_147_483_647;

/// The maximum number of listeners per broker.
pub const LISTENERS_MAX: usize = 16;

/// The maximum length of a host name (as in DNS) or a listener name, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 255;

/// The maximum length of a rack name, in bytes.
pub const RACK_BYTES_MAX: usize = 255;

/// The information that a broker sends about itself when it registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerSpec {
    /// The broker id.
    pub id: BrokerId,
    /// The broker's incarnation number, as stored in its data directory. The number increases each
    /// time the broker rejoins with an empty disk.
    pub incarnation: Incarnation,
    /// The broker's rack. The replicas of a partition are spread across racks.
    pub rack: Option<String>,
    /// The advertised addresses, one per listener.
    pub addresses: Vec<Address>,
    /// The build that the broker runs. `None` if the build doesn't report it, or if the broker has
    /// not registered yet.
    pub software: Option<Software>,
}

impl BrokerSpec {
    /// The feature levels that the broker supports.
    #[must_use]
    pub fn levels(&self) -> FeatureLevels {
        levels(self.software.as_ref())
    }

    /// Returns an error message if this registration is invalid.
    pub(crate) fn problem(&self) -> Option<String> {
        let id = self.id;
        if self.addresses.len() > LISTENERS_MAX {
            let listeners = self.addresses.len();
            return Some(format!(
                "broker {id} has {listeners} listeners, but the limit is {LISTENERS_MAX}"
            ));
        }
        let rack_bytes = self.rack.as_ref().map_or(0, String::len);
        if rack_bytes > RACK_BYTES_MAX {
            return Some(format!(
                "rack name of broker {id} has {rack_bytes} bytes, but the limit is {RACK_BYTES_MAX}"
            ));
        }
        self.addresses.iter().enumerate().find_map(|(n, address)| {
            let Address { listener, host, port } = address;
            let fits = |text: &str| (1..=ADDRESS_BYTES_MAX).contains(&text.len());
            if !fits(listener) || !fits(host) || *port == 0 {
                return Some(format!(
                    "listener {listener:?} of broker {id} has address {:?}, expected a host of 1 \
                     to {ADDRESS_BYTES_MAX} bytes and a port above 0",
                    format!("{host}:{port}")
                ));
            }
            let twice = self.addresses[..n].iter().any(|other| other.listener == *listener);
            twice.then(|| format!("broker {id} has two listeners named {listener:?}"))
        })
    }
}

/// A registered broker. Liveness is not stored here, because each broker tracks it independently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker id.
    pub id: BrokerId,
    /// The broker's current incarnation, which increases each time it rejoins with an empty disk.
    pub incarnation: Incarnation,
    /// The broker's rack.
    pub rack: Option<String>,
    /// The advertised addresses, sorted by listener name. Empty until the broker registers.
    pub addresses: Vec<Address>,
    /// The build that the broker ran when it last registered. `None` before the first registration,
    /// or if the build doesn't report it.
    pub software: Option<Software>,
    /// Whether the broker is draining: its replicas move to other brokers, and it gets no new ones.
    pub is_draining: bool,
    /// The idempotency token of the broker's latest join request. A retry with the same token gets
    /// the same incarnation number instead of a higher one.
    pub(crate) incarnation_token: u128,
}

impl Broker {
    pub(crate) fn new(spec: BrokerSpec) -> Self {
        let mut broker = Self {
            id: spec.id,
            incarnation: spec.incarnation,
            rack: None,
            addresses: Vec::new(),
            software: None,
            is_draining: false,
            incarnation_token: 0,
        };
        broker.describe(spec);
        broker
    }

    /// Whether the broker was admitted to the cluster but has never registered its addresses. This
    /// state is permanent if the cluster assigned the broker's id and the broker crashed before it
    /// stored that id on disk.
    pub(crate) fn is_joining(&self) -> bool {
        self.incarnation_token != 0 && self.addresses.is_empty()
    }

    /// Updates the rack, addresses and software from `spec`. Returns whether anything changed.
    pub(crate) fn describe(&mut self, spec: BrokerSpec) -> bool {
        let BrokerSpec { rack, mut addresses, software, .. } = spec;
        addresses.sort();
        let changed = self.rack != rack || self.addresses != addresses || self.software != software;
        (self.rack, self.addresses, self.software) = (rack, addresses, software);
        changed
    }

    /// The feature levels that the broker supports.
    #[must_use]
    pub fn levels(&self) -> FeatureLevels {
        levels(self.software.as_ref())
    }

    /// Whether the current incarnation was granted to the join request with this token.
    #[must_use]
    pub const fn was_admitted_with(&self, token: u128) -> bool {
        token != 0 && self.incarnation_token == token
    }

    /// The Raft node id of the broker's current incarnation.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        NodeId { broker: self.id, incarnation: self.incarnation }
    }

    /// The advertised address of the named listener.
    #[must_use]
    pub fn address(&self, listener: &str) -> Option<&Address> {
        self.addresses.iter().find(|address| address.listener == listener)
    }
}

fn levels(software: Option<&Software>) -> FeatureLevels {
    software.map_or(FeatureLevels::UNREPORTED, |software| software.levels)
}
