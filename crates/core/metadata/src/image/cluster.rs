//! Broker and controller registrations; the counterpart of Kafka's `ClusterImage`.

use std::collections::BTreeMap;

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

/// An advertised endpoint of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The listener name, such as `PLAINTEXT`.
    pub name: String,
    /// The listener's host name or IP address.
    pub host: String,
    /// The listener's TCP port.
    pub port: u16,
    /// The security protocol id: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// The range of a feature's levels that a node supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionRange {
    /// The lowest supported level.
    pub min: i16,
    /// The highest supported level.
    pub max: i16,
}

/// The registration of a broker, with its fencing and shutdown state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// The broker's node id.
    pub id: BrokerId,
    /// The broker epoch, which is the metadata log offset of the registration. Each new incarnation
    /// of the broker gets a higher epoch.
    pub epoch: i64,
    /// The incarnation id, which is random for each start of the process.
    pub incarnation: Uuid,
    /// The advertised listeners, in the order in which the broker registered them.
    pub listeners: Vec<Listener>,
    /// The range of levels that the broker supports for each feature, by feature name.
    pub features: BTreeMap<String, VersionRange>,
    /// The broker's rack (`broker.rack`), if it has one.
    pub rack: Option<String>,
    /// Whether the broker is fenced. A fenced broker cannot lead a partition or join an ISR.
    pub fenced: bool,
    /// Whether the broker has begun a controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// Whether the broker registered in ZooKeeper mode during a migration. Ottla keeps this flag
    /// only to write it back to snapshots.
    pub is_migrating_zk_broker: bool,
    /// The ids of the broker's online log directories.
    pub log_dirs: Vec<Uuid>,
    /// The log directories that accept no new replicas; `None` until the broker reports them.
    pub cordoned_dirs: Option<Vec<Uuid>>,
}

/// The registration of a controller (KIP-919).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerRegistration {
    /// The controller's node id.
    pub id: BrokerId,
    /// The incarnation id, which is random for each start of the process.
    pub incarnation: Uuid,
    /// Whether the controller was ready for a ZooKeeper migration. Ottla keeps this flag only to
    /// write it back to snapshots.
    pub zk_migration_ready: bool,
    /// The advertised listeners, in the order in which the controller registered them.
    pub listeners: Vec<Listener>,
    /// The range of levels that the controller supports for each feature, by feature name.
    pub features: BTreeMap<String, VersionRange>,
}

impl BrokerRegistration {
    /// The listener with this name.
    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.name == name)
    }

    /// Whether the broker may become a leader: it is neither fenced nor in controlled shutdown.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }
}
