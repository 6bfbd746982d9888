//! The events of the audit log. The environment writes them: see [`crate::Env::audit`].

use std::net::IpAddr;

use bytestring::ByteString;

/// The category of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditKind {
    /// A client presented credentials.
    Authentication,
    /// The authorizer denied an operation.
    Authorization,
    /// A client requested an administrative change.
    Change,
}

/// The outcome of an audited operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditOutcome {
    /// The attempt succeeded.
    Success,
    /// The attempt failed.
    Failure,
    /// The authorizer denied the attempt.
    Denied,
    /// The controller lost its leadership before the commit. The change may have taken effect.
    Unknown,
}

/// The client that caused an event.
#[derive(Debug, Clone, Copy)]
pub struct AuditActor<'a> {
    /// The client's principal; `None` if authentication failed.
    pub principal: Option<&'a str>,
    /// The client's address. For a forwarded request, this is the original client, not the broker.
    pub address: IpAddr,
    /// The listener's name.
    pub listener: &'a str,
    /// `client.id`; empty if there is none.
    pub client_id: &'a str,
}

/// The authenticated sender of an Envelope, which vouches for the [`AuditActor`] of the request inside.
#[derive(Debug, Clone)]
pub struct Forwarder {
    /// The sender's principal.
    pub principal: ByteString,
    /// The sender's address.
    pub address: IpAddr,
}

/// One entry of the audit log. It contains no secret.
#[derive(Debug, Clone, Copy)]
pub struct AuditEvent<'a> {
    /// The event's category.
    pub kind: AuditKind,
    /// The outcome of the attempt.
    pub outcome: AuditOutcome,
    /// The client that made the attempt.
    pub actor: AuditActor<'a>,
    /// The SASL mechanism, the denied operation, or the API of the change.
    pub action: &'a str,
    /// The resource's type and name.
    pub resource: Option<(&'a str, &'a str)>,
    /// A description of the change, or the reason for the failure.
    pub detail: &'a str,
}
