//! Reports the ACL that a broker lacks for a dead-letter topic, for as long as a share partition waits for it.

use std::collections::BTreeMap;

use ottla_coordinator::ShareKey;
use ottla_locks::Mutex;
use ottla_metadata::names::topic_operand;
use ottla_protocol::ErrorCode;

use super::Source;
use crate::observability::health::NodeCause;
use crate::observability::names::shortened;
use crate::share::SharePartitionManager;

/// Precedes the principal in the error message of a node's denied request.
const DENIED_PRINCIPAL: &str = "not authorized as ";

/// An operation on a dead-letter topic that another node has denied this broker.
#[derive(Clone)]
pub(super) struct Denial {
    /// The operation as `ottla acl` spells it.
    operation: &'static str,
    topic: String,
    /// This broker's principal. Kafka and earlier releases do not report it.
    principal: Option<String>,
}

/// The subject of the health issue of each share partition that is denied.
pub(super) type Denials = Mutex<BTreeMap<ShareKey, String>>;

/// The error message that tells a node its principal, which only the receiver of a request knows for every mechanism.
pub(crate) fn denial_message(principal: &str) -> String {
    format!("{DENIED_PRINCIPAL}{principal}")
}

/// Reads the principal from another node's [`denial_message`]. The response has no other field for it.
fn denied_principal(message: &str) -> Option<&str> {
    message.strip_prefix(DENIED_PRINCIPAL).filter(|name| !name.contains(char::is_control))
}

impl Denial {
    /// Reads the error of a response; `None` if it is no denial.
    pub(super) fn of(
        operation: &'static str,
        topic: &str,
        error: ErrorCode,
        message: Option<&str>,
    ) -> Option<Self> {
        let is_denied = matches!(
            error,
            ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed
        );
        if !is_denied {
            return None;
        }
        let principal = message.and_then(denied_principal).map(str::to_owned);
        Some(Self { operation, topic: topic.to_owned(), principal })
    }

    fn subject(&self) -> String {
        shortened(&format!("{} ({} denied)", self.topic, self.operation)).into_owned()
    }

    fn message(&self) -> String {
        let Self { operation, topic, principal } = self;
        let who = principal.as_deref().unwrap_or("PRINCIPAL");
        let operand = topic_operand(topic);
        let word = who.replace('\'', r"'\''");
        format!(
            "failed to write dead letters: this broker's principal {who} is not authorized to \
             {operation} the topic {topic}. The records are kept, so their consumers may have to \
             wait; run `ottla acl add '{word}' {operation} topic {operand}`, and remove any ACL that \
             denies it"
        )
    }
}

impl SharePartitionManager {
    pub(super) fn report_denial(&self, source: &mut Source, denial: &Denial) {
        source.is_denied = true;
        let subject = denial.subject();
        let key = source.shared.key.clone();
        let previous = self.dead_letters.denials.lock().insert(key, subject.clone());
        let now = self.deps.runtime.now();
        self.deps.health.record(NodeCause::DeadLetters, &subject, now, || denial.message());
        if let Some(previous) = previous {
            self.resolve_unless_denied(&previous);
        }
    }

    /// Records that a share partition no longer waits for an ACL.
    pub(super) fn end_denial(&self, source: &mut Source) {
        if !std::mem::take(&mut source.is_denied) {
            return;
        }
        let subject = self.dead_letters.denials.lock().remove(&source.shared.key);
        if let Some(subject) = subject {
            self.resolve_unless_denied(&subject);
        }
    }

    fn resolve_unless_denied(&self, subject: &str) {
        if self.dead_letters.denials.lock().values().any(|other| other == subject) {
            return;
        }
        self.deps.health.resolve(self.deps.runtime.now(), |issue| {
            issue.cause == NodeCause::DeadLetters && issue.subject == subject
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{denial_message, denied_principal};

    #[test]
    fn only_a_denial_with_a_printable_principal_names_it() {
        assert_eq!(denial_message("User:a"), "not authorized as User:a");
        assert_eq!(denied_principal("not authorized as User:a"), Some("User:a"));
        assert_eq!(denied_principal("not authorized"), None);
        assert_eq!(denied_principal("not authorized as User:a\nb"), None);
    }
}
