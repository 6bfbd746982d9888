//! Rejects dynamic broker settings that would have no effect. Brokers store any key, as Kafka's do.

use ottla_config::{dynamic_key_problem, ignored_listener_key};

use super::configs::{ConfigEntry, ConfigResource};
use super::validate::Validated;
use crate::Cluster;

impl Cluster {
    /// Checks the keys to set on a broker, or on all brokers. A key that this release does not know passes if the broker
    /// describes it as dynamic, as a later release or another vendor's broker may.
    pub async fn check_dynamic_keys(
        &mut self,
        resource: &ConfigResource,
        keys: &[&str],
    ) -> Validated {
        let is_doubtful =
            |key: &&&str| dynamic_key_problem(key).is_some() || key.starts_with("listener.name.");
        let doubtful: Vec<&str> = keys.iter().filter(is_doubtful).copied().collect();
        if doubtful.is_empty() {
            return Ok(());
        }
        let described = self.describe_one_broker(resource).await;
        let map = described.iter().find(|entry| entry.name == "listener.security.protocol.map");
        let listeners: Option<Vec<&str>> =
            map.and_then(|entry| entry.value.as_deref()).map(|map| {
                map.split(',').filter_map(|pair| Some(pair.rsplit_once(':')?.0.trim())).collect()
            });
        let problem = |key: &str| {
            let is_dynamic = described.iter().any(|entry| entry.name == key && !entry.read_only);
            let unknown = dynamic_key_problem(key).filter(|_| !is_dynamic);
            unknown.or_else(|| ignored_listener_key(key, listeners.as_deref()?))
        };
        doubtful.into_iter().find_map(problem).map_or(Ok(()), Err)
    }

    /// Returns the settings of the broker that `resource` names, or else of any. Returns none if that broker is down.
    async fn describe_one_broker(&mut self, resource: &ConfigResource) -> Vec<ConfigEntry> {
        let id = resource.name.parse().ok().or_else(|| self.nodes.keys().next().copied());
        match id.filter(|id| self.nodes.contains_key(id)) {
            Some(id) => {
                self.describe_config(&ConfigResource::broker(id), false).await.unwrap_or_default()
            }
            None => Vec::new(),
        }
    }
}
