//! The subset of Kerberos 5 (RFC 4120) that SASL/GSSAPI needs. Kafka uses the JDK's implementation.
//!
//! A client requests tickets from the KDC ([`kdc`]), and a service verifies them
//! ([`Service::accept`]). Both then sign their messages with a [`Context`].
//!
//! Without the feature `kerberos`, `disabled.rs` replaces this file.

mod accept;
mod cache;
mod context;
mod crypto;
mod error;
pub mod kdc;
mod keytab;
mod messages;
mod names;
mod realms;
mod route;
pub mod sample;

pub use accept::{Accepted, Replays, Service};
pub use cache::Cache;
pub use context::Context;
pub use error::KerberosError;
pub use keytab::Keytab;
pub use names::{LocalNames, Principal, RuleError};
pub use realms::Realms;
pub use route::Route;

#[cfg(test)]
mod tests;

/// The maximum clock skew between hosts, in seconds.
pub(crate) const SKEW_S: i64 = 300;

/// Checks that this build has the feature `kerberos`.
///
/// # Errors
/// None in this build.
pub const fn check_supported() -> Result<(), KerberosError> {
    Ok(())
}

/// Derives the random values of one exchange from an unpredictable seed.
#[derive(Debug, Clone)]
pub(crate) struct SeededRandom(crate::Secret);

impl SeededRandom {
    pub(crate) fn new(seed: &str) -> Self {
        Self(seed.into())
    }

    /// Derives pseudorandom bytes. Different names yield independent values.
    fn bytes<const N: usize>(&self, name: &str) -> [u8; N] {
        let mac = crate::sasl::Hash::Sha512.mac(self.0.reveal(), &[name.as_bytes()]);
        let mut bytes = [0; N];
        bytes.iter_mut().zip(mac).for_each(|(byte, random)| *byte = random);
        bytes
    }

    /// Derives a 31-bit number, because some implementations read nonces and sequence numbers as
    /// signed.
    fn number(&self, name: &str) -> u32 {
        u32::from_be_bytes(self.bytes(name)) >> 1
    }
}

/// Decodes a DER message. `what` is the error message if that fails.
fn decode<T: rasn::Decode>(message: &[u8], what: &'static str) -> Result<T, KerberosError> {
    rasn::der::decode(message).map_err(|_| KerberosError::Malformed(what))
}

fn encode<T: rasn::Encode>(message: &T) -> Result<Vec<u8>, KerberosError> {
    let failed = |_| KerberosError::Malformed("failed to encode a message");
    rasn::der::encode(message).map_err(failed)
}

/// Converts seconds since the Unix epoch to a Kerberos timestamp.
fn time(seconds: i64) -> rasn_kerberos::KerberosTime {
    let time = chrono::DateTime::from_timestamp(seconds, 0).unwrap_or_default();
    rasn_kerberos::KerberosTime(time.fixed_offset())
}
