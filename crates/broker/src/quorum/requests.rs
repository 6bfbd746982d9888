//! What controllers ask of each other, on the wire: votes, epochs, and changes of the voters.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_config::keys;
use ottla_protocol::codec::{Message, Request};
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::messages::{
    AddRaftVoterRequest, BeginQuorumEpochRequest, EndQuorumEpochRequest, RemoveRaftVoterRequest,
    UpdateRaftVoterRequest, VoteRequest, VoteResponse, add_raft_voter_request as add,
    begin_quorum_epoch_request as begin, end_quorum_epoch_request as end,
    update_raft_voter_request as update, vote_request as vote,
};
use ottla_raft::{
    Address, Answer, Ask, Claim, EndOfEpoch, Endpoint, Input, Order, Refusal, ReplicaKey, Said,
    VoteAnswer, Voter,
};
use ottla_rpc::{CallError, Sender, TrafficClass};
use ottla_runtime::wait::Promise;

use super::MetadataQuorum;
use super::drive::{Asker, Step};
use crate::quorum::QuorumJob;

const TOPIC: &str = "__cluster_metadata";

/// Maximum requests in flight to one voter. They share a serial connection, so requests to a silent voter
/// would otherwise queue up faster than they time out.
const IN_FLIGHT_MAX: usize = 4;

/// A request to another voter, alive until its response or failure.
struct Sent {
    number: u64,
    to: BrokerId,
    address: Address,
    /// The epoch, if it is a BeginQuorumEpoch.
    begins: Option<LeaderEpoch>,
}

/// The requests to other voters that have not completed.
#[derive(Default)]
pub(super) struct InFlight(Vec<Weak<Sent>>);

impl InFlight {
    fn admit(&mut self, request: Sent) -> Option<Arc<Sent>> {
        self.0.retain(|sent| sent.strong_count() > 0);
        let earlier =
            || self.0.iter().filter_map(Weak::upgrade).filter(|sent| sent.to == request.to);
        let is_repeated =
            request.begins.is_some() && earlier().any(|sent| sent.begins == request.begins);
        if is_repeated || earlier().count() >= IN_FLIGHT_MAX {
            return None;
        }
        let request = Arc::new(request);
        self.0.push(Arc::downgrade(&request));
        Some(request)
    }
}

impl MetadataQuorum {
    /// Answers a candidate. Its epoch and the vote are durable first, which takes a job.
    pub(crate) fn vote(&self, request: ottla_raft::VoteRequest) -> Arc<Promise<VoteAnswer>> {
        let promise = Promise::new();
        let asker = Asker::Candidate(Arc::clone(&promise));
        self.runtime.submit(QuorumJob::StepQuorum(Step { input: Input::Vote(request), asker }));
        promise
    }

    /// Follows who says that it leads, if that can be.
    pub(crate) fn claim(&self, claim: Claim) -> Arc<Promise<Result<(), Refusal>>> {
        self.told(Input::Claim(claim))
    }

    /// Takes note that a leader stops.
    pub(crate) fn end_of_epoch(&self, end: EndOfEpoch) -> Arc<Promise<Result<(), Refusal>>> {
        self.told(Input::EndOfEpoch(end))
    }

    fn told(&self, input: Input) -> Arc<Promise<Result<(), Refusal>>> {
        let promise = Promise::new();
        let asker = Asker::Leader(Arc::clone(&promise));
        self.runtime.submit(QuorumJob::StepQuorum(Step { input, asker }));
        promise
    }
}

