//! Creates the topics in `KAFKA_CREATE_TOPICS`, each given as `name[:partitions[:replicas[:policy]]]`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_config::SecurityProtocol;
use ottla_protocol::ErrorCode;
use ottla_server::{Node, TopicSpec};

use crate::client::admin::topics::NewTopic;
use crate::client::{Address, Connection};
use crate::failure::{Failure, Outcome, check};
use crate::runtime::block_on;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before retrying a topic creation that failed for lack of brokers.
const PAUSE: Duration = Duration::from_millis(200);

/// Creates the missing topics. Failures are reported and do not stop the node.
pub(super) fn create(topics: &[String], node: &Node) {
    for text in topics {
        let created = text.parse::<TopicSpec>().and_then(|wanted| {
            block_on(create_one(&wanted, node)).flatten().map_err(|failure| failure.to_string())
        });
        if let Err(error) = created {
            println!("ottla: failed to create {text} from KAFKA_CREATE_TOPICS: {error}");
        }
    }
}

/// Whether an entry requests more than one replica.
pub(super) fn is_replicated(text: &str) -> bool {
    text.parse::<TopicSpec>().is_ok_and(|wanted| wanted.replicas > Some(1))
}

/// Creates a topic through the node's local address: the advertised one may belong to the container's host.
async fn create_one(wanted: &TopicSpec, node: &Node) -> Outcome {
    let config = node.broker().config();
    let is_open = |name: &str| {
        let mut listeners = config.broker_listeners().iter();
        listeners.any(|one| one.name == name && one.protocol == SecurityProtocol::Plaintext)
    };
    if config.broker_listeners().is_empty() {
        return Ok(());
    }
    let Some((_, at)) = node.addresses().iter().find(|(name, _)| is_open(name)) else {
        let text = "every listener requires TLS or authentication; run `ottla -C FILE topic create` as \
             an authorized user";
        return Err(Failure::Access(text.to_owned()));
    };
    let host = if at.ip().is_unspecified() { "localhost".to_owned() } else { at.ip().to_string() };
    let address = Address { host, port: at.port() };
    let mut connection = Connection::open(&address, TIMEOUT, &Arc::default()).await?;
    let new = NewTopic {
        name: &wanted.name,
        partitions: wanted.partitions,
        // A single node can hold only one replica, whatever the variable requests.
        replicas: if node.broker().quorum.is_alone() { Some(1) } else { wanted.replicas },
        configs: &wanted.configs,
        ..NewTopic::default()
    };
    if wanted.replicas > new.replicas {
        let name = &wanted.name;
        println!("ottla: {name} in KAFKA_CREATE_TOPICS: using 1 replica on a single node");
    }
    let millis = i32::try_from(TIMEOUT.as_millis()).unwrap_or(i32::MAX);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = connection.call(&new.request(millis), i16::MAX).await?;
        let Some(made) = response.topics.first() else { return Ok(()) };
        match ErrorCode::from_code(made.error_code) {
            Some(ErrorCode::TopicAlreadyExists) => return Ok(()),
            // Retry, because the other brokers may still be starting.
            Some(ErrorCode::InvalidReplicationFactor) if Instant::now() < deadline => {
                tokio::time::sleep(PAUSE).await;
            }
            _ => {
                let what = format_args!("topic {}", wanted.name);
                return check(what, made.error_code, made.error_message.as_deref());
            }
        }
    }
}
