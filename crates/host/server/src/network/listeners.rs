//! Binds and configures the Kafka listeners. They are bound early, so a port in use fails the startup at
//! once, and clients that connect before the node is ready wait in the kernel's backlog.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::clients::quotas::IpRates;
use ottla_broker::{Endpoint, Listener, ListenerKind};
use ottla_client::java;
use ottla_config::{BrokerConfig, keys};
use ottla_net::{
    BoundListener, ConnectionLimits, ConnectionRate, ListenerLimits, MemoryBudget, Settings,
};
use ottla_security::tls::MappingRules;

use crate::config::Loaded;
use crate::error::StartError;
use crate::host::host_name;
use crate::memory;
use crate::security::sasl::{self, LoadedSasl};
use crate::security::tls::{self, TlsKeys};

/// The default memory budget for requests on the controller listeners; `queued.max.request.bytes` overrides
/// it. Requests from brokers and tools are small.
const CONTROLLER_BYTES_MAX: usize = 64 << 20;

/// A listener that is bound but does not accept connections yet.
pub(crate) struct Binding {
    pub(crate) listener: Arc<Listener>,
    pub(crate) socket: BoundListener,
    pub(crate) settings: Settings,
    /// The rules that map client certificates to principals; `None` unless the listener's protocol is SSL.
    pub(crate) mapping_rules: Option<MappingRules>,
}

/// The bound listeners of a node, by role.
pub(crate) struct Bindings {
    pub(crate) broker: Vec<Binding>,
    pub(crate) controller: Vec<Binding>,
}

/// The SASL state of each listener, if it has one: those of the broker first, then those of the controller.
pub(crate) struct Authentication(Vec<Option<LoadedSasl>>);

impl Authentication {
    /// Reads the login modules, and loads the keys that they name.
    pub(crate) fn load(config: &BrokerConfig) -> Result<Self, StartError> {
        sasl::check_login_modules(config)?;
        let login_file = sasl::login_file()?;
        let all = config.listeners();
        let loaded = all.map(|listener| LoadedSasl::load(config, listener, login_file.as_deref()));
        loaded.collect::<Result<_, _>>().map(Self)
    }
}

/// Binds a listener's socket.
pub(crate) fn bind(
    loaded: &Loaded,
    listener: &ottla_config::Listener,
) -> Result<BoundListener, StartError> {
    let config = &loaded.config;
    let ottla_config::Listener { name, server, .. } = listener;
    let is_ipv6_wildcard = server.host.parse() == Ok(Ipv6Addr::UNSPECIFIED);
    if is_ipv6_wildcard && let Some(other) = sharing_port(config, listener) {
        let error = io::Error::other(format!(
            "{server} also accepts IPv4 connections, so it conflicts with the listener {}; give it a \
             specific IPv6 address or another port",
            other.name
        ));
        return Err(StartError::Listen { listener: name.clone(), error });
    }
    let bind = |host| BoundListener::bind(host, server.port, &settings(config, name));
    // Another process may hold the port for IPv6 only.
    let dual_stack = also_binds_ipv6(config, listener).then(|| bind("").ok()).flatten();
    let failed = |error| StartError::Listen { listener: name.clone(), error };
    let mut bound = dual_stack.map_or_else(|| bind(&server.host), Ok).map_err(failed)?;
    // A listener that the user has named binds one address, as in Kafka: ACLs and quotas may rely on its family.
    if loaded.has_default_host
        && config.broker_listeners().contains(listener)
        && bound.local_addr().is_ipv4()
    {
        let added = bound.add_ipv6_loopback(&settings(config, name));
        // An ephemeral port is free only for IPv4.
        if server.port != 0 {
            added.map_err(failed)?;
        }
    }
    Ok(bound)
}

/// Java binds both address families for `0.0.0.0`. An IPv6 listener on the same port (KIP-797) rules that out.
fn also_binds_ipv6(config: &BrokerConfig, listener: &ottla_config::Listener) -> bool {
    listener.server.host == "0.0.0.0"
        && sharing_port(config, listener).is_none()
        && !java::property("java.net.preferIPv4Stack")
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
}

/// Returns another listener with the same port. The configuration allows that only for an IPv4 and an IPv6 address.
fn sharing_port<'a>(
    config: &'a BrokerConfig,
    listener: &ottla_config::Listener,
) -> Option<&'a ottla_config::Listener> {
    let port = listener.server.port;
    let mut all = config.listeners();
    all.find(|other| port != 0 && other.server.port == port && other.name != listener.name)
}