/// Sends what the quorum wants to know from another voter.
pub(super) fn send(quorum: &MetadataQuorum, order: Order) {
    let Order { number, to, address, ask } = order;
    let begins = if let Ask::Begin(epoch, _) = &ask { Some(*epoch) } else { None };
    let Some(whom) = quorum.in_flight.lock().admit(Sent { number, to: to.id, address, begins })
    else {
        let failed = Answer { number, from: to.id, said: None };
        return quorum.runtime.submit(QuorumJob::StepQuorum(Input::Answered(failed).into()));
    };
    match ask {
        Ask::Vote(asked) => {
            let request = vote_request(quorum, to, &asked);
            match asked.pre_vote {
                true => ask_before(quorum, whom, &request, asked.epoch),
                false => ask_voter(quorum, whom, &request, |answer| voted(&answer)),
            }
        }
        Ask::Begin(epoch, endpoints) => {
            ask_voter(quorum, whom, &begin_request(quorum, to, epoch, &endpoints), |answer| {
                let partition = answer.topics.first()?.partitions.first()?;
                Some(said((partition.leader_id, partition.leader_epoch), None, false))
            });
        }
        Ask::End(epoch, successors) => {
            ask_voter(quorum, whom, &end_request(quorum, epoch, &successors), |answer| {
                let partition = answer.topics.first()?.partitions.first()?;
                Some(said((partition.leader_id, partition.leader_epoch), None, false))
            });
        }
        Ask::Update(epoch, voter) => {
            ask_voter(quorum, whom, &update_request(quorum, epoch, &voter), |_| None);
        }
        Ask::Add(voter) => ask_voter(quorum, whom, &add_request(quorum, &voter), |_| None),
        Ask::Remove(voter) => ask_voter(quorum, whom, &remove_request(quorum, voter), |_| None),
    }
}

