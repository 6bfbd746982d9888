//! The Kafka log lines that Testcontainers, scripts and users wait for to detect readiness.
//!
//! They are printed once, when the node starts serving clients, regardless of the log level and format.

use ottla_server::Node;

use crate::time::{now_millis, show_millis};

/// Prints Kafka's readiness lines in its log format: time, level, message, class.
pub(crate) fn print_ready_lines(node: &Node) {
    let with_zookeeper = std::env::vars_os().any(|(name, _)| {
        name == "KAFKA_ZOOKEEPER_CONNECT" || name == "KAFKA_CFG_ZOOKEEPER_CONNECT"
    });
    let time = show_millis(now_millis()).replace('T', " ").replace('.', ",").replace('Z', "");
    for (message, class) in lines(node.broker().node_id().0, with_zookeeper) {
        // Write each line separately, because some log watchers match one message at a time.
        println!("[{time}] INFO {message} ({class})");
    }
}

/// Returns each readiness message with its Java class. The last is added only if ZooKeeper is configured.
fn lines(id: i32, with_zookeeper: bool) -> Vec<(String, &'static str)> {
    let unfenced = "The broker has been unfenced. Transitioning from RECOVERY to RUNNING.";
    let mut lines = vec![
        (
            format!("[BrokerLifecycleManager id={id}] {unfenced}"),
            "kafka.server.BrokerLifecycleManager",
        ),
        (
            format!("[KafkaRaftServer nodeId={id}] Kafka Server started"),
            "kafka.server.KafkaRaftServer",
        ),
    ];
    if with_zookeeper {
        lines.push((format!("[KafkaServer id={id}] started"), "kafka.server.KafkaServer"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_readiness_line_appears_once() {
        let of = |with_zookeeper| {
            let lines = lines(7, with_zookeeper);
            lines.into_iter().map(|(message, _)| message).collect::<Vec<_>>().join("\n")
        };
        for text in [
            "Transitioning from RECOVERY to RUNNING",
            "Kafka Server started",
            "[KafkaServer id=7] started",
        ] {
            assert_eq!(of(true).matches(text).count(), 1, "{text}");
        }
        assert!(!of(false).contains("[KafkaServer id="));
    }
}
