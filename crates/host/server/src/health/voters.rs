//! Asks every voter for the state of the quorum. A node's own idea of the leader is not enough: it outlives
//! the leader, and only the leader knows which voters follow.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_broker::Broker;
use ottla_client::admin::health::{quorum_request, report_in, versions_in, voter_progress};
use ottla_health::version::NodeVersions;
use ottla_health::{NodeReport, Quorum, Voter, VoterProgress, WireReport};
use ottla_protocol::ErrorCode;
use ottla_protocol::frame::{decode_response, encode_request};
use ottla_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_raft::{Address, Description, ReplicaDescription};

use super::brokers::receive_for;

/// The first version of DescribeQuorum with the voters' timestamps.
const VERSION: i16 = 1;
/// How long a voter may take to respond.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A node's metadata is stale if it still lacks records that the leader had committed this long ago.
const BEHIND_MAX: Duration = Duration::from_secs(5);

/// The result of one poll.
#[derive(Debug, Default)]
pub(super) struct Poll {
    pub(super) quorum: Quorum,
    /// Whether each voter responded.
    pub(super) reachable: BTreeMap<i32, bool>,
    /// The addresses of the other voters.
    pub(super) addresses: BTreeMap<i32, Address>,
    /// The reports of the other voters and of fenced brokers.
    pub(super) reports: BTreeMap<i32, NodeReport>,
    /// The versions of the other voters.
    pub(super) versions: NodeVersions,
    /// The report that this node sent.
    pub(super) own: WireReport,
    /// Why this node's metadata is out of date, if it is.
    pub(super) stale: Option<String>,
    /// Whether the quorum is unknown because its ACLs deny this node's request.
    pub(super) is_denied: bool,
}

/// The state that polls carry over.
#[derive(Debug, Default)]
pub(super) struct Poller {
    /// A high watermark of the leader that this node has not reached, and when the leader reported it.
    behind: Option<(i64, Instant)>,
}

/// A voter's claim to lead.
struct Claim {
    epoch: i32,
    high_watermark: i64,
    quorum: Quorum,
}

impl Poll {
    /// Whether the quorum has a leader and all voters are in sync.
    pub(super) fn is_settled(&self) -> bool {
        let Quorum::Active { voters, .. } = &self.quorum else { return false };
        self.stale.is_none() && voters.values().all(|voter| *voter == Voter::InSync)
    }
}

impl Poller {
    /// Sends `own` to the voters, and blocks until they have responded or [`TIMEOUT`] has passed.
    pub(super) fn poll(&mut self, broker: &Broker, own: WireReport) -> Poll {
        let local = broker.quorum.describe(broker.env().now());
        let addresses = other_voters(broker, &local);
        let responses = ask(broker, &addresses, &own);
        let is_reachable = |id: i32| id == own.node || responses.contains_key(&id);
        let reachable =
            local.voters.iter().map(|voter| (voter.key.id.0, is_reachable(voter.key.id.0)));
        let mut poll = Poll { reachable: reachable.collect(), addresses, own, ..Poll::default() };
        for report in responses.values().filter_map(|one| report_in(&one.unknown_tagged_fields)) {
            for (id, relayed) in report.relayed {
                poll.reports.entry(id).or_insert(relayed);
            }
            poll.reports.insert(report.node, report.report);
        }
        for (id, response) in responses.iter().filter(|(_, one)| one.error_code == 0) {
            poll.versions.add_response(*id, versions_in(&response.unknown_tagged_fields));
        }
        let claims = responses.values().filter_map(remote_claim).chain(local_claim(&local));
        let denied = ErrorCode::ClusterAuthorizationFailed.code();
        let do_all_deny = !responses.is_empty()
            && responses.values().all(|response| response.error_code == denied);
        poll.quorum = match claims.max_by_key(|claim| claim.epoch) {
            Some(claim) => {
                poll.stale =
                    self.staleness(local.high_watermark.0, claim.high_watermark, Instant::now());
                claim.quorum
            }
            None if do_all_deny => {
                poll.is_denied = true;
                let why = "the controllers deny DescribeQuorum to this node; allow its principal \
                           Describe on the cluster";
                Quorum::Unknown(why.to_owned())
            }
            None => {
                let why = "this node has reached no controller; check \
                           controller.quorum.bootstrap.servers";
                Quorum::Leaderless { why: why.to_owned(), reachable: poll.reachable.clone() }
            }
        };
        poll
    }

