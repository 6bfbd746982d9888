//! Finds the settings that ask for protection, but have no effect. Kafka starts with all of them.
//!
//! An [unsafe setting](BrokerConfig::unsafe_settings) keeps a controller from bootstrapping a new cluster. It stops no
//! node of an existing cluster, where it is one of the [gaps](BrokerConfig::protection_gaps) that health reports.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::broker::{BrokerConfig, Settings, Source};
use crate::classes::MECHANISMS;
use crate::keys::{self, find_broker};
use crate::listener::{Listener, SecurityProtocol};
use crate::near_miss::{is_protective, near_miss};
use crate::properties::Property;

const CLIENT_AUTH: &str = "ssl.client.auth";
const ENABLED_MECHANISMS: &str = "sasl.enabled.mechanisms";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
const MAP: &str = "listener.security.protocol.map";

/// Returns the problem of each unsafe setting in a static configuration, by key.
pub(crate) fn unsafe_settings(config: &BrokerConfig) -> Settings {
    let file = config.layer(Source::StaticBroker).into_iter().flatten();
    let is_read = |name: &str| !config.is_plugin_setting(name);
    let judge = |(name, value): (&String, &String)| {
        let value = value.trim();
        if value.is_empty() || !is_read(name) {
            return None;
        }
        Some((name.clone(), problem(config, name, value)?))
    };
    file.filter_map(judge).collect()
}

/// Returns each key whose last line in a file lifts the restriction of an earlier line, with its problem.
pub(crate) fn lifted_restrictions(file: &[Property]) -> Settings {
    let last: BTreeMap<&str, &Property> = file.iter().map(|it| (it.key.as_str(), it)).collect();
    let judge = |earlier: &Property| {
        let later = last.get(earlier.key.as_str()).filter(|later| !is_restriction(later))?;
        let problem = format!(
            "{} on line {} has no effect, because line {} sets it again; remove one of them",
            earlier.key, earlier.line, later.line
        );
        Some((earlier.key.clone(), problem))
    };
    file.iter().filter(|it| is_restriction(it)).filter_map(judge).collect()
}

fn is_restriction(Property { key, value, .. }: &Property) -> bool {
    let value = value.trim();
    match find_broker(key).map_or(key.as_str(), |row| row.name) {
        CLIENT_AUTH => value.eq_ignore_ascii_case("required"),
        ALLOW_EVERYONE => value.eq_ignore_ascii_case("false"),
        "authorizer.class.name" => !value.is_empty(),
        _ => false,
    }
}

fn problem(config: &BrokerConfig, name: &str, value: &str) -> Option<String> {
    match name {
        CLIENT_AUTH if value.eq_ignore_ascii_case("required") => unused_client_auth(config),
        ALLOW_EVERYONE if value.eq_ignore_ascii_case("true") => None,
        ALLOW_EVERYONE | "super.users" if !config.has_authorizer() => Some(format!(
            "{name} has no effect without an authorizer, so every client may do everything; set \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove it if you want no ACLs"
        )),
        _ => match find_broker(name) {
            Some(row) if row.name != name && is_protective(row.name) => {
                ignored_listener_key(name, &config.mapped_listeners())
                    .or_else(|| wrong_protocol(config, name, value))
            }
            Some(_) => None,
            None => near_miss(name, value),
        },
    }
}

/// Says why no listener reads a key with the prefix `listener.name.`. `listeners` are the names in
/// `listener.security.protocol.map`.
#[must_use]
pub fn ignored_listener_key(name: &str, listeners: &[&str]) -> Option<String> {
    let (prefix, key) = split_prefixed(name)?;
    if let Some(warning) = crate::lint::ignored_override(name) {
        return Some(warning.message);
    }
    let takes_mechanism = ![CLIENT_AUTH, ENABLED_MECHANISMS].contains(&key);
    let is_named = |listener: &&str| {
        let Some(rest) = strip_listener(prefix, listener) else { return false };
        // A longer rest is the prefix of a plug-in.
        rest.is_empty() || rest.contains('.') || (takes_mechanism && MECHANISMS.contains(&rest))
    };
    if listeners.iter().any(is_named) {
        return None;
    }
    Some(format!(
        "{name} is ignored: {prefix} does not select one of the listeners in {MAP}, which are {}",
        listeners.join(", ").to_ascii_lowercase()
    ))
}

/// Returns what follows the name of `listener` in a key's prefix. Variables spell `_` and `-` as dots, and a container
/// corrects that only for the listeners of its own node.
fn strip_listener<'a>(prefix: &'a str, listener: &str) -> Option<&'a str> {
    let (start, rest) = prefix.split_at_checked(listener.len())?;
    let is_alike = listener.replace(['_', '-'], ".").eq_ignore_ascii_case(start);
    if !is_alike && !listener.eq_ignore_ascii_case(start) {
        return None;
    }
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('.') }
}

