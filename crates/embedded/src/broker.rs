//! A single node that is both broker and controller.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_config::{Listener, Server};
use ottla_server::InitialTopics;

use crate::error::Error;
use crate::nodes::{Nodes, START_TIMEOUT};
use crate::ports::{Ports, is_wildcard};
use crate::settings::Settings;
use crate::temp_dir::TempDir;

/// A single-node Kafka cluster inside this process.
///
/// Its addresses and data survive [`stop`](Self::stop), [`kill`](Self::kill) and
/// [`restart`](Self::restart). Dropping it kills the node and deletes the temporary directory.
///
/// ```
/// use ottla_embedded::Broker;
///
/// let broker = Broker::builder().set("num.partitions", 3).start()?;
/// broker.kill();
/// // Check how the client under test handles the outage.
/// broker.restart()?;
/// broker.shutdown()?;
/// # Ok::<(), ottla_embedded::Error>(())
/// ```
#[must_use = "dropping a Broker kills it"]
pub struct Broker {
    nodes: Nodes,
    node_id: i32,
    /// The client listeners, with their ports.
    listeners: Vec<Listener>,
    data_dir: PathBuf,
}

/// Configures a [`Broker`]; see [`Broker::builder`].
#[derive(Clone)]
#[must_use = "call start to run the broker"]
pub struct BrokerBuilder {
    settings: Settings,
    data_dir: Option<PathBuf>,
    topics: Vec<String>,
    start_timeout: Duration,
}

impl Broker {
    /// Starts a broker with the default settings, and waits until it serves clients.
    ///
    /// # Errors
    /// See [`BrokerBuilder::start`].
    pub fn start() -> Result<Self, Error> {
        Self::builder().start()
    }

    /// Returns a builder with the default settings, which are those of `ottla start --for-tests`.
    pub fn builder() -> BrokerBuilder {
        BrokerBuilder {
            settings: Settings::default(),
            data_dir: None,
            topics: Vec::new(),
            start_timeout: START_TIMEOUT,
        }
    }

    /// The value for a client's `bootstrap.servers`: the `host:port` of the first client listener.
    #[must_use]
    pub fn bootstrap_servers(&self) -> String {
        self.listeners.first().map(client_address).unwrap_or_default()
    }

    /// The `host:port` of the client listener with this name in `listeners`, if there is one.
    #[must_use]
    pub fn listener(&self, name: &str) -> Option<String> {
        let mut listeners = self.listeners.iter();
        listeners.find(|listener| listener.name.eq_ignore_ascii_case(name)).map(client_address)
    }

