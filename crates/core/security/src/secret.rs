//! A wrapper that keeps passwords and keys out of logs and compares them in constant time.

use std::fmt;

use subtle::ConstantTimeEq;

/// A password or a key. It has no `==`, so comparisons use the constant-time [`Secret::is`]:
///
/// ```compile_fail
/// let (one, other) = (ottla_security::Secret::from("a"), ottla_security::Secret::from("a"));
/// assert!(one == other);
/// ```
///
/// ```
/// assert!(ottla_security::Secret::from("a").is(b"a"));
/// ```
#[derive(Clone)]
pub struct Secret(Box<[u8]>);

impl Secret {
    /// Whether `guess` equals the secret. The timing reveals at most the length.
    #[must_use]
    pub fn is(&self, guess: &[u8]) -> bool {
        self.0.ct_eq(guess).into()
    }

    /// The raw bytes, for deriving keys or sending credentials. Compare with [`Self::is`] instead.
    #[must_use]
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().into())
    }
}

impl From<&[u8]> for Secret {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl From<Vec<u8>> for Secret {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}
