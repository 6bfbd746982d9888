//! Principals as strings of the form `User:alice`; Kafka's `KafkaPrincipal`.

/// The principal of an unauthenticated client.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The wildcard principal, with which an ACL applies to all principals.
pub(crate) const EVERYBODY: &str = "User:*";

/// The principal of a user.
#[must_use]
pub fn user(name: &str) -> String {
    format!("User:{name}")
}

/// Splits a principal into its type and its name, which may contain colons.
#[must_use]
pub fn split(principal: &str) -> Option<(&str, &str)> {
    principal.split_once(':').filter(|(kind, _)| !kind.is_empty())
}
