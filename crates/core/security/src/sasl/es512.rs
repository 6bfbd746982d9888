//! ES512 (RFC 7518, section 3.4), which `jsonwebtoken` does not implement.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier;
use p521::ecdsa::{Signature, VerifyingKey};
use serde_json::{Map, Value};

/// The name of the algorithm in headers and keys.
pub(super) const NAME: &str = "ES512";

/// The length of a coordinate of P-521.
const COORDINATE_BYTES: usize = 66;

/// The public key of a JWK on the curve P-521.
pub(super) fn key(jwk: &Value) -> Option<VerifyingKey> {
    // SEC 1, section 2.3.3: an uncompressed point starts with 4.
    let mut point = vec![4];
    for name in ["x", "y"] {
        let coordinate = URL_SAFE_NO_PAD.decode(jwk.get(name)?.as_str()?).ok()?;
        // Half of all coordinates start with a zero byte, which some providers omit.
        point.resize(point.len() + COORDINATE_BYTES.checked_sub(coordinate.len())?, 0);
        point.extend(coordinate);
    }
    VerifyingKey::from_sec1_bytes(&point).ok()
}

/// The claims of a token that `key` signed. The caller has checked the header.
pub(super) fn verify(key: &VerifyingKey, token: &str) -> Option<Map<String, Value>> {
    let (signed, signature) = token.rsplit_once('.')?;
    let signature = Signature::from_slice(&URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
    key.verify(signed.as_bytes(), &signature).ok()?;
    let (_, claims) = signed.split_once('.')?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()
}