/// Splits `listener.name.PREFIX.KEY` into the prefix and the declared key.
fn split_prefixed(name: &str) -> Option<(&str, &'static str)> {
    let key = find_broker(name)?.name;
    Some((name.strip_prefix("listener.name.")?.strip_suffix(key)?.strip_suffix('.')?, key))
}

/// Returns the listener of this node that a key's prefix names.
fn selected_listener<'a>(config: &'a BrokerConfig, name: &str) -> Option<&'a Listener> {
    let (prefix, _) = split_prefixed(name)?;
    let is_whole = |rest: &str| rest.is_empty() || MECHANISMS.contains(&rest);
    config.listeners().find(|listener| strip_listener(prefix, &listener.name).is_some_and(is_whole))
}

/// Checks a key that asks one of this node's listeners to authenticate its clients.
fn wrong_protocol(config: &BrokerConfig, name: &str, value: &str) -> Option<String> {
    let (prefix, key) = split_prefixed(name)?;
    let Listener { name: listener, protocol, .. } = selected_listener(config, name)?;
    let spelled = listener.to_ascii_lowercase();
    if !prefix.starts_with(&spelled) {
        return Some(format!("{name} is ignored: write the listener's name as {spelled}"));
    }
    let needed = match key {
        CLIENT_AUTH if value.eq_ignore_ascii_case("required") && !protocol.has_tls() => {
            "SSL or SASL_SSL"
        }
        ENABLED_MECHANISMS | "sasl.jaas.config" if !protocol.has_sasl() => {
            "SASL_SSL or SASL_PLAINTEXT"
        }
        _ => return None,
    };
    Some(format!(
        "{name} has no effect, because listener {listener} uses {protocol}; map it to {needed} in {MAP}, or remove \
         the setting"
    ))
}

/// Checks `ssl.client.auth=required`, which only listeners with the protocol SSL read.
fn unused_client_auth(config: &BrokerConfig) -> Option<String> {
    let protocols = protocols_in_use(config);
    if protocols.contains(&SecurityProtocol::Ssl) {
        return None;
    }
    if !protocols.contains(&SecurityProtocol::SaslSsl) {
        return Some(without_listener(CLIENT_AUTH, "TLS"));
    }
    client_auth_for_sasl(config)
}

/// Says that `ssl.client.auth=required` misses a SASL_SSL listener, unless an SSL listener explains the setting.
fn client_auth_for_sasl(config: &BrokerConfig) -> Option<String> {
    let own_key = |listener: &Listener| {
        format!("listener.name.{}.{CLIENT_AUTH}", listener.name.to_ascii_lowercase())
    };
    let without_own_key = |protocol| {
        config.listeners().find(|it| it.protocol == protocol && !config.is_set(&own_key(it)))
    };
    if without_own_key(SecurityProtocol::Ssl).is_some() {
        return None;
    }
    Some(format!(
        "{CLIENT_AUTH}=required does not apply to SASL_SSL listeners, so clients need no certificate; set \
         {}=required, or remove the setting",
        own_key(without_own_key(SecurityProtocol::SaslSsl)?)
    ))
}

/// The protocols for which a setting without a prefix may be meant. A dedicated controller may share its file with the
/// brokers, whose listeners only the map names.
fn protocols_in_use(config: &BrokerConfig) -> Vec<SecurityProtocol> {
    let mut names: Vec<&str> = config.listeners().map(|listener| listener.name.as_str()).collect();
    names.extend(config.controller_listener_names().iter().map(String::as_str));
    if !config.is_broker() {
        names.extend(config.mapped_listeners());
    }
    names.into_iter().filter_map(|name| config.protocol(name)).collect()
}

fn without_listener(key: &str, feature: &str) -> String {
    format!(
        "{key} has no effect, because no listener uses {feature}; change {MAP}, or remove the setting"
    )
}

impl BrokerConfig {
    /// Returns the unsafe settings, and those that leave a node less protected than they suggest, each with its problem.
    /// The latter do not prevent a bootstrap, because templates set them for every cluster, or a firewall may help.
    #[must_use]
    pub fn protection_gaps(&self) -> Settings {
        let file = self.layer(Source::StaticBroker).into_iter().flatten();
        let idle = file.filter_map(|(name, value)| {
            Some((name.clone(), idle_setting(self, name, value.trim())?))
        });
        let min_isr = overridden_min_isr(self)
            .map(|problem| (keys::MIN_INSYNC_REPLICAS.name().to_owned(), problem));
        let unsafe_settings = self.unsafe_settings().clone();
        idle.chain(open_listeners(self)).chain(min_isr).chain(unsafe_settings).collect()
    }

