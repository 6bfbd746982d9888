//! Error messages that the ACL APIs share.

/// The message for SECURITY_DISABLED.
pub(super) const NO_AUTHORIZER: &str = "no authorizer is configured on this broker: set \
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The INVALID_REQUEST message for a filter with an UNKNOWN value. Kafka closes the connection in that case.
pub(super) const UNKNOWN_IN_FILTER: &str =
    "the ACL filter has an UNKNOWN (0) type, operation or permission; use ANY (1) to match all";
