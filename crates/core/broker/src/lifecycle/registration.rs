//! Builds the requests with which a node registers with the active controller.

use ottla_config::keys;
use ottla_metadata::{features, mirror};
use ottla_protocol::messages::broker_registration_request::{Feature, Listener};
use ottla_protocol::messages::{BrokerRegistrationRequest, ControllerRegistrationRequest};
use ottla_replication::LocalLogs;

use super::NodeLifecycle;

impl NodeLifecycle {
    pub(super) fn broker_registration(
        &self,
        advertised: &[ottla_config::Listener],
        previous_epoch: i64,
    ) -> BrokerRegistrationRequest {
        let config = self.cache.config();
        let listeners = advertised.iter().map(|listener| Listener {
            name: listener.name.as_str().into(),
            host: listener.server.host.as_str().into(),
            port: listener.server.port,
            security_protocol: listener.protocol.id(),
            ..Listener::default()
        });
        let features = registered_features().map(|feature| Feature {
            name: feature.name.into(),
            min_supported_version: feature.min,
            max_supported_version: feature.max,
            ..Feature::default()
        });
        let directories = self.logs.directories().iter();
        let online = directories.filter(|dir| dir.holds_replicas() && dir.offline().is_none());
        let mut log_dirs: Vec<_> = online.map(|directory| directory.id).collect();
        log_dirs.sort_unstable();
        let mut request = BrokerRegistrationRequest {
            broker_id: self.cache.node_id().0,
            cluster_id: self.cache.cluster_id().into(),
            incarnation_id: self.runtime.random_uuid(),
            listeners: listeners.collect(),
            features: features.collect(),
            rack: config.get(keys::BROKER_RACK).map(Into::into),
            log_dirs,
            previous_broker_epoch: -1,
            ..BrokerRegistrationRequest::default()
        };
        self.claim_intact_logs(&mut request, previous_epoch);
        request
    }

    /// Adds what the clean shutdown in `previous_epoch`, or else the restart proof, says about the logs.
    fn claim_intact_logs(&self, request: &mut BrokerRegistrationRequest, previous_epoch: i64) {
        // Read the proof after a clean shutdown too: the read also records whether the mount is the same.
        let proof = self.logs.proof.read();
        let was_shutdown_clean = previous_epoch >= 0;
        if !was_shutdown_clean && let Some(proof) = proof {
            if proof.is_same_mount {
                request.previous_broker_epoch = proof.synced.broker_epoch;
            } else {
                proof.synced.attach(request);
            }
        } else {
            request.previous_broker_epoch = previous_epoch;
        }
    }

    /// Builds the request with which this process registers as a controller (KIP-919).
    pub(super) fn controller_registration(
        &self,
        advertised: &[ottla_config::Listener],
    ) -> ControllerRegistrationRequest {
        use ottla_protocol::messages::controller_registration_request as request;
        let listeners = advertised.iter().map(|listener| request::Listener {
            name: listener.name.as_str().into(),
            host: listener.server.host.as_str().into(),
            port: listener.server.port,
            security_protocol: listener.protocol.id(),
            ..request::Listener::default()
        });
        let features = registered_features().chain([features::TOPIC_LIMITS]);
        let features = features.map(|feature| request::Feature {
            name: feature.name.into(),
            min_supported_version: feature.min,
            max_supported_version: feature.max,
            ..request::Feature::default()
        });
        ControllerRegistrationRequest {
            controller_id: self.cache.node_id().0,
            incarnation_id: self.runtime.random_uuid(),
            listeners: listeners.collect(),
            features: features.collect(),
            ..ControllerRegistrationRequest::default()
        }
    }
}

fn registered_features() -> impl Iterator<Item = features::Feature> {
    features::SUPPORTED_FEATURES
        .iter()
        .copied()
        .chain([mirror::FEATURE, features::DEAD_LETTER_FALLBACK])
}