    /// Whether a listener authenticates its clients, but no authorizer tells them apart. That may be intended.
    #[must_use]
    pub fn authenticates_without_acls(&self) -> bool {
        !self.has_authorizer() && self.listeners().any(|it| self.requires_authentication(&it.name))
    }
}

/// Checks a setting that suggests TLS or SASL, but does not enable it.
fn idle_setting(config: &BrokerConfig, name: &str, value: &str) -> Option<String> {
    if value.is_empty() {
        return None;
    }
    if name == "security.protocol" {
        let is_unused = !protocols_in_use(config).contains(&SecurityProtocol::of(value)?);
        return (is_unused && !value.eq_ignore_ascii_case("PLAINTEXT"))
            .then(|| without_listener(name, value));
    }
    if name == CLIENT_AUTH && value.eq_ignore_ascii_case("required") {
        return client_auth_for_sasl(config);
    }
    let key = find_broker(name)?.name;
    let (feature, has): (_, fn(SecurityProtocol) -> bool) = match key {
        "ssl.keystore.location" | "ssl.keystore.key" => ("TLS", SecurityProtocol::has_tls),
        ENABLED_MECHANISMS | "sasl.jaas.config" | "sasl.oauthbearer.jwks.endpoint.url" => {
            ("SASL", SecurityProtocol::has_sasl)
        }
        CLIENT_AUTH if value.eq_ignore_ascii_case("requested") => {
            return optional_certificates(config, name);
        }
        _ => return None,
    };
    if key == name {
        return (!protocols_in_use(config).into_iter().any(has))
            .then(|| without_listener(name, feature));
    }
    let Listener { name: listener, protocol, .. } = selected_listener(config, name)?;
    (!has(*protocol)).then(|| {
        format!("{name} has no effect, because listener {listener} uses {protocol}; change {MAP}")
    })
}

fn optional_certificates(config: &BrokerConfig, name: &str) -> Option<String> {
    let admits_anonymous = |listener: &Listener| {
        let value = config.listener_text(&listener.name, CLIENT_AUTH);
        listener.protocol == SecurityProtocol::Ssl
            && value.is_some_and(|it| it.eq_ignore_ascii_case("requested"))
    };
    (!denies_anonymous(config) && config.listeners().any(admits_anonymous)).then(|| {
        format!("{name}=requested admits clients without a certificate, and no ACL restricts them; set it to required")
    })
}

fn overridden_min_isr(config: &BrokerConfig) -> Option<String> {
    let key = keys::MIN_INSYNC_REPLICAS;
    let wanted: i32 = config.layer(Source::StaticBroker)?.get(key.name())?.trim().parse().ok()?;
    let effective = config.get(key);
    (wanted > effective).then(|| {
        format!(
            "min.insync.replicas={wanted} in the node's configuration has no effect, because the cluster has the value \
             {effective}; run `ottla config set broker default min.insync.replicas={wanted}`, or remove the setting"
        )
    })
}

/// Returns the listeners through which other machines can bypass the authentication of another one, each with its problem.
fn open_listeners(config: &BrokerConfig) -> impl Iterator<Item = (String, String)> {
    let authenticates = |listener: &&Listener| config.requires_authentication(&listener.name);
    let applies =
        config.listeners().any(|listener| authenticates(&listener)) && !denies_anonymous(config);
    let open =
        config.listeners().filter(move |it| applies && !authenticates(it) && !is_on_loopback(it));
    open.map(|listener| {
        let problem = format!(
            "listener {listener} serves anonymous clients, although another listener requires authentication; secure it too, \
             or bind it to localhost"
        );
        (format!("listener {}", listener.name), problem)
    })
}

