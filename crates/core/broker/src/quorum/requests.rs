//! Requests between controllers: Vote, BeginQuorumEpoch, EndQuorumEpoch and voter changes
//! (KIP-853). Corresponds to Kafka's `RequestManager` and `RaftUtil`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_config::keys;
use ottla_metadata::features::KRAFT_VERSION;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::messages::{
    AddRaftVoterRequest, ApiVersionsRequest, ApiVersionsResponse, BeginQuorumEpochRequest,
    EndQuorumEpochRequest, RemoveRaftVoterRequest, UpdateRaftVoterRequest, VoteRequest,
    VoteResponse, add_raft_voter_request as add, begin_quorum_epoch_request as begin,
    end_quorum_epoch_request as end, update_raft_voter_request as update, vote_request as vote,
};
use ottla_raft::{
    Address, BeginEpochRequest, EndEpochRequest, Endpoint, Input, OutboundRequest, RaftRequest,
    RaftResponse, Rejection, ReplicaKey, RequestOutcome, VoteResult, Voter, VoterChange,
};
use ottla_runtime::rpc::{CallError, Sender, TrafficClass};
use ottla_runtime::wait::Promise;

use super::drive::{RaftStep, Requester};
use super::{ControllerReply, MetadataQuorum, QuorumJob, Until};

const TOPIC: &str = "__cluster_metadata";

/// The maximum number of requests in flight to one voter. They are sent one at a time on one connection, so
/// without a limit they would queue up for an unresponsive voter faster than they time out.
const IN_FLIGHT_MAX: usize = 4;
/// The first version of ApiVersions that lists `kraft.version`, whose minimum level is 0.
const API_VERSIONS_VERSION: i16 = 4;

/// A request to another voter. It counts as in flight until this value is dropped.
pub(super) struct Sent {
    number: u64,
    to: BrokerId,
    pub(super) address: Address,
    /// The epoch of a BeginQuorumEpoch request; `None` for other requests.
    begin_epoch: Option<LeaderEpoch>,
}

/// The requests to other voters that have not completed.
#[derive(Default)]
pub(super) struct InFlight(Vec<Weak<Sent>>);

impl InFlight {
    fn admit(&mut self, request: Sent) -> Option<Arc<Sent>> {
        self.0.retain(|sent| sent.strong_count() > 0);
        let earlier =
            || self.0.iter().filter_map(Weak::upgrade).filter(|sent| sent.to == request.to);
        let is_repeated = request.begin_epoch.is_some()
            && earlier().any(|sent| sent.begin_epoch == request.begin_epoch);
        if is_repeated || earlier().count() >= IN_FLIGHT_MAX {
            return None;
        }
        let request = Arc::new(request);
        self.0.push(Arc::downgrade(&request));
        Some(request)
    }
}

impl MetadataQuorum {
    /// Handles a Vote request in a job, because the epoch and the vote must be durable before the response.
    pub(crate) fn vote(&self, request: ottla_raft::VoteRequest) -> Arc<Promise<VoteResult>> {
        let promise = Promise::new();
        let requester = Requester::Candidate(Arc::clone(&promise));
        self.runtime.submit(QuorumJob::StepRaft(RaftStep::new(Input::Vote(request), requester)));
        promise
    }

    /// Handles BeginQuorumEpoch: follows the sender if the request is valid.
    pub(crate) fn begin_epoch(
        &self,
        begin: BeginEpochRequest,
    ) -> Arc<Promise<Result<(), Rejection>>> {
        self.submit_leader_input(Input::Claim(begin))
    }

    /// Handles EndQuorumEpoch: the leader has resigned.
    pub(crate) fn end_epoch(&self, end: EndEpochRequest) -> Arc<Promise<Result<(), Rejection>>> {
        self.submit_leader_input(Input::EndOfEpoch(end))
    }

