//! Validates JSON Web Tokens (RFC 7519) against an identity provider's public keys, like Kafka's
//! `BrokerJwtValidator`.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use serde_json::{Map, Value};

use super::es512;

/// The maximum size of a token. The request size limit applies as well.
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The maximum number of keys read from a JWKS document.
const KEYS_MAX: usize = 1000;

/// The identity in a validated bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    /// The user's name.
    pub user: String,
    /// The token's expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: i64,
}

/// The reason why a bearer token was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TokenError(pub String);

/// An invalid JWKS document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid JWKS: {0}")]
pub struct KeysError(String);

/// The provider's public keys (JWKS, RFC 7517).
#[derive(Clone, Default)]
pub struct Keys(Vec<Key>);

#[derive(Clone)]
struct Key {
    id: Option<String>,
    verifier: Verifier,
}

#[derive(Clone)]
enum Verifier {
    /// A key for one of these algorithms of `jsonwebtoken`.
    Library(DecodingKey, Vec<Algorithm>),
    Es512(Box<p521::ecdsa::VerifyingKey>),
}

impl Keys {
    /// Parses a JWKS document. It skips keys that are unsupported or not for signatures, and
    /// symmetric keys, with which any reader of the document could forge tokens.
    ///
    /// # Errors
    /// The input is not a JWKS document, or has no usable key.
    pub fn parse(json: &[u8]) -> Result<Self, KeysError> {
        let keys = Self::parse_set(json)?;
        if keys.is_empty() {
            return Err(KeysError("it contains no public signing key".to_owned()));
        }
        Ok(keys)
    }

    /// Like [`Self::parse`], but the set may have no usable key: a provider can withdraw them all.
    ///
    /// # Errors
    /// It is not a JWKS document.
    pub fn parse_set(json: &[u8]) -> Result<Self, KeysError> {
        let document: Value =
            serde_json::from_slice(json).map_err(|error| KeysError(error.to_string()))?;
        let keys = document.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or_else(|| KeysError("expected a JSON object with keys".to_owned()))?;
        Ok(Self(keys.iter().take(KEYS_MAX).filter_map(Key::parse).collect()))
    }

    /// The number of usable keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no usable key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a newer key set could verify the token: its header names none of these keys.
    #[must_use]
    pub fn lacks_key_for(&self, token: &str) -> bool {
        header(token).is_some_and(|header| {
            let id = header.get("kid").and_then(Value::as_str);
            id.is_none() || self.0.iter().all(|key| key.id.as_deref() != id)
        })
    }

    /// The claims of a token that one of the keys has signed.
    fn verified(&self, token: &str) -> Result<Claims, TokenError> {
        let header = header(token).unwrap_or_default();
        let text = |name: &str| header.get(name).and_then(Value::as_str);
        // RFC 7515, section 4.1.11: a recipient rejects critical extensions that it does not implement.
        let is_es512 = text("alg") == Some(es512::NAME) && !header.contains_key("crit");
        let algorithm = jsonwebtoken::decode_header(token).ok().map(|header| header.alg);
        if algorithm.is_none() && !is_es512 {
            let why = "the token is unsigned or uses an unsupported algorithm";
            return Err(TokenError(why.to_owned()));
        }
        let id = text("kid");
        let is_named = |key: &&Key| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        let claims = self.0.iter().filter(is_named).find_map(|key| match &key.verifier {
            Verifier::Es512(key) if is_es512 => es512::verify(key, token),
            Verifier::Es512(_) => None,
            Verifier::Library(key, algorithms) => {
                let allowed_algorithm = algorithm.filter(|named| algorithms.contains(named))?;
                let mut validation = Validation::new(allowed_algorithm);
                // `Validator::check` verifies the issuer, the audience and the times, with its
                // caller's clock.
                validation.required_spec_claims.clear();
                validation.validate_exp = false;
                validation.validate_aud = false;
                jsonwebtoken::decode(token, key, &validation).ok().map(|token| token.claims)
            }
        });
        let name = text("alg").unwrap_or_default();
        claims.map(Claims).ok_or_else(|| {
            TokenError(format!("the token's {name} signature matches none of the provider's keys"))
        })
    }
}

fn header(token: &str) -> Option<Map<String, Value>> {
    if token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let (header, _) = token.split_once('.')?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).ok()?).ok()
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.0.len())
    }
}

impl Key {
    fn parse(value: &Value) -> Option<Self> {
        let mut value = value.clone();
        // RFC 7518 requires unpadded base64url, but Kafka also accepts padding and the standard alphabet.
        for name in ["n", "e", "x", "y"] {
            if let Some(Value::String(number)) = value.get_mut(name) {
                *number = number.trim_end_matches('=').replace('+', "-").replace('/', "_");
            }
        }
        let text = |name: &str| value.get(name).and_then(Value::as_str);
        if value.get("use").is_some_and(|usage| !usage.is_null() && usage != "sig") {
            return None;
        }
        let allows = |algorithm: &str| text("alg").is_none_or(|only| only == algorithm);
        let id = text("kid").map(str::to_owned);
        if (text("kty"), text("crv")) == (Some("EC"), Some("P-521")) {
            if !allows(es512::NAME) {
                return None;
            }
            let key = es512::key(&value)?;
            return Some(Self { id, verifier: Verifier::Es512(Box::new(key)) });
        }
        let jwk: Jwk = serde_json::from_value(value.clone()).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let family = key.family();
        if family == AlgorithmFamily::Hmac {
            return None;
        }
        let mut algorithms = family.algorithms().to_vec();
        algorithms.retain(|algorithm| allows(&format!("{algorithm:?}")));
        Some(Self { id, verifier: Verifier::Library(key, algorithms) })
    }
}