/// Combines each listener's socket with its TLS and SASL state. `sockets` has the order of [`Authentication`].
pub(crate) fn assemble(
    loaded: &Loaded,
    keys: &TlsKeys,
    sockets: Vec<BoundListener>,
    authentication: Authentication,
) -> Result<Bindings, StartError> {
    let (config, gateway) = (&loaded.config, loaded.gateway);
    let advertised_for = |name: &str| {
        let entry = config.advertised_listeners().iter().find(|entry| entry.name == *name);
        // Advertise a host from `listeners` as written, except in a container, whose host names do not
        // resolve outside it.
        let is_literal = |entry: &ottla_config::Listener| {
            let is_wildcard = entry.server.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
            let mut bound = config.broker_listeners().iter();
            gateway.is_none()
                && !is_wildcard
                && bound.any(|bound| bound.name == *name && bound.server == entry.server)
        };
        entry.filter(|entry| {
            (!loaded.advertises_reached || is_literal(entry)) && !entry.server.host.is_empty()
        })
    };
    let mut parts = sockets.into_iter().zip(authentication.0);
    let assemble_one = |listener: &ottla_config::Listener, kind, part| {
        let (socket, sasl): (BoundListener, Option<LoadedSasl>) = part;
        let name = listener.name.clone();
        let sasl = sasl.map(LoadedSasl::start).transpose()?;
        let mapping_rules = tls::mapping_rules(config, &name)?;
        let settings = Settings { tls: keys.listener(&name), ..settings(config, &name) };
        let port = socket.local_addr().port();
        let advertised =
            if matches!(kind, ListenerKind::Broker) { advertised_for(&name) } else { None };
        let advertised = advertised.map(|entry| Endpoint {
            host: entry.server.host.clone(),
            port: if entry.server.port == 0 { port } else { entry.server.port },
        });
        let listener = Arc::new(Listener { name, kind, advertised, port, gateway, sasl });
        Ok(Binding { listener, socket, settings, mapping_rules })
    };
    let mut assemble_all = |listeners: &[ottla_config::Listener], kind| -> Result<_, StartError> {
        let pairs = listeners.iter().zip(parts.by_ref());
        pairs.map(|(listener, part)| assemble_one(listener, kind, part)).collect()
    };
    Ok(Bindings {
        broker: assemble_all(config.broker_listeners(), ListenerKind::Broker)?,
        controller: assemble_all(config.controller_listeners(), ListenerKind::Controller)?,
    })
}

/// The `configured` advertised listeners, with empty hosts and zero ports filled in.
pub(crate) fn advertised(
    configured: &[ottla_config::Listener],
    bound: &[Binding],
) -> Vec<ottla_config::Listener> {
    let mut configured = configured.to_vec();
    for listener in &mut configured {
        let bound = bound.iter().find(|bound| bound.listener.name == listener.name);
        if listener.server.port == 0
            && let Some(bound) = bound
        {
            listener.server.port = bound.listener.port;
        }
        if listener.server.host.is_empty() {
            listener.server.host = host_name();
        }
    }
    configured
}

/// The broker listeners' memory budget for received requests.
pub(crate) fn budget(config: &BrokerConfig) -> MemoryBudget {
    match usize::try_from(config.get(keys::QUEUED_MAX_REQUEST_BYTES)) {
        Ok(bytes) if bytes > 0 => MemoryBudget::for_clients(bytes),
        _ => MemoryBudget::for_clients(memory::plan().request_bytes()),
    }
}

/// The controller listeners' memory budget for received requests. It is separate so that clients that exhaust
/// the broker's budget cannot block broker heartbeats.
pub(crate) fn controller_budget(config: &BrokerConfig) -> MemoryBudget {
    match usize::try_from(config.get(keys::QUEUED_MAX_REQUEST_BYTES)) {
        Ok(bytes) if bytes > 0 => MemoryBudget::new(bytes),
        _ => MemoryBudget::new(CONTROLLER_BYTES_MAX),
    }
}

/// The connection limits for the `listeners` of one role, including dynamic settings and per-IP quotas.
pub(crate) fn limits(
    config: &BrokerConfig,
    ip_rates: &IpRates,
    per_ip_overrides: BTreeMap<IpAddr, u32>,
    listeners: &[ottla_config::Listener],
) -> ConnectionLimits {
    let windows = config.get(keys::QUOTA_WINDOW_NUM) - 1;
    let seconds = config.get(keys::QUOTA_WINDOW_SIZE_SECONDS);
    let rate = |per_second: f64| ConnectionRate {
        // As in Kafka, a rate of 0 admits no connection.
        per_second: per_second.max(1e-9),
        burst_seconds: f64::from(windows) * f64::from(seconds),
    };
    // `i32::MAX`, the default, means unlimited.
    let limited = |per_second: &i32| *per_second != i32::MAX;
    let creation = |per_second: i32| Some(per_second).filter(limited).map(f64::from).map(rate);
    let own = |listener: &str, key: &str| -> Option<i32> {
        config.listener_number(listener, key).and_then(|number| i32::try_from(number).ok())
    };
    let of_listener = |listener: &ottla_config::Listener| {
        let max = own(&listener.name, "max.connections");
        let rate = own(&listener.name, "max.connection.creation.rate").and_then(creation);
        let limits = ListenerLimits { max: max.and_then(|max| u32::try_from(max).ok()), rate };
        (listener.name.clone(), limits)
    };
    let count = |value: i32| u32::try_from(value).unwrap_or(u32::MAX);
    ConnectionLimits {
        max: count(config.get(keys::MAX_CONNECTIONS)),
        per_ip: count(config.get(keys::MAX_CONNECTIONS_PER_IP)),
        per_ip_overrides,
        rate: creation(config.get(keys::MAX_CONNECTION_CREATION_RATE)),
        ip_rate: ip_rates.default.map(rate),
        ip_rates: ip_rates.by_ip.iter().map(|(ip, per_second)| (*ip, rate(*per_second))).collect(),
        listeners: listeners.iter().map(of_listener).collect(),
    }
}

