//! Kerberos in a build without the feature `kerberos`.
//!
//! This module has the items that other crates use, so they need no conditional code. [`check_supported`] and every
//! function that would yield a key or a ticket fail, so the types that hold one have no values.

mod error;
mod names;
#[expect(dead_code, reason = "only the full implementation requests tickets")]
mod realms;

use std::convert::Infallible;
use std::fmt;

pub use error::KerberosError;
pub use names::{LocalNames, Principal, RuleError};
pub use realms::Realms;

use self::kdc::{Ask, Ticket};

/// Checks that this build has the feature `kerberos`.
///
/// # Errors
/// Always, in this build.
pub fn check_supported() -> Result<(), KerberosError> {
    Err(unsupported())
}

/// A keytab, which is always empty.
#[derive(Debug, Clone, Default)]
pub struct Keytab(());

impl Keytab {
    /// Fails with the error of [`check_supported`].
    pub fn parse(_file: &[u8]) -> Result<Self, KerberosError> {
        Err(unsupported())
    }

    /// Whether the keytab has a key of the principal.
    #[must_use]
    pub fn has(&self, _principal: &Principal) -> bool {
        false
    }
}

impl fmt::Display for Keytab {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}

/// A service that rejects every ticket.
#[derive(Debug, Clone)]
pub struct Service {
    /// The service principal.
    pub principal: Option<Principal>,
    /// The rules that map principals to users.
    pub names: LocalNames,
    /// The realm to which the rule `DEFAULT` applies.
    pub default_realm: String,
}

impl Service {
    /// Fails with the error of [`check_supported`].
    pub fn accept(
        &self,
        _state: (&Keytab, &mut Replays),
        _token: &[u8],
        _time_and_seed: (i64, &str),
    ) -> Result<Accepted, KerberosError> {
        Err(unsupported())
    }
}

/// A replay cache, which is always empty.
#[derive(Debug, Default)]
pub struct Replays(());

/// An authenticated client.
#[derive(Debug)]
pub struct Accepted {
    /// The user name.
    pub user: String,
    /// The security context.
    pub context: Context,
    /// The token for mutual authentication.
    pub proof: Option<Vec<u8>>,
}

/// A GSS-API security context.
#[derive(Debug)]
pub struct Context(Infallible);

impl Context {
    /// Signs a message.
    pub fn sign(&mut self, _message: &[u8]) -> Vec<u8> {
        match self.0 {}
    }

    /// Verifies a signed message.
    pub fn verify(&self, _signed: &[u8]) -> Result<Vec<u8>, KerberosError> {
        match self.0 {}
    }
}

/// A credential cache.
#[derive(Debug, Clone)]
pub struct Cache {
    /// The owner of the tickets.
    pub client: Principal,
    never: Infallible,
}

impl Cache {
    /// Fails with the error of [`check_supported`].
    pub fn parse(_file: &[u8]) -> Result<Self, KerberosError> {
        Err(unsupported())
    }

    /// The ticket for a service.
    #[must_use]
    pub fn ticket(&self, _service: &Principal, _now_s: i64) -> Option<&Ticket> {
        match self.never {}
    }

    /// The ticket-granting ticket.
    #[must_use]
    pub fn granting(&self, _now_s: i64) -> Option<&Ticket> {
        match self.never {}
    }
}

/// The requests that lead from a ticket-granting ticket to a service ticket.
#[derive(Debug)]
pub struct Route(Ticket);

impl Route {
    /// Starts at the realm of `granting`.
    #[must_use]
    pub fn new(granting: Ticket, _service: Principal) -> Self {
        Self(granting)
    }

    /// Applies the encryption types of `krb5.conf`.
    #[must_use]
    pub fn configured_by(self, _realms: &Realms) -> Self {
        self
    }

    /// Whether the request must be repeated with fewer options.
    pub fn falls_back_after(&mut self, _response: &[u8]) -> bool {
        match self.0.never {}
    }

    /// The next request.
    pub fn request(&self, _time_and_seed: (i64, &str)) -> Result<Ask, KerberosError> {
        match self.0.never {}
    }

    /// Handles the ticket that the KDC returned.
    pub fn advance(&mut self, _ticket: Ticket) -> Result<Option<Ticket>, KerberosError> {
        match self.0.never {}
    }
}

/// Tickets and the requests for them.
pub mod kdc {
    use super::{Context, Infallible, KerberosError, Keytab, Principal, unsupported};

    /// A client's ticket for a service.
    #[derive(Debug, Clone)]
    pub struct Ticket {
        /// The client's principal.
        pub client: Principal,
        /// The service principal.
        pub service: Principal,
        /// The expiry time, in seconds since the Unix epoch.
        pub ends_s: i64,
        pub(super) never: Infallible,
    }

    impl Ticket {
        /// The first token for the service, and the client's security context.
        pub fn present(
            &self,
            _time_and_seed: (i64, &str),
        ) -> Result<(Vec<u8>, Context), KerberosError> {
            match self.never {}
        }
    }

    /// A request to a KDC.
    #[derive(Debug)]
    pub struct Ask {
        /// The realm of the KDC.
        pub realm: String,
        /// The encoded request.
        pub request: Vec<u8>,
        never: Infallible,
    }

    impl Ask {
        /// Fails with the error of [`super::check_supported`].
        pub fn log_in(
            _client: &Principal,
            _keytab: &Keytab,
            _time_and_seed: (i64, &str),
        ) -> Result<Self, KerberosError> {
            Err(unsupported())
        }

        /// Reads the KDC's response.
        pub fn read(self, _response: &[u8]) -> Result<Ticket, KerberosError> {
            match self.never {}
        }
    }
}

fn unsupported() -> KerberosError {
    KerberosError::Refused(
        "GSSAPI requires the feature kerberos, which this build lacks; enable the feature, or use \
         another SASL mechanism"
            .to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_source_of_keys_names_the_missing_feature() {
        let empty_keytab = [5, 2];
        for error in
            [check_supported().err(), Keytab::parse(&empty_keytab).err(), Cache::parse(&[]).err()]
        {
            assert!(error.unwrap().to_string().contains("the feature kerberos"));
        }
    }
}