/// The claims of a JWT.
#[derive(Debug, Clone, PartialEq)]
pub struct Claims(Map<String, Value>);

impl Claims {
    /// Reads the claims of an unsigned token, which anyone can forge.
    fn unsecured(token: &str) -> Result<Self, TokenError> {
        let invalid = |what: &str| TokenError(format!("the token {what}"));
        let parts: Vec<&str> = token.split('.').collect();
        let [header, claims, ""] = parts.as_slice() else {
            return Err(invalid("is not an unsigned JWT, which the unsecured validator requires"));
        };
        let object = |part: &str| -> Option<Map<String, Value>> {
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
        };
        let header = object(header).ok_or_else(|| invalid("has no header"))?;
        if header.get("alg").and_then(Value::as_str) != Some("none") {
            return Err(invalid("specifies an algorithm but has no signature"));
        }
        object(claims).map(Self).ok_or_else(|| invalid("has no claims"))
    }

    /// Reads a timestamp claim, converted to milliseconds.
    fn time(&self, name: &str) -> Result<Option<i64>, TokenError> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let seconds = value.as_f64().filter(|seconds| seconds.is_finite());
        let seconds =
            seconds.ok_or_else(|| TokenError(format!("the claim {name} is not a timestamp")))?;
        // The cast saturates for values outside the range of `i64`.
        Ok(Some((seconds * 1000.0) as i64))
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).and_then(Value::as_str).filter(|text| !text.trim().is_empty())
    }

    /// Whether the claim `aud`, a string or a list, contains an expected audience.
    fn has_audience(&self, expected: &[String]) -> bool {
        let is_expected =
            |value: &Value| value.as_str().is_some_and(|one| expected.iter().any(|e| e == one));
        match self.0.get("aud") {
            Some(Value::Array(all)) => all.iter().any(is_expected),
            Some(one) => is_expected(one),
            None => false,
        }
    }
}

/// The requirements that a bearer token must meet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Validator {
    /// Whether to accept only unsigned tokens, for testing, instead of only signed ones.
    pub unsecured: bool,
    /// A token must name one of these audiences; `None` disables the check.
    pub audience: Option<Vec<String>>,
    /// The required issuer; `None` disables the check.
    pub issuer: Option<String>,
    /// The claim that holds the user name.
    pub user_claim: String,
    /// The allowed clock skew, in milliseconds.
    pub skew_ms: i64,
}

impl Validator {
    /// Validates a token and returns its user and expiry time.
    ///
    /// # Errors
    /// The signature is invalid, or a claim is missing or fails its check.
    pub fn check(&self, keys: &Keys, token: &str, now_ms: i64) -> Result<Bearer, TokenError> {
        let invalid = |what: String| Err(TokenError(what));
        if token.len() > TOKEN_BYTES_MAX {
            return invalid(format!(
                "the token has {} bytes, and the limit is {TOKEN_BYTES_MAX}",
                token.len()
            ));
        }
        let claims = if self.unsecured { Claims::unsecured(token) } else { keys.verified(token) }?;
        let Some(expires_ms) = claims.time("exp")? else {
            return invalid(
                "the token has no expiration time: the claim exp is missing".to_owned(),
            );
        };
        if expires_ms.saturating_add(self.skew_ms) <= now_ms {
            return invalid(format!(
                "the token expired {} seconds ago",
                now_ms.saturating_sub(expires_ms) / 1000
            ));
        }
        for begin in ["iat", "nbf"] {
            if claims.time(begin)?.is_some_and(|at| at.saturating_sub(self.skew_ms) > now_ms) {
                return invalid(format!("the token is not valid yet: {begin} is in the future"));
            }
        }
        if let Some(expected) = self.issuer.as_deref()
            && claims.text("iss") != Some(expected)
        {
            return invalid(format!("the token was not issued by {expected}"));
        }
        if let Some(expected) = &self.audience
            && !claims.has_audience(expected)
        {
            return invalid(format!(
                "the token's audience does not include {}",
                expected.join(" or ")
            ));
        }
        match claims.text(&self.user_claim) {
            Some(user) => Ok(Bearer { user: user.to_owned(), expires_ms }),
            None => invalid(format!(
                "the token has no subject: the claim {} is missing",
                self.user_claim
            )),
        }
    }
}

/// Creates an unsigned token, for servers that use the unsecured validator.
pub(super) fn unsecured(user: &str, issued_s: i64, expires_s: i64) -> String {
    let claims = serde_json::json!({ "sub": user, "iat": issued_s, "exp": expires_s });
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    format!("{}.{}.", part(&serde_json::json!({ "alg": "none" })), part(&claims))
}