    /// Adds a voter once it has responded to ApiVersions at `address`. The new voter counts towards
    /// the majority immediately, so an unreachable one could stop the quorum.
    pub(crate) fn add_voter(
        &self,
        voter: Voter,
        address: Address,
        until: Until,
    ) -> Arc<Promise<ControllerReply>> {
        if self.kraft_version() == 0 {
            return Promise::completed(Err(ErrorCode::UnsupportedVersion));
        }
        let request = ApiVersionsRequest {
            client_software_name: "ottla".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let promise = Promise::new();
        let result = Arc::clone(&promise);
        let on_response =
            move |quorum: &Self, response: Result<_, CallError>| match supported_kraft_versions(
                response.ok(),
                quorum.kraft_version(),
            ) {
                Ok(kraft_versions) => {
                    let change = VoterChange::Add(Voter { kraft_versions, ..voter });
                    quorum.runtime.submit(QuorumJob::ChangeVoters(change, until, result));
                }
                Err(error) => result.complete(Err(error)),
            };
        let (version, timeout) = (API_VERSIONS_VERSION, self.request_timeout());
        self.call_address(TrafficClass::Quorum, address, version, &request, timeout, on_response);
        promise
    }

    fn submit_leader_input(&self, input: Input) -> Arc<Promise<Result<(), Rejection>>> {
        let promise = Promise::new();
        let requester = Requester::Leader(Arc::clone(&promise));
        self.runtime.submit(QuorumJob::StepRaft(RaftStep::new(input, requester)));
        promise
    }

    /// Sends a request for Raft. The request fails immediately if too many are in flight to that voter, or if
    /// it repeats a BeginQuorumEpoch that is in flight.
    pub(super) fn send_raft_request(&self, outbound: OutboundRequest) {
        let OutboundRequest { number, to, address, ask: request } = outbound;
        let begin_epoch =
            if let RaftRequest::Begin(epoch, _) = &request { Some(*epoch) } else { None };
        let sent = Sent { number, to: to.id, address, begin_epoch };
        let Some(sent) = self.in_flight.lock().admit(sent) else {
            let failed = RequestOutcome { number, from: to.id, said: None };
            return self.runtime.submit(QuorumJob::StepRaft(Input::Answered(failed).into()));
        };
        let build =
            RequestBuilder { node_id: self.cache.node_id(), cluster_id: self.cache.cluster_id() };
        match request {
            RaftRequest::Vote(ballot) => {
                let request = build.vote(to, &ballot);
                if ballot.pre_vote {
                    self.send_pre_vote(sent, &request, ballot.epoch);
                } else {
                    self.send_to_voter(sent, &request, |response| parse_vote(&response));
                }
            }
            RaftRequest::Begin(epoch, endpoints) => {
                self.send_to_voter(sent, &build.begin(to, epoch, &endpoints), |response| {
                    let partition = response.topics.first()?.partitions.first()?;
                    Some(voter_response(partition.leader_id, partition.leader_epoch))
                });
            }
            RaftRequest::End(epoch, successors) => {
                self.send_to_voter(sent, &build.end(epoch, &successors), |response| {
                    let partition = response.topics.first()?.partitions.first()?;
                    Some(voter_response(partition.leader_id, partition.leader_epoch))
                });
            }
            RaftRequest::Update(epoch, voter) => {
                self.send_to_voter(sent, &build.update(epoch, &voter), |_| None);
            }
            RaftRequest::Add(voter) => {
                let timeout_ms =
                    self.cache.config().get(keys::CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS);
                let version =
                    self.cache.image().metadata_version().request_version::<AddRaftVoterRequest>();
                self.send_to_voter(sent, &build.add(&voter, timeout_ms, version), |_| None);
            }
            RaftRequest::Remove(voter) => self.send_to_voter(sent, &build.remove(voter), |_| None),
        }
    }

    pub(super) fn on_voter_response(&self, sent: &Sent, response: Option<RaftResponse>) {
        let response = RequestOutcome { number: sent.number, from: sent.to, said: response };
        self.runtime.submit(QuorumJob::StepRaft(Input::Answered(response).into()));
    }

    pub(super) fn request_timeout(&self) -> Duration {
        self.cache.duration(keys::CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS)
    }

    /// The timeout of a request whose response may wait for the other voter's disk.
    pub(super) fn election_request_timeout(&self) -> Duration {
        self.request_timeout() + self.state.status().timeout_extension
    }

    /// Sends a request to a voter and submits its response or failure to Raft.
    fn send_to_voter<R: ApiRequest>(
        &self,
        sent: Arc<Sent>,
        request: &R,
        parse: impl FnOnce(R::Response) -> Option<RaftResponse> + Send + 'static,
    ) {
        let version = self.cache.image().metadata_version().request_version::<R>();
        let (to, timeout) = (sent.address.clone(), self.election_request_timeout());
        let on_response = move |quorum: &Self, response: Result<_, CallError>| {
            if let Err(error) = &response {
                quorum.record_contact(sent.address.clone(), Err(error));
            }
            quorum.on_voter_response(&sent, response.ok().and_then(parse));
        };
        self.call_address(TrafficClass::Quorum, to, version, request, timeout, on_response);
    }
}

struct RequestBuilder<'a> {
    node_id: BrokerId,
    cluster_id: &'a str,
}

