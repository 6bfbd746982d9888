//! Runs the startup checks on the settings that a node reports in DescribeConfigs.

use ottla_config::keys::find_broker;
use ottla_config::{BrokerConfig, ConfigError, Settings, Source};

use super::{Check, Scope, Verdict, inspect, remote_storage};
use crate::config::Loaded;

/// Stands in for a password, so that the checks see that it is set.
const HIDDEN: &str = "[hidden]";

/// One setting in one layer of a running node's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedSetting {
    /// The key.
    pub name: String,
    /// The value; `None` if the node hides it, as it does with passwords and with keys that it does not know.
    pub value: Option<String>,
    /// The layer. Only the static and the two dynamic broker layers count.
    pub source: Source,
}

/// The described settings by layer, with stand-ins for hidden values.
#[derive(Default)]
struct Layers {
    file: Settings,
    cluster: Settings,
    broker: Settings,
    /// The keys whose values only the node's machine can check.
    hidden: Vec<String>,
    /// Whether a hidden value is one that other settings may depend on, such as `listeners` from a provider.
    is_incomplete: bool,
}

/// Runs the checks of startup that need only the settings, and lists the others as [`Verdict::NotChecked`].
#[must_use]
pub fn check_described(settings: &[DescribedSetting]) -> Vec<Check> {
    let mut layers = Layers::default();
    settings.iter().for_each(|setting| layers.add(setting));
    let mut checks = layers.check();
    layers.hidden.sort_unstable();
    layers.hidden.dedup();
    if !layers.hidden.is_empty() {
        let message = format!("the values of {}", layers.hidden.join(", "));
        checks.push(Check::new("settings", Verdict::NotChecked, message));
    }
    checks
}

impl Layers {
    fn add(&mut self, DescribedSetting { name, value, source }: &DescribedSetting) {
        let layer = match source {
            Source::StaticBroker => &mut self.file,
            Source::DynamicDefaultBroker => &mut self.cluster,
            Source::DynamicBroker => &mut self.broker,
            _ => return,
        };
        if let Some(value) = value {
            layer.insert(name.clone(), value.clone());
            return;
        }
        self.hidden.push(name.clone());
        let is_static = *source == Source::StaticBroker;
        // The SASL check supplies login modules of its own, and providers need not run.
        let is_login_module = is_static && name.ends_with("sasl.jaas.config");
        if is_login_module || name.starts_with("config.providers") {
            return;
        }
        let stand_in = match find_broker(name) {
            Some(row) if row.sensitive() => HIDDEN,
            Some(_) => {
                self.is_incomplete |= is_static;
                return;
            }
            None => "",
        };
        layer.insert(name.clone(), stand_in.to_owned());
    }

    fn check(&self) -> Vec<Check> {
        let pairs: Vec<_> = self.file.iter().map(|(key, value)| (&**key, &**value)).collect();
        // The empty file keeps the packaged single-node settings out.
        let (config, warnings) = match BrokerConfig::load(Some(""), &pairs) {
            Ok(loaded) => loaded,
            Err(error) => {
                let is_certain =
                    matches!(error, ConfigError::Value { .. } | ConfigError::Unsafe(_));
                let failed = Check::new("settings", Verdict::Failed, error.to_string());
                return vec![if is_certain { failed } else { self.unless_incomplete(failed) }];
            }
        };
        let loaded = Loaded {
            config,
            file: None,
            warnings,
            formats: false,
            advertises_reached: false,
            has_default_host: false,
            gateway: None,
            cluster_id: None,
            credentials: Vec::new(),
        };
        let scope = Scope::Described { cluster: &self.cluster, broker: &self.broker };
        let checks = inspect(&loaded, scope).into_checks().into_iter();
        // The checks of classes look at one value each; those of listeners and stores combine several.
        let combines = |check: &Check| ["TLS", "SASL", remote_storage::AREA].contains(&check.name);
        checks
            .map(|check| if combines(&check) { self.unless_incomplete(check) } else { check })
            .collect()
    }

    /// Withdraws a failure that a hidden value might resolve.
    fn unless_incomplete(&self, check: Check) -> Check {
        if check.verdict != Verdict::Failed || !self.is_incomplete {
            return check;
        }
        let message = format!("whether a hidden value resolves \"{}\"", check.message);
        Check::new(check.name, Verdict::NotChecked, message)
    }
}
