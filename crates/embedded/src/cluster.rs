//! Several nodes with a static controller quorum.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use ottla_server::InitialTopics;

use crate::error::Error;
use crate::nodes::{Nodes, START_TIMEOUT};
use crate::ports::Ports;
use crate::settings::Settings;
use crate::temp_dir::TempDir;

/// The most nodes that are voters, and the highest default replication factor.
const VOTERS_MAX: i32 = 3;

const HOST: &str = "127.0.0.1";

/// The keys that define the nodes, their addresses and their directories.
const MANAGED: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "inter.broker.listener.name",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "process.roles",
    "security.inter.broker.protocol",
];

const REPLICATION_FACTORS: [&str; 4] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

const MIN_ISRS: [&str; 3] = [
    "min.insync.replicas",
    "share.coordinator.state.topic.min.isr",
    "transaction.state.log.min.isr",
];

/// A Kafka cluster inside this process.
///
/// Every node is a broker, and the first three are also the voters of the controller quorum. With three or
/// more nodes, topics have three replicas and `min.insync.replicas=2`, so the cluster survives the loss of one
/// node. A smaller cluster has one replica per node and `min.insync.replicas=1`.
///
/// Each node keeps its addresses and data across restarts. Dropping the cluster kills the nodes and deletes
/// their temporary directory.
///
/// ```
/// use ottla_embedded::Cluster;
///
/// let cluster = Cluster::builder(3).set("num.partitions", 6).set_on(1, "broker.rack", "a").start()?;
/// cluster.kill_node(2)?;
/// // Clients of `cluster.bootstrap_servers()` fail over to nodes 1 and 3.
/// cluster.start_node(2)?;
/// cluster.shutdown()?;
/// # Ok::<(), ottla_embedded::Error>(())
/// ```
#[must_use = "dropping a Cluster kills it"]
pub struct Cluster {
    nodes: Nodes,
    /// The client address of each node.
    addresses: BTreeMap<i32, String>,
}

/// Configures a [`Cluster`]; see [`Cluster::builder`].
#[derive(Clone)]
#[must_use = "call start to run the cluster"]
pub struct ClusterBuilder {
    count: usize,
    settings: Settings,
    node_settings: BTreeMap<i32, Settings>,
    topics: Vec<String>,
    start_timeout: Duration,
}

impl Cluster {
    /// Starts a cluster of `nodes` nodes with the default settings, and waits until it is ready.
    ///
    /// # Errors
    /// See [`ClusterBuilder::start`].
    pub fn start(nodes: usize) -> Result<Self, Error> {
        Self::builder(nodes).start()
    }

    /// Returns a builder for a cluster of `nodes` nodes.
    pub fn builder(nodes: usize) -> ClusterBuilder {
        ClusterBuilder {
            count: nodes,
            settings: Settings::default(),
            node_settings: BTreeMap::new(),
            topics: Vec::new(),
            start_timeout: START_TIMEOUT,
        }
    }

    /// The ids of all nodes, running or not, from 1 upwards.
    #[must_use]
    pub fn node_ids(&self) -> Vec<i32> {
        self.addresses.keys().copied().collect()
    }

    /// The value for a client's `bootstrap.servers`: the addresses of all nodes, running or not.
    #[must_use]
    pub fn bootstrap_servers(&self) -> String {
        self.addresses.values().map(String::as_str).collect::<Vec<_>>().join(",")
    }

    /// The `host:port` of a node's client listener; `None` if there is no such node.
    #[must_use]
    pub fn address(&self, id: i32) -> Option<String> {
        self.addresses.get(&id).cloned()
    }

    /// The address of a node's HTTP listener for health checks and metrics; `None` if there is no such node or
    /// `ottla.admin.listener` is empty.
    #[must_use]
    pub fn admin_address(&self, id: i32) -> Option<SocketAddr> {
        self.nodes.admin_address(id)
    }

    /// The value for a client's `schema.registry.url`; `None` unless the registry is enabled.
    #[must_use]
    pub fn schema_registry_url(&self, id: i32) -> Option<String> {
        self.nodes.schema_registry_url(id)
    }

    /// Shuts a node down gracefully, as SIGTERM does, unless it is stopped. If a majority of the voters runs,
    /// the node first hands over its leaderships.
    ///
    /// # Errors
    /// There is no such node, or it has a [`failure`](Self::failure). It is stopped in that case too.
    pub fn stop_node(&self, id: i32) -> Result<(), Error> {
        self.nodes.stop_node(id)
    }

    /// Ends a node as SIGKILL does: pending requests get no response, the other nodes detect the loss, and the
    /// next start recovers the logs.
    ///
    /// # Errors
    /// There is no such node.
    pub fn kill_node(&self, id: i32) -> Result<(), Error> {
        self.nodes.kill_node(id)
    }

    /// Starts a node unless it runs.
    ///
    /// If a majority of the voters then runs, waits until the metadata of every running node lists all running
    /// brokers; the node's replicas may rejoin their ISRs later. Otherwise no node can become ready, so this
    /// returns at once, and the call that restores the majority waits for all.
    ///
    /// # Errors
    /// There is no such node, a node fails, or the start timeout expires. A node that this call started is then
    /// killed.
    pub fn start_node(&self, id: i32) -> Result<(), Error> {
        self.nodes.start_node(id)
    }

    /// Shuts a node down gracefully if it runs, and starts it as [`start_node`](Self::start_node) does.
    ///
    /// # Errors
    /// There is no such node, or the shutdown or the start fails.
    pub fn restart_node(&self, id: i32) -> Result<(), Error> {
        self.nodes.restart_node(id)
    }