impl RequestBuilder<'_> {
    fn vote(&self, to: ReplicaKey, ballot: &ottla_raft::VoteRequest) -> VoteRequest {
        let partition = vote::PartitionData {
            replica_epoch: ballot.epoch.0,
            replica_id: self.node_id.0,
            replica_directory_id: ballot.candidate.directory_id,
            voter_directory_id: to.directory_id,
            last_offset_epoch: ballot.last_epoch.0,
            last_offset: ballot.log_end.0,
            pre_vote: ballot.pre_vote,
            ..Default::default()
        };
        let topic = vote::TopicData {
            topic_name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        VoteRequest {
            cluster_id: Some(self.cluster_id.into()),
            voter_id: to.id.0,
            topics: vec![topic],
            ..Default::default()
        }
    }

    fn begin(
        &self,
        to: ReplicaKey,
        epoch: LeaderEpoch,
        endpoints: &[Endpoint],
    ) -> BeginQuorumEpochRequest {
        let partition = begin::PartitionData {
            voter_directory_id: to.directory_id,
            leader_id: self.node_id.0,
            leader_epoch: epoch.0,
            ..Default::default()
        };
        let topic = begin::TopicData {
            topic_name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let endpoint = |endpoint: &Endpoint| begin::LeaderEndpoint {
            name: endpoint.listener.as_str().into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            ..Default::default()
        };
        BeginQuorumEpochRequest {
            cluster_id: Some(self.cluster_id.into()),
            voter_id: to.id.0,
            topics: vec![topic],
            leader_endpoints: endpoints.iter().map(endpoint).collect(),
            ..Default::default()
        }
    }

    fn end(&self, epoch: LeaderEpoch, successors: &[ReplicaKey]) -> EndQuorumEpochRequest {
        let candidate = |key: &ReplicaKey| end::ReplicaInfo {
            candidate_id: key.id.0,
            candidate_directory_id: key.directory_id,
            ..Default::default()
        };
        let partition = end::PartitionData {
            leader_id: self.node_id.0,
            leader_epoch: epoch.0,
            preferred_candidates: successors.iter().map(candidate).collect(),
            ..Default::default()
        };
        let topic = end::TopicData {
            topic_name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        EndQuorumEpochRequest {
            cluster_id: Some(self.cluster_id.into()),
            topics: vec![topic],
            ..Default::default()
        }
    }

    fn update(&self, epoch: LeaderEpoch, voter: &Voter) -> UpdateRaftVoterRequest {
        let listener = |endpoint: &Endpoint| update::Listener {
            name: endpoint.listener.as_str().into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            ..Default::default()
        };
        let (min, max) = voter.kraft_versions;
        UpdateRaftVoterRequest {
            cluster_id: Some(self.cluster_id.into()),
            current_leader_epoch: epoch.0,
            voter_id: voter.key.id.0,
            voter_directory_id: voter.key.directory_id,
            listeners: voter.endpoints.iter().map(listener).collect(),
            kraft_version_feature: update::KRaftVersionFeature {
                min_supported_version: min,
                max_supported_version: max,
                ..Default::default()
            },
            ..Default::default()
        }
    }

    fn add(&self, voter: &Voter, timeout_ms: i32, version: i16) -> AddRaftVoterRequest {
        let listener = |endpoint: &Endpoint| add::Listener {
            name: endpoint.listener.as_str().into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            ..Default::default()
        };
        AddRaftVoterRequest {
            cluster_id: Some(self.cluster_id.into()),
            timeout_ms,
            voter_id: voter.key.id.0,
            voter_directory_id: voter.key.directory_id,
            listeners: voter.endpoints.iter().map(listener).collect(),
            // Ask for a response before the commit, which may need this controller to fetch as a voter.
            // Version 0 cannot ask for that.
            ack_when_committed: version == 0,
            ..Default::default()
        }
    }

    fn remove(&self, voter: ReplicaKey) -> RemoveRaftVoterRequest {
        RemoveRaftVoterRequest {
            cluster_id: Some(self.cluster_id.into()),
            voter_id: voter.id.0,
            voter_directory_id: voter.directory_id,
            ..Default::default()
        }
    }
}

/// Builds a voter's response that grants no vote and only names the leader. A negative id means no leader.
fn voter_response(leader_id: i32, epoch: i32) -> RaftResponse {
    let leader = (leader_id >= 0).then_some(BrokerId(leader_id));
    RaftResponse { leader, address: None, epoch: LeaderEpoch(epoch), granted: false }
}

pub(super) fn parse_vote(response: &VoteResponse) -> Option<RaftResponse> {
    let partition = response.topics.first()?.partitions.first()?;
    let (leader, epoch) = (partition.leader_id, partition.leader_epoch);
    let node = response.node_endpoints.iter().find(|node| node.node_id == leader);
    let address = node.map(|node| Address { host: node.host.to_string(), port: node.port });
    Some(RaftResponse { address, granted: partition.vote_granted, ..voter_response(leader, epoch) })
}

/// Returns the `kraft.version` range of a prospective voter, which must include `finalized`.
fn supported_kraft_versions(
    response: Option<ApiVersionsResponse>,
    finalized: i16,
) -> Result<(i16, i16), ErrorCode> {
    let response = response.filter(|response| response.error_code == 0);
    let features = response.ok_or(ErrorCode::RequestTimedOut)?.supported_features;
    let feature = features.iter().find(|feature| *feature.name == *KRAFT_VERSION);
    let range = feature.map(|feature| (feature.min_version, feature.max_version));
    range.filter(|&(min, max)| (min..=max).contains(&finalized)).ok_or(ErrorCode::InvalidRequest)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::Uuid;
    use ottla_protocol::codec::Message;
    use ottla_protocol::frame::encode_request;

    use super::*;

    #[test]
    fn an_auto_join_request_can_be_encoded_in_every_version() {
        let key = ReplicaKey { id: BrokerId(2), directory_id: Uuid::ZERO };
        let voter =
            Voter { key, endpoints: Vec::new(), kraft_versions: ottla_raft::KRAFT_VERSIONS };
        let build = RequestBuilder { node_id: key.id, cluster_id: "cluster" };
        for version in AddRaftVoterRequest::VERSIONS {
            encode_request(version, 0, None, &build.add(&voter, 1000, version)).unwrap();
        }
    }
}