    /// Compares this node's high watermark with the leader's.
    fn staleness(&mut self, own: i64, leader: i64, now: Instant) -> Option<String> {
        let has_reached_target = self.behind.is_none_or(|(target, _)| own >= target);
        if has_reached_target {
            self.behind = (own < leader).then_some((leader, now));
        }
        let (_, since) = self.behind?;
        (now.duration_since(since) >= BEHIND_MAX)
            .then(|| "this node does not keep up with the metadata log".to_owned())
    }
}

/// The quorum of a node that is the only voter.
pub(super) fn alone(broker: &Broker) -> Quorum {
    let leader = broker.node_id().0;
    Quorum::Active { leader, voters: [(leader, Voter::InSync)].into() }
}

fn other_voters(broker: &Broker, local: &Description) -> BTreeMap<i32, Address> {
    let config = broker.config();
    let listener = config.controller_listener_names().first();
    let address = |voter: &ReplicaDescription| {
        let named = voter.endpoints.iter().find(|endpoint| Some(&endpoint.listener) == listener);
        Some((voter.key.id.0, Address::from(named.or(voter.endpoints.first())?)))
    };
    local
        .voters
        .iter()
        .filter(|voter| voter.key.id != broker.node_id())
        .filter_map(address)
        .collect()
}

/// Queries the other voters concurrently, and returns the responses by voter.
fn ask(
    broker: &Broker,
    voters: &BTreeMap<i32, Address>,
    own: &WireReport,
) -> BTreeMap<i32, DescribeQuorumResponse> {
    let client_id = own.node.to_string().into();
    let Ok(request) = encode_request(VERSION, 0, Some(&client_id), &quorum_request(own)) else {
        return BTreeMap::new();
    };
    let (sender, responses) = mpsc::channel::<(i32, Bytes)>();
    for (&id, address) in voters {
        let sender = sender.clone();
        broker.send_to_controller(address.clone(), request.bytes.clone(), TIMEOUT, move |result| {
            if let Ok(frame) = result {
                let _ = sender.send((id, frame));
            }
        });
    }
    drop(sender);
    let decode =
        |(id, frame)| Some((id, decode_response::<DescribeQuorumRequest>(frame, VERSION).ok()?.1));
    receive_for(TIMEOUT, responses).filter_map(decode).collect()
}

fn remote_claim(response: &DescribeQuorumResponse) -> Option<Claim> {
    let found = response.topics.first()?.partitions.first()?;
    (response.error_code == 0 && found.error_code == 0).then(|| Claim {
        epoch: found.leader_epoch,
        high_watermark: found.high_watermark,
        quorum: Quorum::active(found.leader_id, &voter_progress(found)),
    })
}

fn local_claim(local: &Description) -> Option<Claim> {
    let progress = |voter: &ReplicaDescription| VoterProgress {
        id: voter.key.id.0,
        log_end: voter.log_end.0,
        last_fetch_ms: voter.last_fetch.0,
        last_caught_up_ms: voter.last_caught_up.0,
    };
    let voters: Vec<_> = local.voters.iter().map(progress).collect();
    Some(Claim {
        epoch: local.epoch.0,
        high_watermark: local.high_watermark.0,
        quorum: Quorum::active(local.leader?.id.0, &voters),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_stale_only_if_it_misses_an_earlier_high_watermark() {
        let (mut poller, start) = (Poller::default(), Instant::now());
        let mut is_stale = |seconds, own, leader| {
            poller.staleness(own, leader, start + Duration::from_secs(seconds)).is_some()
        };
        for step in 0..10 {
            assert!(!is_stale(step * 2, step as i64, step as i64 + 1), "always one record behind");
        }
        assert!(!is_stale(20, 9, 11));
        assert!(is_stale(24, 9, 12));
        assert!(!is_stale(26, 13, 13));
    }
}