fn vote_request(
    quorum: &MetadataQuorum,
    to: ReplicaKey,
    asked: &ottla_raft::VoteRequest,
) -> VoteRequest {
    let partition = vote::PartitionData {
        replica_epoch: asked.epoch.0,
        replica_id: quorum.cache.node_id().0,
        replica_directory_id: asked.candidate.directory_id,
        voter_directory_id: to.directory_id,
        last_offset_epoch: asked.last_epoch.0,
        last_offset: asked.log_end.0,
        pre_vote: asked.pre_vote,
        ..Default::default()
    };
    let topic = vote::TopicData {
        topic_name: TOPIC.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    VoteRequest {
        cluster_id: Some(quorum.cache.cluster_id().into()),
        voter_id: to.id.0,
        topics: vec![topic],
        ..Default::default()
    }
}

fn begin_request(
    quorum: &MetadataQuorum,
    to: ReplicaKey,
    epoch: LeaderEpoch,
    endpoints: &[Endpoint],
) -> BeginQuorumEpochRequest {
    let partition = begin::PartitionData {
        voter_directory_id: to.directory_id,
        leader_id: quorum.cache.node_id().0,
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
        cluster_id: Some(quorum.cache.cluster_id().into()),
        voter_id: to.id.0,
        topics: vec![topic],
        leader_endpoints: endpoints.iter().map(endpoint).collect(),
        ..Default::default()
    }
}

fn end_request(
    quorum: &MetadataQuorum,
    epoch: LeaderEpoch,
    successors: &[ReplicaKey],
) -> EndQuorumEpochRequest {
    let candidate = |key: &ReplicaKey| end::ReplicaInfo {
        candidate_id: key.id.0,
        candidate_directory_id: key.directory_id,
        ..Default::default()
    };
    let partition = end::PartitionData {
        leader_id: quorum.cache.node_id().0,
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
        cluster_id: Some(quorum.cache.cluster_id().into()),
        topics: vec![topic],
        ..Default::default()
    }
}

fn update_request(
    quorum: &MetadataQuorum,
    epoch: LeaderEpoch,
    voter: &Voter,
) -> UpdateRaftVoterRequest {
    let listener = |endpoint: &Endpoint| update::Listener {
        name: endpoint.listener.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        ..Default::default()
    };
    let (min, max) = voter.kraft_versions;
    UpdateRaftVoterRequest {
        cluster_id: Some(quorum.cache.cluster_id().into()),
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

fn add_request(quorum: &MetadataQuorum, voter: &Voter) -> AddRaftVoterRequest {
    let listener = |endpoint: &Endpoint| add::Listener {
        name: endpoint.listener.as_str().into(),
        host: endpoint.host.as_str().into(),
        port: endpoint.port,
        ..Default::default()
    };
    AddRaftVoterRequest {
        cluster_id: Some(quorum.cache.cluster_id().into()),
        timeout_ms: quorum.cache.config().get(keys::CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS),
        voter_id: voter.key.id.0,
        voter_directory_id: voter.key.directory_id,
        listeners: voter.endpoints.iter().map(listener).collect(),
        // Only with this controller's vote can it be committed.
        ack_when_committed: false,
        ..Default::default()
    }
}

fn remove_request(quorum: &MetadataQuorum, voter: ReplicaKey) -> RemoveRaftVoterRequest {
    RemoveRaftVoterRequest {
        cluster_id: Some(quorum.cache.cluster_id().into()),
        voter_id: voter.id.0,
        voter_directory_id: voter.directory_id,
        ..Default::default()
    }
}

fn said((leader, epoch): (i32, i32), at: Option<(String, u16)>, granted: bool) -> Said {
    Said {
        leader: (leader >= 0).then_some(BrokerId(leader)),
        address: at.map(|(host, port)| Address { host, port }),
        epoch: LeaderEpoch(epoch),
        granted,
    }
}

fn voted(answer: &VoteResponse) -> Option<Said> {
    let partition = answer.topics.first()?.partitions.first()?;
    let leader = (partition.leader_id, partition.leader_epoch);
    let node = answer.node_endpoints.iter().find(|node| node.node_id == leader.0);
    let at = node.map(|node| (node.host.to_string(), node.port));
    Some(said(leader, at, partition.vote_granted))
}

/// Asks a voter whether it would elect this node. Kafka 3.9 does not know the question and hangs up, which
/// counts as yes only when there has been no leader for some time: an election ends a leader that works.
fn ask_before(quorum: &MetadataQuorum, sent: Arc<Sent>, request: &VoteRequest, epoch: LeaderEpoch) {
    let is_known = quorum.cache.image().metadata_version().has_pre_votes();
    let (to, version) = (sent.address.clone(), *VoteRequest::VERSIONS.end());
    quorum.send_request(
        TrafficClass::Quorum,
        to,
        version,
        request,
        timeout(quorum),
        move |quorum, answer| {
            let said = match answer {
                Ok(answer) => voted(&answer),
                Err(CallError::Disconnected(_)) if !is_known && quorum.lacks_leader() => {
                    Some(said((-1, epoch.0), None, true))
                }
                Err(_) => None,
            };
            let answer = Answer { number: sent.number, from: sent.to, said };
            quorum.runtime.submit(QuorumJob::StepQuorum(Input::Answered(answer).into()));
        },
    );
}

pub(super) fn timeout(quorum: &MetadataQuorum) -> Duration {
    let timeout = quorum.cache.config().get(keys::CONTROLLER_QUORUM_REQUEST_TIMEOUT_MS);
    Duration::from_millis(u64::try_from(timeout).unwrap_or(0))
}

/// Sends a request, and gives the quorum what comes of it.
fn ask_voter<R: Request>(
    quorum: &MetadataQuorum,
    sent: Arc<Sent>,
    request: &R,
    read: impl FnOnce(R::Response) -> Option<Said> + Send + 'static,
) {
    let version = quorum.cache.image().metadata_version().request_version::<R>();
    quorum.send_request(
        TrafficClass::Quorum,
        sent.address.clone(),
        version,
        request,
        timeout(quorum),
        move |quorum, answer| {
            let answer =
                Answer { number: sent.number, from: sent.to, said: answer.ok().and_then(read) };
            quorum.runtime.submit(QuorumJob::StepQuorum(Input::Answered(answer).into()));
        },
    );
}
