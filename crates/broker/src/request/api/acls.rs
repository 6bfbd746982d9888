//! Sentences that the ACL APIs share.

/// Beside SECURITY_DISABLED.
pub(super) const NO_AUTHORIZER: &str = "no authorizer is configured on this broker: set \
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Beside INVALID_REQUEST. Kafka closes the connection.
pub(super) const UNKNOWN: &str =
    "the ACL filter has an UNKNOWN (0) type, operation or permission; use ANY (1) to match all";
