//! The replication of a cluster whose operator has chosen none. Kafka's defaults are one replica and a min ISR of 1.
//!
//! A new topic gets up to three replicas. A new cluster's default `min.insync.replicas` becomes 2 when its third broker
//! registers. A cluster-wide config, written at bootstrap, marks the cluster until that is decided, so an upgrade or a
//! later growth changes no minimum.

use ottla_protocol::messages::BrokerRegistrationRequest;
use ottla_protocol::private_tags::{EXPLICIT_MIN_ISR, PrivateField};

use crate::controller::ControllerConfig;
use crate::image::{ConfigResource, Image};
use crate::placement::is_cordoned;
use crate::record::VersionedRecord;

/// The most replicas that a topic gets by default.
pub const DEFAULT_REPLICAS_MAX: usize = 3;

/// The cluster-wide config that marks a new cluster whose min ISR is still to be decided.
pub(crate) const PENDING_KEY: &str = "ottla.min.insync.replicas.pending";

pub(crate) const MIN_ISR: &str = "min.insync.replicas";

/// In a broker's registration: its static configuration sets `min.insync.replicas`. The field has no content.
pub struct ExplicitMinIsr;

impl PrivateField for ExplicitMinIsr {
    const TAG: u32 = EXPLICIT_MIN_ISR;

    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(_: &[u8]) -> Option<Self> {
        Some(Self)
    }
}

/// Returns the replication factor of a new topic if `default.replication.factor` is not set.
#[must_use]
pub fn default_replication_factor(image: &Image) -> i16 {
    let usable = image.brokers().filter(|broker| !is_cordoned(broker)).count();
    i16::try_from(usable.clamp(1, DEFAULT_REPLICAS_MAX)).unwrap_or(1)
}

/// Returns the record that marks a cluster at its bootstrap.
pub(crate) fn mark_pending() -> VersionedRecord {
    ConfigResource::default_broker().config_record(PENDING_KEY, Some("true"))
}

/// Returns the record that removes the mark, if the cluster has it.
pub(crate) fn end_pending(image: &Image) -> Option<VersionedRecord> {
    let cluster = ConfigResource::default_broker();
    image.config_value(&cluster, PENDING_KEY)?;
    Some(cluster.config_record(PENDING_KEY, None))
}

/// Returns the records that decide a new cluster's min ISR, if this registration does so.
pub(crate) fn on_registration(
    image: &Image,
    config: &ControllerConfig,
    request: &BrokerRegistrationRequest,
) -> Vec<VersionedRecord> {
    let Some(end) = end_pending(image) else { return Vec::new() };
    if config.broker.is_set(MIN_ISR) || ExplicitMinIsr::is_in(&request.unknown_tagged_fields) {
        return vec![end];
    }
    let others = image.brokers().filter(|broker| broker.id.0 != request.broker_id).count();
    if others + 1 < DEFAULT_REPLICAS_MAX {
        return Vec::new();
    }
    // Any topic so far has fewer than three replicas. With two, it would reject writes during each restart.
    if image.topic_count() > 0 {
        return vec![end];
    }
    vec![end, ConfigResource::default_broker().config_record(MIN_ISR, Some("2"))]
}
