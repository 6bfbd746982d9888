//! Explains what a starting node waits for, why, and what the operator can do.

use ottla_protocol::ErrorCode;
use ottla_raft::Address;
use ottla_runtime::rpc::CallError;

use super::{NodeLifecycle, Stage};
use crate::quorum::Contact;

/// The reason why a starting node makes no progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartupWait {
    /// The reason without addresses, ids or error messages, which anyone may see.
    pub summary: &'static str,
    /// The evidence and the remedy.
    pub detail: String,
}

/// The quorum's state, as seen by a node that has not caught up.
struct QuorumView {
    cluster_id: String,
    /// The controller listener that this node connects to.
    listener: String,
    /// The setting that lists the controllers, with its value.
    servers: String,
    /// The number of voters; 0 if this node has not learned them yet.
    voters: usize,
    is_voter: bool,
    is_leading: bool,
    leader: Option<Address>,
    /// The offset of the last metadata record that this node has applied.
    offset: i64,
    contacts: Vec<(Address, Contact)>,
}

/// The remedy for an error with which a controller rejects a node.
pub(crate) fn rejection_advice(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::InconsistentClusterId => {
            "this node was formatted with another cluster id than the controllers. Compare `ottla \
             storage info` on both; correct the controller addresses, or format empty directories \
             with their --cluster-id"
        }
        ErrorCode::ClusterAuthorizationFailed => {
            "this node's principal lacks ClusterAction on the cluster. Add it to super.users on every \
             controller and restart them; on a PLAINTEXT listener the principal is User:ANONYMOUS"
        }
        ErrorCode::DuplicateBrokerRegistration => {
            "a running broker has the same node.id. Give each node a unique id; after a crash, the old \
             registration expires within broker.session.timeout.ms"
        }
        ErrorCode::UnsupportedVersion => {
            "the cluster has a feature level that this release does not support. Run `ottla migrate \
             check` to see which, and upgrade Ottla"
        }
        ErrorCode::InvalidRegistration => {
            "another broker may have registered one of this node's directory ids; do not copy \
             meta.properties between nodes"
        }
        ErrorCode::KafkaStorageError => "check the disk space of the active controller",
        ErrorCode::RequestTimedOut | ErrorCode::NotController => {
            "check that a majority of the controllers is running"
        }
        _ => "see the log of the active controller",
    }
}

impl NodeLifecycle {
    /// The reason why this node's startup waits for the controllers; `None` if it does not wait.
    pub(crate) fn startup_wait(&self) -> Option<StartupWait> {
        let Some(broker) = &self.broker else {
            return (!self.quorum.has_joined()).then(|| self.quorum_view().explain());
        };
        let (summary, progress) = match self.stage() {
            Stage::CatchingUp => return Some(self.quorum_view().explain()),
            Stage::Registering => {
                ("the broker is not registered yet", "has not committed the registration")
            }
            Stage::Joining if self.is_withdrawn() => {
                let detail = "a log directory hangs or the metadata log cannot be written; check \
                              the disks";
                let summary = "the broker stays fenced because of its disks";
                return Some(StartupWait { summary, detail: detail.to_owned() });
            }
            Stage::Joining => (
                "the broker is not unfenced yet",
                "unfences it once its heartbeats show that it has caught up",
            ),
            _ => return None,
        };
        let view = self.quorum_view();
        let detail = match (broker.last_rejection(), view.responding_leader()) {
            (_, None) if !view.is_leading => return Some(view.explain()),
            (Some(error), _) => {
                format!("the last attempt failed with {error}: {}", rejection_advice(error))
            }
            (None, _) => format!(
                "the active controller {progress}; this node has applied metadata offset {}. If this \
                 lasts, see the log of the active controller",
                view.offset
            ),
        };
        Some(StartupWait { summary, detail })
    }

    fn quorum_view(&self) -> QuorumView {
        let config = self.cache.config();
        let voters = self.quorum.describe(self.runtime.now()).voters;
        let keys = ["controller.quorum.bootstrap.servers", "controller.quorum.voters"];
        let servers = keys.iter().filter_map(|key| Some(format!("{key}={}", config.text(key)?)));
        QuorumView {
            cluster_id: self.cache.cluster_id().to_owned(),
            listener: config.controller_listener_names().first().cloned().unwrap_or_default(),
            servers: servers.collect::<Vec<_>>().join(" and "),
            voters: voters.len(),
            is_voter: voters.iter().any(|voter| voter.key.id == self.cache.node_id()),
            is_leading: self.quorum.is_leading(),
            leader: self.quorum.leader_address().map(|(address, _)| address),
            offset: self.cache.image().provenance().offset.0,
            contacts: self.quorum.contacts(),
        }
    }
}

impl QuorumView {
    /// The active controller, if it served this node's last fetch.
    fn responding_leader(&self) -> Option<&Address> {
        let serves = |leader: &&Address| {
            self.contacts
                .iter()
                .any(|(to, contact)| to == *leader && *contact == Ok(ErrorCode::None))
        };
        self.leader.as_ref().filter(serves)
    }