fn settings(config: &BrokerConfig, listener: &str) -> Settings {
    let own = |key: &str| config.listener_number(listener, key);
    // If the buffer size is unset or -1, let the kernel choose it. With Kafka's default of 100 KiB, a 1 MB
    // batch would take ten round trips.
    let buffer = |key: &str, general: i32| {
        let bytes = own(key).or_else(|| config.is_set(key).then_some(general.into()))?;
        u32::try_from(bytes).ok()
    };
    let idle =
        own("connections.max.idle.ms").unwrap_or_else(|| config.get(keys::CONNECTIONS_MAX_IDLE_MS));
    let defaults = Settings::default();
    Settings {
        frame_bytes_max: u32::try_from(config.get(keys::SOCKET_REQUEST_MAX_BYTES))
            .unwrap_or(defaults.frame_bytes_max),
        idle: u64::try_from(idle).ok().map(Duration::from_millis),
        send_buffer_bytes: buffer(
            "socket.send.buffer.bytes",
            config.get(keys::SOCKET_SEND_BUFFER_BYTES),
        ),
        receive_buffer_bytes: buffer(
            "socket.receive.buffer.bytes",
            config.get(keys::SOCKET_RECEIVE_BUFFER_BYTES),
        ),
        backlog: u32::try_from(config.get(keys::SOCKET_LISTEN_BACKLOG_SIZE))
            .unwrap_or(defaults.backlog),
        // Limit unread responses to half of the response memory budget, split among the listeners, so that
        // slow readers are disconnected before they block other requests.
        unread_bytes_max: memory::plan().response_bytes()
            / (2 * config.broker_listeners().len().max(1)),
        is_exempt: listener == config.inter_broker_listener()
            && config.broker_listeners().len() > 1,
        ..defaults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(listeners: &str) -> Loaded {
        let pairs =
            [("listeners", listeners), ("advertised.listeners", "PLAINTEXT://localhost:9092")];
        let overrides = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        crate::Options { overrides, data_dir: Some("/d".into()), ..crate::Options::default() }
            .load()
            .unwrap()
    }

    fn bind_first(listeners: &str) -> Result<BoundListener, StartError> {
        let loaded = load(listeners);
        bind(&loaded, &loaded.config.broker_listeners()[0])
    }

    #[test]
    fn the_ipv4_wildcard_binds_like_an_empty_host_unless_its_port_is_shared() {
        let [wildcard, empty] = ["PLAINTEXT://0.0.0.0:0", "PLAINTEXT://:0"]
            .map(|listeners| bind_first(listeners).unwrap().local_addr().ip());
        assert_eq!(wildcard, empty);
        let shared = load("PLAINTEXT://0.0.0.0:9092,SSL://[::1]:9092").config;
        assert!(!also_binds_ipv6(&shared, &shared.broker_listeners()[0]));
    }

    #[test]
    fn the_ipv6_wildcard_names_the_listener_with_which_it_shares_a_port() {
        // The port is taken, so that the test never listens on it.
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        for ipv4 in ["0.0.0.0", "127.0.0.1"] {
            let listeners = format!("SSL://[::]:{port},PLAINTEXT://{ipv4}:{port}");
            let error = bind_first(&listeners).err().unwrap().to_string();
            assert!(error.contains("conflicts with the listener PLAINTEXT"), "{error}");
            assert!(!error.contains("stop the process"), "{error}");
        }
    }

    #[test]
    fn socket_buffers_are_the_kernels_unless_they_are_set() {
        for (set, want) in [
            (("socket.send.buffer.bytes", "102400"), (Some(102_400), None)),
            (("socket.receive.buffer.bytes", "4096"), (None, Some(4096))),
            (("socket.receive.buffer.bytes", "-1"), (None, None)),
        ] {
            let settings = settings(&BrokerConfig::load(None, &[set]).unwrap().0, "PLAINTEXT");
            assert_eq!(
                (settings.send_buffer_bytes, settings.receive_buffer_bytes),
                want,
                "{set:?}"
            );
        }
    }
}
