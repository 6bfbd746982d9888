//! Serves the schema registry with the security of one of the broker's listeners.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use ottla_config::{BrokerConfig, SecurityProtocol, keys};
use ottla_metadata::names::{is_internal_topic, validate_topic_name};
use ottla_registry::{Registry, Security};
use rustls::pki_types::CertificateDer;
use serde_json::json;

use super::{address, invalid};
use crate::descriptors::Descriptors;
use crate::error::StartError;
use crate::http::{self, HostCheck, ListenerThread};
use crate::network::listeners::Binding;
use crate::security::tls;
use crate::status::NodeStatus;

const SECURITY_KEY: &str = "ottla.schema.registry.security.listener.name";
/// Longer than the usual clients keep an idle connection, so that they do not reuse a closed one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The grace is longer than a request takes from an outdated copy. A slower client must retry, but only while all
/// connections are in use.
const QUEUE: http::Queue = http::Queue {
    grace: Duration::from_secs(5),
    busy: r#"{"error_code":503,"message":"the request did not finish in time; try again. A change may still take effect"}"#,
};

/// The running registry. Dropping it closes the socket.
pub(crate) struct RegistryListener {
    url: String,
    _thread: ListenerThread,
}

impl RegistryListener {
    pub(crate) fn start(
        socket: TcpListener,
        status: &NodeStatus,
        bound: &[Binding],
        descriptors: Descriptors,
    ) -> Result<Self, StartError> {
        let config = status.broker.config();
        let name = security_listener(&config)?;
        let binding = bound.iter().find(|binding| binding.listener.name == name);
        let binding = binding.ok_or_else(|| invalid(format!("listener {name} is not bound")))?;
        let security = Security {
            listener: Arc::clone(&binding.listener),
            mapping_rules: tls::mapping_rules(&config, name)?,
        };
        let registry =
            Arc::clone(status.registry.get_or_init(|| Registry::new(&status.broker, security)));
        let (tls, mut limits) =
            (status.keys.listener(name), http::Limits::new(descriptors.admin_connections()));
        (limits.head_time, limits.queue) = (IDLE_TIMEOUT, Some(QUEUE));
        let local = socket
            .local_addr()
            .map_err(StartError::system("read the schema registry's address"))?;
        let host = if local.ip().is_unspecified() {
            format!("localhost:{}", local.port())
        } else {
            local.to_string()
        };
        let url = format!("{}://{host}", if tls.is_some() { "https" } else { "http" });
        tracing::info!("the schema registry is at {url}, with the security of listener {name}");
        if tls.is_none() && binding.listener.sasl.is_some() && !local.ip().is_loopback() {
            tracing::warn!(
                "the schema registry receives passwords and tokens unencrypted; use SASL_SSL for listener {name}"
            );
        }
        let is_open = tls.is_none() && !config.requires_authentication(name);
        let hosts =
            if is_open { HostCheck::on_loopback(&config, local) } else { HostCheck::default() };
        let router = Router::new().fallback(respond).with_state((Arc::clone(&registry), hosts));
        let serve = async move {
            ottla_platform::register_thread_heap();
            tokio::spawn(async move { registry.run().await });
            http::serve(tokio::net::TcpListener::from_std(socket)?, router, limits, tls).await;
            Ok(())
        };
        let thread = ListenerThread::spawn("registry", "ottla-schemas", serve)
            .map_err(StartError::system("start threads"))?;
        Ok(Self { url, _thread: thread })
    }

    /// The URL for clients on this machine.
    pub(crate) fn url(&self) -> String {
        self.url.clone()
    }
}

async fn respond(
    State((registry, hosts)): State<(Arc<Registry>, HostCheck)>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    mut request: Request,
) -> Response {
    if let Err(message) = hosts.check(request.headers()) {
        let body = json!({"error_code": 403, "message": message}).to_string();
        return (StatusCode::FORBIDDEN, [(header::CONTENT_TYPE, "application/json")], body)
            .into_response();
    }
    let certificate = request.extensions_mut().remove::<Arc<CertificateDer<'static>>>();
    registry.respond(peer, certificate.as_deref().map(|certificate| &**certificate), request).await
}

pub(crate) fn check_settings(config: &BrokerConfig) -> Result<(), StartError> {
    let Some(address) = address(config) else { return Ok(()) };
    if address.contains('/')
        || address
            .rsplit_once(':')
            .is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err())
    {
        return Err(invalid(format!(
            "ottla.schema.registry.listener={address}: expected HOST:PORT, such as 0.0.0.0:8081"
        )));
    }
    if !config.is_broker() {
        tracing::warn!("ottla.schema.registry.listener has no effect on a dedicated controller");
        return Ok(());
    }
    let topic = config.get(keys::OTTLA_SCHEMA_REGISTRY_TOPIC).trim();
    if validate_topic_name(topic).is_err() || is_internal_topic(topic) {
        return Err(invalid(format!(
            "ottla.schema.registry.topic={topic}: expected the name of an ordinary topic"
        )));
    }
    let is_origin = |text: &str| {
        text.split_once("://")
            .is_some_and(|(_, host)| !host.is_empty() && !host.contains(['/', '*', ' ']))
    };
    let origins = config.get(keys::OTTLA_SCHEMA_REGISTRY_CORS_ALLOWED_ORIGINS);
    if let Some(origin) = origins.iter().find(|origin| *origin != "*" && !is_origin(origin)) {
        return Err(invalid(format!(
            "ottla.schema.registry.cors.allowed.origins={origin}: expected * or SCHEME://HOST[:PORT] without a path"
        )));
    }
    let name = security_listener(config)?;
    if has_only_kerberos(config, name) {
        return Err(invalid(format!(
            "the schema registry cannot authenticate the users of listener {name}, which has only GSSAPI; \
             enable another mechanism there, or set {SECURITY_KEY}"
        )));
    }
    Ok(())
}

/// The named listener, or else the first of the most secure ones.
fn security_listener(config: &BrokerConfig) -> Result<&str, StartError> {
    let named = config.get(keys::OTTLA_SCHEMA_REGISTRY_SECURITY_LISTENER_NAME).trim();
    let candidates = config
        .broker_listeners()
        .iter()
        .filter(|listener| named.is_empty() || listener.name.eq_ignore_ascii_case(named));
    let best = candidates.min_by_key(|ottla_config::Listener { name, protocol, .. }| {
        (
            !config.requires_authentication(name),
            name == config.inter_broker_listener(),
            has_only_kerberos(config, name),
            !protocol.has_tls(),
        )
    });
    best.map(|listener| &*listener.name)
        .ok_or_else(|| invalid(format!("{SECURITY_KEY}={named}: the broker has no such listener")))
}

fn has_only_kerberos(config: &BrokerConfig, listener: &str) -> bool {
    matches!(
        config.protocol(listener),
        Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    ) && config
        .listener_text(listener, "sasl.enabled.mechanisms")
        .is_none_or(|names| names.trim() == "GSSAPI")
}