fn is_on_loopback(listener: &Listener) -> bool {
    listener.server.host == "localhost"
        || listener.server.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn denies_anonymous(config: &BrokerConfig) -> bool {
    let allows_everyone =
        config.text(ALLOW_EVERYONE).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    let is_super_user = config.text("super.users").is_some_and(|it| it.contains("User:ANONYMOUS"));
    config.has_authorizer() && !allows_everyone && !is_super_user
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTHORIZER: &str =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    /// A single node whose listener CLIENT has the `protocol`.
    fn node(protocol: &str, settings: &str) -> BrokerConfig {
        let file = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
             listeners=CLIENT://:9092,CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n\
             inter.broker.listener.name=CLIENT\n{MAP}=CLIENT:{protocol},CONTROLLER:PLAINTEXT,OTHER_NODES:SSL\n{}",
            settings.replace(' ', "\n")
        );
        BrokerConfig::load(Some(&file), &[]).unwrap().0
    }

    #[test]
    fn a_protection_without_effect_is_unsafe() {
        for (protocol, setting, part) in [
            ("SSL", "listener.name.clients.ssl.client.auth=required", "clients does not select"),
            (
                "SSL",
                "listener.name.CLIENT.ssl.client.auth=required",
                "write it as listener.name.client.",
            ),
            (
                "SSL",
                "listener.name.client.plain.ssl.client.auth=required",
                "client.plain does not select",
            ),
            ("SSL", "ssl.client.authentication=required", "write ssl.client.auth,"),
            ("SSL", "listener.name.client.plain.sasl.jaas.config=x", "listener CLIENT uses SSL"),
            (
                "SASL_SSL",
                "ssl.client.auth=required",
                "set listener.name.client.ssl.client.auth=required",
            ),
            ("SASL_SSL", "listener.name.client.scram-sha512.sasl.jaas.config=x", "does not select"),
            (
                "SASL_SSL",
                "listener.name.client.authorizer.class.name=x",
                "cannot be set per listener",
            ),
            ("PLAINTEXT", "ssl.client.auth=required", "no listener uses TLS"),
            (
                "SASL_PLAINTEXT",
                "listener.name.client.ssl.client.auth=required",
                "map it to SSL or SASL_SSL",
            ),
            ("SSL", "ssl.client.auth=required ssl.client.auth=none", "line 8 has no effect"),
            (
                "SASL_SSL",
                &format!("{ALLOW_EVERYONE}=false {AUTHORIZER} {ALLOW_EVERYONE}=true"),
                "line 10 sets it again",
            ),
            ("SASL_SSL", &format!("{AUTHORIZER} authorizer.class.name="), "sets it again"),
            ("SASL_SSL", "super.users=User:admin", "without an authorizer"),
            ("SASL_SSL", "allow.everyone.if.no.acl.found=false", "without an authorizer"),
        ] {
            let config = node(protocol, setting);
            let key = setting.split('=').next().unwrap();
            let problem =
                config.unsafe_settings().get(key).unwrap_or_else(|| panic!("{setting} passes"));
            assert!(problem.contains(part), "{problem}");
        }
    }

    #[test]
    fn a_setting_that_applies_here_or_on_another_node_is_safe() {
        for (protocol, settings) in [
            ("SSL", "ssl.client.auth=required ssl.keystore.location=/a"),
            ("SSL", "ssl.client.auth=none ssl.client.auth=required ssl.client.auth=required"),
            (
                "SSL",
                "listener.name.other_nodes.ssl.client.auth=required listener.name.other.nodes.ssl.key.password=a",
            ),
            ("SASL_SSL", "ssl.client.auth=required listener.name.client.ssl.client.auth=none"),
            (
                "SASL_SSL",
                "listener.name.client.scram-sha-512.sasl.jaas.config=x ssl.client.auth=none",
            ),
            (
                "PLAINTEXT",
                "allow.everyone.if.no.acl.found=true super.users= confluent.license=a num.partition=1",
            ),
            (
                "PLAINTEXT",
                &format!(
                    "{AUTHORIZER} super.users=User:admin allow.everyone.if.no.acl.found=false"
                ),
            ),
        ] {
            assert_eq!(node(protocol, settings).protection_gaps(), Settings::new());
        }
    }

    #[test]
    fn other_gaps_do_not_prevent_a_bootstrap() {
        let lowered = Settings::from([("min.insync.replicas".to_owned(), "1".to_owned())]);
        for (protocol, setting) in [
            ("PLAINTEXT", "ssl.keystore.location=/a"),
            ("SSL", "sasl.enabled.mechanisms=PLAIN"),
            ("PLAINTEXT", "listener.name.client.ssl.keystore.key=a"),
            ("SSL", "security.protocol=SASL_SSL"),
            ("SSL", "ssl.client.auth=requested"),
            ("SASL_SSL", "listeners=CLIENT://:9092,CONTROLLER://:9093"),
            ("SASL_SSL", "listeners=CLIENT://:9092,CONTROLLER://10.0.0.1:9093"),
            (
                "SASL_SSL",
                "listeners=CLIENT://:9092,OTHER_NODES://:9094,CONTROLLER://localhost:9093 \
                 listener.name.other_nodes.ssl.client.auth=required ssl.client.auth=required",
            ),
            ("PLAINTEXT", "min.insync.replicas=2"),
        ] {
            let (config, _) =
                node(protocol, setting).with_dynamic(lowered.clone(), Settings::new());
            assert!(config.unsafe_settings().is_empty(), "{setting}");
            assert_eq!(config.protection_gaps().len(), 1, "{setting}");
        }
    }
}
