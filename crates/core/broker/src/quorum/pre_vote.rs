//! Sends pre-votes (KIP-996), also to voters that lack them.
//!
//! Kafka 3.9 closes the connection at a pre-vote. So does a voter that rejects this node's certificate, and a proxy
//! without a backend. Only an ApiVersions response tells them apart.

use std::sync::Arc;

use ottla_protocol::ApiKey;
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, VoteRequest, VoteResponse,
};
use ottla_raft::RaftResponse;
use ottla_runtime::rpc::{CallError, Sender, TrafficClass};

use super::MetadataQuorum;
use super::requests::{Sent, parse_vote};

/// The first version of Vote with pre-votes.
const PRE_VOTE_VERSION: i16 = 2;
/// The version of ApiVersions that every release supports.
const API_VERSIONS_VERSION: i16 = 0;
/// A voter without pre-votes is assumed to grant one only after this many lost elections, which take about three
/// seconds. A healthy leader is usually found before that.
const LOST_ELECTIONS_MIN: u32 = 12;

impl MetadataQuorum {
    pub(super) fn send_pre_vote(&self, sent: Arc<Sent>, request: &VoteRequest, epoch: LeaderEpoch) {
        let to = sent.address.clone();
        let on_response = move |quorum: &Self, response: Result<VoteResponse, CallError>| {
            let code = response.as_ref().map(|response| response.error_code);
            quorum.record_contact(sent.address.clone(), code);
            match response {
                Ok(response) => quorum.on_voter_response(&sent, parse_vote(&response)),
                Err(CallError::Disconnected(_)) if quorum.may_assume_pre_votes() => {
                    quorum.assume_pre_vote_if_unsupported(sent, epoch);
                }
                Err(_) => quorum.on_voter_response(&sent, None),
            }
        };
        let timeout = self.election_request_timeout();
        self.call_address(
            TrafficClass::Quorum,
            to,
            PRE_VOTE_VERSION,
            request,
            timeout,
            on_response,
        );
    }

    /// Whether the quorum may include Kafka 3.9, and this node has waited long enough for a leader.
    fn may_assume_pre_votes(&self) -> bool {
        let all_have_pre_votes = self.cache.image().metadata_version().has_pre_votes();
        !all_have_pre_votes && self.state.status().lost_elections >= LOST_ELECTIONS_MIN
    }

    /// Counts the pre-vote as granted if the voter says that it has no pre-votes, and as failed otherwise.
    fn assume_pre_vote_if_unsupported(&self, sent: Arc<Sent>, epoch: LeaderEpoch) {
        let to = sent.address.clone();
        let on_response = move |quorum: &Self, response: Result<ApiVersionsResponse, CallError>| {
            if !response.is_ok_and(|response| lacks_pre_votes(&response)) {
                return quorum.on_voter_response(&sent, None);
            }
            let granted = RaftResponse { leader: None, address: None, epoch, granted: true };
            quorum.on_voter_response(&sent, Some(granted));
        };
        let request = ApiVersionsRequest::default();
        let timeout = self.request_timeout();
        self.call_address(
            TrafficClass::Quorum,
            to,
            API_VERSIONS_VERSION,
            &request,
            timeout,
            on_response,
        );
    }
}

/// Whether the response comes from a controller whose Vote API has no pre-votes. A listener without that API, such as
/// a broker's, is no voter.
fn lacks_pre_votes(response: &ApiVersionsResponse) -> bool {
    let vote = response.api_keys.iter().find(|api| api.api_key == ApiKey::Vote.key());
    response.error_code == 0 && vote.is_some_and(|vote| vote.max_version < PRE_VOTE_VERSION)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::api_versions_response::ApiVersion;

    use super::*;

    #[test]
    fn only_a_successful_response_with_an_old_vote_api_shows_a_lack_of_pre_votes() {
        for (case, error_code, api, max_version, want) in [
            ("Kafka 3.9", 0, ApiKey::Vote, 1, true),
            ("Kafka 4.0", 0, ApiKey::Vote, 2, false),
            ("a broker's listener", 0, ApiKey::Produce, 1, false),
            ("an error", 35, ApiKey::Vote, 1, false),
        ] {
            let api_keys =
                vec![ApiVersion { api_key: api.key(), max_version, ..Default::default() }];
            let response = ApiVersionsResponse { error_code, api_keys, ..Default::default() };
            assert_eq!(lacks_pre_votes(&response), want, "{case}");
        }
    }
}
