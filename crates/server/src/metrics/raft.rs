//! This node's state in the metadata quorum, and the traffic of its KRaft requests.

use ottla_broker::Broker;

use crate::metrics::Page;
use crate::peers::RaftTraffic;

pub(super) fn render(page: &mut Page, broker: &Broker, traffic: &RaftTraffic) {
    let stats = broker.quorum.stats();
    let name = "kafka_server_raftmetrics_current_state";
    let help = "Always 1; the label holds this node's state in the metadata quorum.";
    page.gauge_by(name, help, "current_state", [(stats.state, 1)]);
    let help = "Node id that this node voted for in the current epoch; -1 if none.";
    page.gauge("kafka_server_raftmetrics_current_vote", help, stats.vote.map_or(-1, |id| id.0));
    let help = "Log end offset of the metadata log.";
    page.gauge("kafka_server_raftmetrics_log_end_offset", help, stats.log_end.0);
    for (name, help, counter) in [
        ("request", "KRaft requests sent.", &traffic.requests),
        ("outgoing_byte", "Bytes of the KRaft requests sent.", &traffic.bytes_out),
        ("response", "KRaft responses received.", &traffic.responses),
        ("incoming_byte", "Bytes of the KRaft responses received.", &traffic.bytes_in),
    ] {
        page.counter(&format!("kafka_server_raftchannelmetrics_{name}_total"), help, counter.get());
    }
}
