//! Requests that several modules send.

use ottla_protocol::messages as m;
use ottla_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use ottla_test_node::node::Node;

/// Joins group "g" with a topology that reads topic "t" and needs the topic "changelog".
pub(crate) fn streams_join() -> m::StreamsGroupHeartbeatRequest {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![TopicInfo { name: "changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    m::StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 1000,
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

/// Registers the node's controller again, without features. Returns its id.
pub(crate) fn register_old_controller(node: &Node) -> i32 {
    let controller_id = node.broker.node_id().0;
    let incarnation_id = node.broker.image().controllers().next().unwrap().incarnation;
    let old = m::ControllerRegistrationRequest { controller_id, incarnation_id, ..<_>::default() };
    assert_eq!(node.connect_controller().call(node, 0, &old).error_code, 0);
    controller_id
}