    /// The fatal error that halted a node or failed its last start, if any. The next start clears it.
    #[must_use]
    pub fn failure(&self, id: i32) -> Option<String> {
        self.nodes.failure(id)
    }

    /// Shuts all nodes down gracefully and deletes the temporary directory. Unlike a drop, it reports errors.
    ///
    /// # Errors
    /// A node has a [`failure`](Self::failure), or the directory cannot be deleted.
    pub fn shutdown(self) -> Result<(), Error> {
        self.nodes.shutdown()
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl ClusterBuilder {
    /// Sets a broker configuration key on all nodes, as in `server.properties`. The last value of a key wins.
    ///
    /// The start fails for an unknown key, and for the keys that the cluster manages: node ids, roles,
    /// listeners, voters and log directories.
    pub fn set(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.settings.set(key, value);
        self
    }

    /// Serves the schema registry on a free port. The start fails without the feature `schema-registry`.
    pub fn schema_registry(self) -> Self {
        self.set("ottla.schema.registry.listener", "127.0.0.1:0")
    }

    /// Sets a key on one node. The value wins over that of [`set`](Self::set).
    pub fn set_on(mut self, id: i32, key: impl Into<String>, value: impl ToString) -> Self {
        self.node_settings.entry(id).or_default().set(key, value);
        self
    }

    /// Adds topics that every node serves when [`start`](Self::start) returns; see
    /// [`BrokerBuilder::topics`](crate::BrokerBuilder::topics).
    pub fn topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Sets how long the start of the cluster, and each later start of a node, waits. The default is 60
    /// seconds.
    pub fn start_timeout(mut self, timeout: Duration) -> Self {
        self.start_timeout = timeout;
        self
    }

    /// Starts the nodes, and waits until every node's metadata lists all brokers.
    ///
    /// # Errors
    /// The node count is 0, a setting is unknown, invalid or managed by the cluster, a topic is invalid, a node
    /// fails to start, or the start timeout expires.
    pub fn start(self) -> Result<Cluster, Error> {
        let topics = InitialTopics::parse(&self.topics).map_err(Error::Config)?;
        let last_id = self.validate()?;
        let (mut ports, temp_dir) = (Ports::default(), TempDir::create()?);
        let mut reserve = |id: i32| ports.reserve(HOST).map(|port| (id, format!("{HOST}:{port}")));
        let addresses: BTreeMap<_, _> =
            (1..=last_id).map(&mut reserve).collect::<Result<_, _>>()?;
        let voters: BTreeMap<_, _> =
            (1..=last_id.min(VOTERS_MAX)).map(reserve).collect::<Result<_, _>>()?;
        let cluster_id = ottla_server::random_uuid().to_string();
        let mut configs = Vec::new();
        for (&id, address) in &addresses {
            let mut settings = defaults(voters.len());
            settings.extend(&self.settings);
            if let Some(own) = self.node_settings.get(&id) {
                settings.extend(own);
            }
            settings.extend(&topology(id, address, &voters));
            let mut loaded = settings.load(&temp_dir.path().join(id.to_string()), &mut ports)?;
            loaded.cluster_id = Some(cluster_id.clone());
            configs.push(loaded);
        }
        let nodes = Nodes::start(configs, ports, Some(temp_dir), self.start_timeout)?;
        nodes.create_topics(&topics)?;
        Ok(Cluster { nodes, addresses })
    }

    /// Checks the node count and the user's keys. Returns the highest node id.
    fn validate(&self) -> Result<i32, Error> {
        let count = self.count;
        let Ok(last_id @ 1..) = i32::try_from(count) else {
            return Err(Error::Config(format!(
                "a cluster cannot have {count} nodes; choose 1 to {}",
                i32::MAX
            )));
        };
        if let Some(&node_id) = self.node_settings.keys().find(|id| !(1..=last_id).contains(*id)) {
            return Err(Error::UnknownNode { node_id, count });
        }
        let advice = "a Cluster manages node ids, roles, listeners, voters and log directories";
        for settings in self.node_settings.values().chain([&self.settings]) {
            settings.reject(MANAGED, advice)?;
        }
        Ok(last_id)
    }
}

/// The settings that the user may override, for topics with `replicas` replicas.
fn defaults(replicas: usize) -> Settings {
    let mut settings = Settings::default();
    for key in REPLICATION_FACTORS {
        settings.set(key, replicas);
    }
    for key in MIN_ISRS {
        settings.set(key, replicas.div_ceil(2));
    }
    // A node that starts without a majority of the voters waits for it, however long the test takes.
    settings.set("initial.broker.registration.timeout.ms", i32::MAX);
    settings
}

/// The settings that place a node in the cluster. `voters` holds the address of each controller listener.
fn topology(id: i32, address: &str, voters: &BTreeMap<i32, String>) -> Settings {
    let (roles, listeners) = match voters.get(&id) {
        Some(own) => ("broker,controller", format!("PLAINTEXT://{address},CONTROLLER://{own}")),
        None => ("broker", format!("PLAINTEXT://{address}")),
    };
    let voters: Vec<_> = voters.iter().map(|(id, address)| format!("{id}@{address}")).collect();
    let mut settings = Settings::default();
    settings.set("node.id", id);
    settings.set("process.roles", roles);
    settings.set("listeners", listeners.as_str());
    settings.set("advertised.listeners", listeners);
    settings.set("controller.listener.names", "CONTROLLER");
    settings.set("controller.quorum.voters", voters.join(","));
    settings.set("controller.quorum.bootstrap.servers", "");
    settings
}
