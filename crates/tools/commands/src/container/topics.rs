//! Creates the topics in `KAFKA_CREATE_TOPICS`, each given as `name[:partitions[:replicas[:policy]]]`.

use std::time::Duration;

use ottla_server::{InitialTopics, Node, TopicSpec};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates the missing topics. Failures are reported and do not stop the node.
pub(super) fn create(topics: &[String], node: &Node) {
    for text in topics {
        if let Err(error) = text.parse().and_then(|wanted| create_one(wanted, node)) {
            println!("ottla: failed to create {text} from KAFKA_CREATE_TOPICS: {error}");
        }
    }
}

/// Whether an entry requests more than one replica.
pub(super) fn is_replicated(text: &str) -> bool {
    text.parse::<TopicSpec>().is_ok_and(|wanted| wanted.replicas > Some(1))
}

fn create_one(mut wanted: TopicSpec, node: &Node) -> Result<(), String> {
    let broker = node.broker();
    // An existing topic may have no leader until other nodes start, and must not delay this one.
    if !broker.config().is_broker() || broker.image().topic(&wanted.name).is_some() {
        return Ok(());
    }
    if broker.quorum.is_alone() {
        if wanted.replicas > Some(1) {
            let name = &wanted.name;
            println!("ottla: {name} in KAFKA_CREATE_TOPICS: using 1 replica on a single node");
        }
        wanted.replicas = Some(1);
    }
    InitialTopics { topics: vec![wanted], brokers: None }.create(broker, TIMEOUT, &|| false)
}
