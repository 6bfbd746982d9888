//! `kafka-streams-groups --describe --topology`. Only a Kafka broker with a topology description plugin stores
//! descriptions.

use ottla_protocol::ByteString;
use ottla_protocol::messages::streams_group_describe_response::{
    DescribedGroup, TopologyDescription, TopologyDescriptionNode as Node,
};

use crate::failure::Outcome;
use crate::io::output::Out;
use crate::kafka_tools::group_tool::print_error;
use crate::kafka_tools::terminal::shown;

/// The values of `TopologyDescriptionStatus` that explain a missing description.
const NOT_STORED: i8 = 1;
const ERROR: i8 = 2;
/// The values of `NodeType`, apart from a processor.
const SOURCE: i8 = 1;
const SINK: i8 = 3;

/// Prints the description, or why there is none. Returns whether there is one.
pub(super) fn print(group: &DescribedGroup, out: &mut Out) -> Outcome<bool> {
    if let Some(description) = &group.topology_description {
        return out.line(&format(description)).map(|()| true);
    }
    let id = &group.group_id;
    let message = match group.topology_description_status {
        NOT_STORED => format!("No topology description is stored for streams group '{id}'."),
        ERROR => format!(
            "The broker failed to fetch the topology description for streams group '{id}'. See \
             the broker logs for details."
        ),
        _ => format!(
            "No topology description is available for streams group '{id}' (status: NOT_REQUESTED)."
        ),
    };
    print_error(out, &message).map(|()| false)
}

/// Formats a topology as `Topology#describe` of Kafka Streams does.
fn format(description: &TopologyDescription) -> String {
    let mut text = "Topologies:\n".to_owned();
    let mut add = |title: String, nodes: Vec<&Node>| {
        text.push_str(&format!("   Sub-topology: {}\n", shown(&title)));
        nodes.iter().for_each(|node| text.push_str(&format!("    {}\n", node_text(node, &nodes))));
        text.push('\n');
    };
    for sub in &description.subtopologies {
        add(sub.subtopology_id.to_string(), sub.nodes.iter().collect());
    }
    for (id, store) in (description.subtopologies.len()..).zip(&description.global_stores) {
        let title = format!("{id} for global store (will not generate tasks)");
        add(title, vec![&store.source, &store.processor]);
    }
    text
}

fn node_text(node: &Node, all: &[&Node]) -> String {
    let edges = |arrow: &str, names: String| {
        format!("\n      {arrow} {}", if names.is_empty() { "none" } else { &names })
    };
    let before = all.iter().filter(|other| other.successors.contains(&node.name));
    let before = edges("<--", sorted(before.map(|other| &other.name)));
    let (name, after) = (shown(&node.name), edges("-->", sorted(&node.successors)));
    match node.node_type {
        SOURCE => format!("Source: {name} (topics: [{}]){after}", sorted(&node.source_topics)),
        SINK => {
            let topic = shown(node.sink_topic.as_deref().unwrap_or("null"));
            format!("Sink: {name} (topic: {topic}){before}")
        }
        _ => format!("Processor: {name} (stores: [{}]){after}{before}", sorted(&node.stores)),
    }
}

fn sorted<'a>(names: impl IntoIterator<Item = &'a ByteString>) -> String {
    let mut names: Vec<&str> = names.into_iter().map(|name| &**name).collect();
    names.sort_unstable();
    shown(&names.join(", ")).into_owned()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::streams_group_describe_response::TopologyDescriptionSubtopology;

    use super::*;

    #[test]
    fn predecessors_are_derived_from_successors() {
        let node = |name: &str, node_type, successors: &[&str]| Node {
            name: name.into(),
            node_type,
            source_topics: vec!["b".into(), "a".into()],
            sink_topic: Some("c".into()),
            successors: successors.iter().map(|name| (*name).into()).collect(),
            ..Default::default()
        };
        let nodes = vec![
            node("in", SOURCE, &["peek", "out"]),
            node("peek", 2, &[]),
            node("out", SINK, &[]),
        ];
        let subtopology_id = "0".into();
        let sub = TopologyDescriptionSubtopology { subtopology_id, nodes, ..Default::default() };
        let want = "\
Topologies:
   Sub-topology: 0
    Source: in (topics: [a, b])
      --> out, peek
    Processor: peek (stores: [])
      --> none
      <-- in
    Sink: out (topic: c)
      <-- in

";
        let description = TopologyDescription { subtopologies: vec![sub], ..Default::default() };
        assert_eq!(format(&description), want);
    }
}
