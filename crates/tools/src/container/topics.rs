//! Creates the topics in `KAFKA_CREATE_TOPICS`, each given as `name[:partitions[:replicas[:policy]]]`.

use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_config::SecurityProtocol;
use ottla_protocol::ErrorCode;
use ottla_server::Node;

use crate::client::admin::topics::NewTopic;
use crate::client::{Address, Connection};
use crate::failure::{Failure, Outcome, check};
use crate::runtime::block_on;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before retrying a topic creation that failed for lack of brokers.
const PAUSE: Duration = Duration::from_millis(200);
const EXPECTED: &str = "expected NAME[:PARTITIONS[:REPLICAS[:POLICY]]]";

/// One entry of `KAFKA_CREATE_TOPICS`.
#[derive(Debug, PartialEq, Eq)]
struct Wanted<'a> {
    name: &'a str,
    partitions: Option<i32>,
    replicas: Option<i16>,
    policy: Option<&'a str>,
}

/// Creates the missing topics. Failures are reported and do not stop the node.
pub(super) fn create(topics: &[String], node: &Node) {
    for text in topics {
        let created = parse(text).and_then(|wanted| {
            block_on(create_one(&wanted, node)).flatten().map_err(|failure| failure.to_string())
        });
        if let Err(error) = created {
            println!("ottla: failed to create {text} from KAFKA_CREATE_TOPICS: {error}");
        }
    }
}

/// Whether an entry requests more than one replica.
pub(super) fn is_replicated(text: &str) -> bool {
    parse(text).is_ok_and(|wanted| wanted.replicas > Some(1))
}

fn parse(text: &str) -> Result<Wanted<'_>, String> {
    let mut parts = text.splitn(4, ':').map(str::trim);
    let name = parts.next().filter(|name| !name.is_empty()).ok_or(EXPECTED)?;
    let (partitions, replicas) = (number(parts.next())?, number(parts.next())?);
    let policy = parts.next().filter(|policy| !policy.is_empty());
    Ok(Wanted { name, partitions, replicas, policy })
}

fn number<T: FromStr>(part: Option<&str>) -> Result<Option<T>, String> {
    let part = part.filter(|part| !part.is_empty());
    part.map(str::parse).transpose().map_err(|_| EXPECTED.to_owned())
}

/// Creates a topic through the node's local address: the advertised one may belong to the container's host.
async fn create_one(wanted: &Wanted<'_>, node: &Node) -> Outcome {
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
    let policy = wanted.policy.map(|policy| ("cleanup.policy".to_owned(), policy.to_owned()));
    let configs: Vec<_> = policy.into_iter().collect();
    let new = NewTopic {
        name: wanted.name,
        partitions: wanted.partitions,
        // A single node can hold only one replica, whatever the variable requests.
        replicas: if node.broker().quorum.is_alone() { Some(1) } else { wanted.replicas },
        configs: &configs,
        ..NewTopic::default()
    };
    if wanted.replicas > new.replicas {
        let name = wanted.name;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_has_a_name_and_may_have_more() {
        let wanted =
            |name, partitions, replicas, policy| Ok(Wanted { name, partitions, replicas, policy });
        for (text, want) in [
            ("a", wanted("a", None, None, None)),
            ("a:3", wanted("a", Some(3), None, None)),
            ("a:3:1", wanted("a", Some(3), Some(1), None)),
            ("a:3:2:compact", wanted("a", Some(3), Some(2), Some("compact"))),
            ("a:::compact,delete", wanted("a", None, None, Some("compact,delete"))),
        ] {
            assert_eq!(parse(text), want, "{text}");
        }
        for text in [":3", "a:x", "a:1:x"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
