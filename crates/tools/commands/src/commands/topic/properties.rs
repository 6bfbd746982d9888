//! The `--property` option of `topic produce`, `consume` and `tail`. Each property takes effect, or causes a warning
//! or an error.

use crate::client::{Access, Cluster, Target};
use crate::client_properties::{Client, Rule, Values, check_value, invalid_value, rows};
use crate::failure::{Failure, Outcome, failed, print_error};
use crate::properties::Properties;
use crate::shared::registry::connection::is_registry_property;

/// The properties that apply only to the `kafka-*` tools, which create topics and wait for them.
const KAFKA_TOOLS_ONLY: [&str; 2] = ["allow.auto.create.topics", "max.block.ms"];
/// The prefixes of the properties that need a consumer group.
const GROUP: [&str; 7] = [
    "group.",
    "session.",
    "heartbeat.",
    "max.poll.",
    "partition.assignment.",
    "auto.commit.",
    "enable.auto.commit",
];

/// The properties on the command line, and the options that stand for one.
pub(super) struct PropertyArgs {
    client: Client,
    properties: Properties,
}

impl PropertyArgs {
    pub(super) fn new(client: Client, pairs: &[(String, String)]) -> Outcome<Self> {
        for (name, value) in pairs {
            let row = rows(name).find(|row| row.clients.contains(&client));
            if let Some(row) = row.filter(|row| row.rule != Rule::Harmless) {
                check_value(row, name, value.trim())?;
            }
        }
        let mut properties = Properties::default();
        properties.extend(pairs.iter().cloned());
        Ok(Self { client, properties })
    }

    pub(super) const fn values(&self) -> Values<'_> {
        Values { client: self.client, properties: &self.properties }
    }

    /// Sets a property unless the command line has it.
    pub(super) fn set_default(&mut self, name: &str, value: &str) {
        if self.values().text(name).is_none() {
            self.properties.extend([(name.to_owned(), value.to_owned())]);
        }
    }

    /// Takes the properties of a formatter or reader; `None` if there are none.
    pub(super) fn take_format(
        &mut self,
        flags: &[&str],
        texts: &[&str],
    ) -> Outcome<Option<Properties>> {
        let mut taken = None::<Properties>;
        for (name, value) in std::mem::take(&mut self.properties) {
            if flags.contains(&name.as_str()) {
                let flag = value.trim().to_lowercase();
                flag.parse::<bool>().map_err(|_| invalid_value(&name, &value, "true or false"))?;
                taken.get_or_insert_default().extend([(name, flag)]);
            } else if texts.contains(&name.as_str()) {
                taken.get_or_insert_default().extend([(name, value)]);
            } else {
                self.properties.extend([(name, value)]);
            }
        }
        Ok(taken)
    }

    /// Warns of the properties without effect, and applies those of the connection. Returns the client configuration
    /// with its overrides.
    pub(super) async fn finish(
        self,
        file: &Properties,
        uses_registry: bool,
        cluster: &mut Cluster,
    ) -> Outcome<Properties> {
        let (all, values) = (overridden(file, self.properties.clone())?, self.values());
        if let Some(servers) = values.text("bootstrap.servers") {
            let named = Target::parse(servers, cluster.target.timeout).map_err(Failure::Usage)?;
            let names = "-b (or OTTLA_BROKERS) and bootstrap.servers";
            agreed(names, Some(&cluster.target.brokers), Some(&named.brokers))?;
        }
        let protocol = all.first(&["security.protocol"]).unwrap_or_default().to_lowercase();
        for (name, _) in self.properties.clone() {
            if let Some(reason) = self.why_unused(&name, &protocol, uses_registry) {
                print_error(format_args!(
                    "ottla: warning: the property {name} has no effect {reason}"
                ));
            }
        }
        let timeout = values.millis("request.timeout.ms");
        if timeout.is_some() || values.text("client.id").is_some() {
            let access = Access::new(&all).map_err(failed)?;
            let access =
                access.with_client_id(all.first(&["client.id"])).with_request_timeout(timeout);
            *cluster = Cluster::connect(cluster.target.clone().with_access(access)).await?;
        }
        Ok(all)
    }

    fn why_unused(&self, name: &str, protocol: &str, uses_registry: bool) -> Option<&'static str> {
        let is_applied = !KAFKA_TOOLS_ONLY.contains(&name)
            && rows(name)
                .any(|row| row.rule == Rule::Applied && row.clients.contains(&self.client));
        // The registry's client can inherit the TLS and SASL settings.
        let lacks =
            |layer: &str| name.contains(layer) && !protocol.contains(layer) && !uses_registry;
        if is_registry_property(name) {
            (!uses_registry).then_some(match self.client {
                Client::Producer => "on the records without --key-schema or --value-schema",
                _ => "without --decode",
            })
        } else if !is_applied {
            (!name.starts_with("config.providers.")).then_some("on this command")
        } else if lacks("sasl") || lacks("ssl") {
            Some("with this security.protocol")
        } else if GROUP.iter().any(|start| name.starts_with(start)) {
            self.values().text("group.id").is_none().then_some("without a consumer group")
        } else {
            let codec = name.strip_prefix("compression.")?.strip_suffix(".level")?;
            (!self.values().is("compression.type", codec)).then_some("with this compression.type")
        }
    }
}

/// Adds properties to a resolved client configuration. They may use its config providers.
pub(super) fn overridden(
    file: &Properties,
    pairs: impl IntoIterator<Item = (String, String)>,
) -> Outcome<Properties> {
    let (mut all, mut added) = (file.clone(), Properties::default());
    added.extend(pairs);
    if added.first(&["sasl.username", "sasl.password"]).is_some() {
        // The file's login module would take precedence.
        all.extend([("sasl.jaas.config".to_owned(), String::new())]);
    }
    let mut unresolved = Properties::default();
    unresolved.extend(
        file.clone()
            .into_iter()
            .filter(|(name, _)| name.starts_with("config.providers"))
            .chain(added),
    );
    all.extend(unresolved.resolved()?);
    Ok(all)
}

/// The value of a setting that both an option and a property can give.
pub(super) fn agreed<T: PartialEq>(
    names: &str,
    option: Option<T>,
    property: Option<T>,
) -> Outcome<Option<T>> {
    match (option, property) {
        (Some(one), Some(other)) if one != other => {
            Err(Failure::Usage(format!("{names} contradict each other; remove one")))
        }
        (option, property) => Ok(option.or(property)),
    }
}