    fn explain(&self) -> StartupWait {
        if let Some(Address { host, port }) = self.responding_leader() {
            let detail = format!(
                "it has applied offset {} from the active controller at {host}:{port}. If the offset \
                 does not grow, check this node's disk and that a majority of the controllers is \
                 running",
                self.offset
            );
            return StartupWait {
                summary: "this node is catching up with the metadata log",
                detail,
            };
        }
        let (summary, advice) = self.diagnose();
        let contacts =
            self.contacts.iter().map(|(Address { host, port }, contact)| match contact {
                Ok(ErrorCode::None | ErrorCode::NotLeaderOrFollower) => {
                    format!("{host}:{port} responds, but is not the active controller")
                }
                Ok(error) => format!("{host}:{port} responds with {error}"),
                Err(error) => format!("{host}:{port}: {error}"),
            });
        let mut parts: Vec<_> = contacts.collect();
        parts.push(advice);
        StartupWait { summary, detail: parts.join("; ") }
    }

    /// The summary and the remedy. A rejection outranks a failed connection, which may be a stopped node.
    fn diagnose(&self) -> (&'static str, String) {
        let Self { cluster_id, listener, servers, voters, .. } = self;
        let contacts = || self.contacts.iter().map(|(_, contact)| contact);
        let advice_if =
            |error| contacts().any(|c| *c == Ok(error)).then(|| rejection_advice(error));
        if let Some(advice) = advice_if(ErrorCode::InconsistentClusterId) {
            let advice = format!("{advice}. This node's cluster id is {cluster_id}");
            return ("a controller has another cluster id", advice);
        }
        if let Some(advice) = advice_if(ErrorCode::ClusterAuthorizationFailed) {
            return ("a controller denies this node's requests", advice.to_owned());
        }
        let mut advice =
            format!("check that the controllers are running, and that {servers} lists them");
        let is_suspect = |contact: &Contact| {
            matches!(contact, Err(CallError::Disconnected(_) | CallError::NoAnswer(_)))
        };
        if contacts().any(is_suspect) {
            advice.push_str(&format!(
                "; check the network, and that the security protocol and the TLS and SASL settings of \
                 listener {listener} match on all nodes"
            ));
        }
        if contacts().any(|contact| *contact == Ok(ErrorCode::UnknownLeaderEpoch)) {
            advice.push_str(
                "; if the controllers have a leader, it is in an older epoch than this node and may have \
                 lost metadata (see \"Diverged metadata\" in docs/DISASTER-RECOVERY.md)",
            );
        }
        let responds = contacts().any(Result::is_ok);
        if !self.is_voter && !responds {
            return ("no controller is reachable", advice);
        }
        if !self.is_voter && contacts().any(Result::is_err) && self.leader.is_some() {
            return ("the active controller is not reachable", advice);
        }
        if *voters > 0 {
            advice =
                format!("an election needs {} of the {voters} voters: {advice}", voters / 2 + 1);
        }
        ("the controllers have no majority yet", advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_follows_from_the_last_responses() {
        let at = |port| Address { host: "c".to_owned(), port };
        let refused = || Err(CallError::Refused("connection refused".to_owned()));
        let handshake = Err(CallError::NoAnswer("unknown issuer".to_owned()));
        let follower = || Ok(ErrorCode::NotLeaderOrFollower);
        let denied = Ok(ErrorCode::ClusterAuthorizationFailed);
        for (is_voter, leader, contacts, summary, detail) in [
            (false, None, vec![refused()], "no controller is reachable", "c:0: connection refused"),
            (
                false,
                None,
                vec![handshake],
                "no controller is reachable",
                "SASL settings of listener C",
            ),
            (false, None, vec![refused(), follower()], "no majority", "2 of the 3 voters"),
            (true, None, vec![refused(), refused()], "no majority", "c:1: connection refused"),
            (false, Some(0), vec![refused(), follower()], "active controller is not", "servers=c"),
            (true, None, vec![refused(), denied], "denies", "super.users"),
            (
                false,
                None,
                vec![Ok(ErrorCode::UnknownLeaderEpoch)],
                "no majority",
                "Diverged metadata",
            ),
            (
                false,
                None,
                vec![Ok(ErrorCode::InconsistentClusterId)],
                "another cluster id",
                "is abc",
            ),
            (false, Some(1), vec![refused(), Ok(ErrorCode::None)], "catching up", "offset 7"),
        ] {
            let view = QuorumView {
                cluster_id: "abc".to_owned(),
                listener: "C".to_owned(),
                servers: "servers=c".to_owned(),
                voters: 3,
                is_voter,
                is_leading: false,
                leader: leader.map(at),
                offset: 7,
                contacts: (0..3).map(at).zip(contacts).collect(),
            };
            let wait = view.explain();
            assert!(wait.summary.contains(summary), "{summary}: {wait:?}");
            assert!(wait.detail.contains(detail), "{detail}: {wait:?}");
        }
    }
}
