//! Delegation tokens (KIP-48).

use bytes::Bytes;
use ottla_protocol::messages::create_delegation_token_request::CreatableRenewers;
use ottla_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use ottla_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use ottla_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, RenewDelegationTokenRequest,
};

use crate::Cluster;
use crate::failure::{Outcome, check};

/// A principal's type and name.
pub type Principal = (String, String);

impl Cluster {
    /// Creates a token for `owner`, or else for the authenticated user.
    pub async fn create_delegation_token(
        &mut self,
        owner: Option<Principal>,
        renewers: &[Principal],
        max_lifetime_ms: i64,
    ) -> Outcome<CreateDelegationTokenResponse> {
        let renewer = |(kind, name): &Principal| CreatableRenewers {
            principal_type: kind.as_str().into(),
            principal_name: name.as_str().into(),
            ..Default::default()
        };
        let (owner_type, owner_name) = owner.unzip();
        let request = CreateDelegationTokenRequest {
            owner_principal_type: owner_type.map(Into::into),
            owner_principal_name: owner_name.map(Into::into),
            renewers: renewers.iter().map(renewer).collect(),
            max_lifetime_ms,
            ..Default::default()
        };
        let response = self.call_controller(&request, i16::MAX).await?;
        check("the token", response.error_code, None).map(|()| response)
    }

    /// Renews a token, and returns its new expiry timestamp.
    pub async fn renew_delegation_token(&mut self, hmac: Bytes, period_ms: i64) -> Outcome<i64> {
        let request =
            RenewDelegationTokenRequest { hmac, renew_period_ms: period_ms, ..Default::default() };
        let response = self.call_controller(&request, i16::MAX).await?;
        check("the token", response.error_code, None).map(|()| response.expiry_timestamp_ms)
    }

    /// Makes a token expire after a period, or at once with -1. Returns its new expiry timestamp.
    pub async fn expire_delegation_token(&mut self, hmac: Bytes, period_ms: i64) -> Outcome<i64> {
        let request = ExpireDelegationTokenRequest {
            hmac,
            expiry_time_period_ms: period_ms,
            ..Default::default()
        };
        let response = self.call_controller(&request, i16::MAX).await?;
        check("the token", response.error_code, None).map(|()| response.expiry_timestamp_ms)
    }

    /// Lists the tokens of `owners`. If `owners` is empty, lists every token that the user may see.
    pub async fn describe_delegation_tokens(
        &mut self,
        owners: &[Principal],
    ) -> Outcome<Vec<DescribedDelegationToken>> {
        let owner = |(kind, name): &Principal| DescribeDelegationTokenOwner {
            principal_type: kind.as_str().into(),
            principal_name: name.as_str().into(),
            ..Default::default()
        };
        // On the wire, a null list selects every token and an empty list selects none.
        let owners = (!owners.is_empty()).then(|| owners.iter().map(owner).collect());
        let request = DescribeDelegationTokenRequest { owners, ..Default::default() };
        let response = self.call_any(&request).await?;
        check("tokens", response.error_code, None).map(|()| response.tokens)
    }
}
