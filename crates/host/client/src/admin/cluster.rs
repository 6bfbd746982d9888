//! Cluster membership and feature levels (KIP-584).

use std::collections::BTreeMap;

use ottla_protocol::messages::update_features_request::FeatureUpdateKey;
use ottla_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest, DescribeClusterResponse,
    UnregisterBrokerRequest, UpdateFeaturesRequest,
};

use crate::failure::{Outcome, check, no_result};
use crate::{CLIENT_ID, Cluster};

/// The kind of node that DescribeCluster lists (KIP-919).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointType {
    /// Brokers.
    Broker = 1,
    /// Controllers.
    Controller = 2,
}

/// The direction of a feature update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpgradeType {
    /// Raises the level.
    Upgrade = 1,
    /// Lowers the level only if no metadata is lost.
    SafeDowngrade = 2,
    /// Lowers the level even if metadata is lost.
    UnsafeDowngrade = 3,
}

impl Cluster {
    /// Lists the brokers or the controllers.
    pub async fn describe_cluster(
        &mut self,
        endpoint_type: EndpointType,
        include_fenced_brokers: bool,
    ) -> Outcome<DescribeClusterResponse> {
        let endpoint_type = endpoint_type as i8;
        let request =
            DescribeClusterRequest { endpoint_type, include_fenced_brokers, ..Default::default() };
        let response = self.call_any(&request).await?;
        check("DescribeCluster", response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }

    /// Lists the fenced brokers; empty if the broker is too old to report them (KIP-1073).
    pub async fn list_fenced_brokers(&mut self) -> Outcome<Vec<i32>> {
        if self.connection_version::<DescribeClusterRequest>().await? < 2 {
            return Ok(Vec::new());
        }
        let brokers = self.describe_cluster(EndpointType::Broker, true).await?.brokers;
        Ok(brokers.iter().filter(|b| b.is_fenced).map(|b| b.broker_id).collect())
    }

    /// Removes a broker's registration from the cluster metadata.
    pub async fn unregister_broker(&mut self, id: i32) -> Outcome {
        let request = UnregisterBrokerRequest { broker_id: id, ..Default::default() };
        let response = self.call_controller(&request, i16::MAX).await?;
        check(format_args!("broker {id}"), response.error_code, response.error_message.as_deref())
    }

    /// Returns the supported and finalized features. Queries the broker `node`, or any broker if `None`.
    pub async fn describe_features(&mut self, node: Option<i32>) -> Outcome<ApiVersionsResponse> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let response = match node {
            Some(id) => self.call_broker(id, &request, i16::MAX).await?,
            None => self.call_any(&request).await?,
        };
        check("ApiVersions", response.error_code, None)?;
        Ok(response)
    }

    /// Returns the finalized level of each feature; empty if the broker has none.
    pub async fn finalized_features(&mut self) -> Outcome<BTreeMap<String, i16>> {
        let levels = self.describe_features(None).await?.finalized_features;
        Ok(levels.iter().map(|level| (level.name.to_string(), level.max_version_level)).collect())
    }

    /// Changes finalized feature levels. Returns one result per feature, in the order of `levels`.
    pub async fn update_features(
        &mut self,
        levels: &BTreeMap<String, i16>,
        upgrade_type: UpgradeType,
        validate_only: bool,
    ) -> Outcome<Vec<Outcome>> {
        let updates = levels.iter().map(|(name, level)| FeatureUpdateKey {
            feature: name.as_str().into(),
            max_version_level: *level,
            upgrade_type: upgrade_type as i8,
            ..Default::default()
        });
        let request = UpdateFeaturesRequest {
            timeout_ms: self.timeout_ms(),
            feature_updates: updates.collect(),
            validate_only,
            ..Default::default()
        };
        let response = self.call_controller(&request, i16::MAX).await?;
        let results = levels.keys().map(|name| {
            check("features", response.error_code, response.error_message.as_deref())?;
            // Only response versions 0 and 1 have a result per feature.
            if response.results.is_empty() {
                return Ok(());
            }
            let own = response.results.iter().find(|result| &*result.feature == name);
            let own = own.ok_or_else(|| no_result(format_args!("feature {name}")))?;
            check(name, own.error_code, own.error_message.as_deref())
        });
        Ok(results.collect())
    }
}
