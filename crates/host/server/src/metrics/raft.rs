//! This node's state in the metadata quorum, and the traffic of its KRaft requests.

use ottla_broker::Broker;

use crate::metrics::{Page, declared};
use crate::peers::RaftTraffic;

pub(super) fn render(page: &mut Page, broker: &Broker, traffic: &RaftTraffic) {
    let stats = broker.quorum.stats();
    page.family(declared::RAFT_STATE).sample([stats.state], 1);
    page.single(declared::RAFT_VOTE, stats.vote.map_or(-1, |id| id.0));
    page.single(declared::RAFT_LOG_END_OFFSET, stats.log_end.0);
    page.single(declared::METADATA_DAMAGE, stats.counters.damage_findings);
    page.single(declared::RAFT_REQUESTS, traffic.requests.get());
    page.single(declared::RAFT_BYTES_OUT, traffic.bytes_out.get());
    page.single(declared::RAFT_RESPONSES, traffic.responses.get());
    page.single(declared::RAFT_BYTES_IN, traffic.bytes_in.get());
}