    /// The address of the HTTP listener for health checks and metrics; `None` if `ottla.admin.listener` is
    /// empty.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.nodes.admin_address(self.node_id)
    }

    /// The value for a client's `schema.registry.url`; `None` unless the registry is enabled.
    #[must_use]
    pub fn schema_registry_url(&self) -> Option<String> {
        self.nodes.schema_registry_url(self.node_id)
    }

    /// The console's URL; `None` without the `console` feature or the admin listener, and while the broker is
    /// stopped.
    #[must_use]
    pub fn console_url(&self) -> Option<String> {
        self.nodes.console_url(self.node_id)
    }

    /// The broker's log directory.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Shuts the broker down gracefully, as SIGTERM does, unless it is stopped.
    ///
    /// # Errors
    /// The broker has a [`failure`](Self::failure). It is stopped in that case too.
    pub fn stop(&self) -> Result<(), Error> {
        self.nodes.stop_node(self.node_id)
    }

    /// Ends the broker as SIGKILL does: pending requests get no response, and the next start recovers the
    /// logs.
    pub fn kill(&self) {
        // The only error is an unknown node id.
        let _ = self.nodes.kill_node(self.node_id);
    }

    /// Shuts the broker down gracefully if it runs, starts it again, and waits until it serves clients.
    ///
    /// # Errors
    /// The shutdown or the start fails, or the start timeout expires. The broker is then stopped.
    pub fn restart(&self) -> Result<(), Error> {
        self.nodes.restart_node(self.node_id)
    }

    /// The fatal error that halted the broker or failed its last restart, if any. A restart clears it.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.nodes.failure(self.node_id)
    }

    /// Shuts the broker down gracefully and deletes the temporary directory. Unlike a drop, it reports errors.
    ///
    /// # Errors
    /// The broker has a [`failure`](Self::failure), or the directory cannot be deleted.
    pub fn shutdown(self) -> Result<(), Error> {
        self.nodes.shutdown()
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker")
            .field("bootstrap_servers", &self.bootstrap_servers())
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

impl BrokerBuilder {
    /// Sets a broker configuration key, as in `server.properties`. The last value of a key wins.
    ///
    /// In `listeners` and `ottla.admin.listener`, port 0 selects a free port that survives restarts.
    /// `log.dirs` is rejected; use [`data_dir`](Self::data_dir). An unknown key fails the start:
    ///
    /// ```
    /// let error = ottla_embedded::Broker::builder().set("num.partition", 3).start().unwrap_err();
    /// assert!(error.to_string().contains("Did you mean num.partitions?"));
    /// ```
    pub fn set(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.settings.set(key, value);
        self
    }

    /// Serves the schema registry on a free port. The start fails without the feature `schema-registry`.
    pub fn schema_registry(self) -> Self {
        self.set("ottla.schema.registry.listener", "127.0.0.1:0")
    }

    /// Keeps the data in `path` instead of a temporary directory. The broker creates and formats it if
    /// necessary, and never deletes it.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Self {
        self.data_dir = Some(path.into());
        self
    }

    /// Adds topics that exist and have leaders when [`start`](Self::start) returns. Each has the form
    /// `NAME[:PARTITIONS[:REPLICAS[:KEY=VALUE]...]]`, where an empty field means the broker's default.
    ///
    /// ```
    /// let topics = ["orders:3", "prices:::cleanup.policy=compact"];
    /// let broker = ottla_embedded::Broker::builder().topics(topics).start()?;
    /// # Ok::<(), ottla_embedded::Error>(())
    /// ```
    pub fn topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Sets how long the start and each restart wait for the broker. The default is 60 seconds.
    pub fn start_timeout(mut self, timeout: Duration) -> Self {
        self.start_timeout = timeout;
        self
    }

    /// Starts the broker, and waits until it serves clients.
    ///
    /// # Errors
    /// A setting or a topic is invalid, the broker fails to start, or the start timeout expires.
    pub fn start(self) -> Result<Broker, Error> {
        let topics = InitialTopics::parse(&self.topics).map_err(Error::Config)?;
        let user = &self.settings;
        user.reject(&["log.dirs", "log.dir"], "use BrokerBuilder::data_dir")?;
        user.reject(&["process.roles"], "a Broker is both broker and controller")?;
        user.reject(&["security.inter.broker.protocol"], "set inter.broker.listener.name")?;
        let mut settings = Settings::default();
        if let Some(name) = inter_broker_listener(user) {
            settings.set("inter.broker.listener.name", name);
        }
        settings.extend(user);
        let (data_dir, temp_dir) = match &self.data_dir {
            Some(path) => {
                let action = format!("resolve the data directory {path:?}");
                (std::path::absolute(path).map_err(Error::io(action))?, None)
            }
            None => TempDir::create().map(|dir| (dir.path().to_path_buf(), Some(dir)))?,
        };
        let mut ports = Ports::default();
        let loaded = settings.load(&data_dir, &mut ports)?;
        let node_id = loaded.config.node_id();
        let listeners = loaded.config.broker_listeners().to_vec();
        let nodes = Nodes::start(vec![loaded], ports, temp_dir, self.start_timeout)?;
        nodes.create_topics(&topics)?;
        Ok(Broker { nodes, node_id, listeners, data_dir })
    }
}

/// The default of `inter.broker.listener.name` for the user's `listeners`: PLAINTEXT if they include it, or
/// else the first client listener.
fn inter_broker_listener(user: &Settings) -> Option<&str> {
    let controllers = user.get("controller.listener.names").unwrap_or("CONTROLLER");
    let is_controller =
        |name: &str| controllers.split(',').any(|known| known.trim().eq_ignore_ascii_case(name));
    let listeners = user.get("listeners")?.split(',');
    let names = listeners.filter_map(|listener| Some(listener.trim().split_once("://")?.0));
    names
        .filter(|name| !is_controller(name))
        .min_by_key(|name| !name.eq_ignore_ascii_case("PLAINTEXT"))
}

/// The `host:port` at which a client in this process reaches a listener.
fn client_address(listener: &Listener) -> String {
    match &listener.server {
        Server { host, port } if is_wildcard(host) => format!("localhost:{port}"),
        server => server.to_string(),
    }
}
