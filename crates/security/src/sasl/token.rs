//! Bearer tokens: JSON Web Tokens (RFC 7519), signed by a provider whose keys are known.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use serde_json::{Map, Value};

use super::es512;

/// Largest token that is looked at; a request's size bounds it too.
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// Most keys that a provider may have.
const KEYS_MAX: usize = 1000;

/// Whom a token is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    /// The user's name.
    pub user: String,
    /// Until when it counts, in milliseconds of the wall clock.
    pub expires_ms: i64,
}

/// A token that is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TokenError(pub String);

/// Keys that cannot be read.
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
    /// Reads a JWKS document. Keys of other uses and of unknown kinds are left out, and so are shared
    /// secrets: who can check with one can sign with it.
    ///
    /// # Errors
    /// It is no such document, or has no usable key.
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
            Verifier::Es512(key) => is_es512.then(|| es512::verify(key, token))?,
            Verifier::Library(key, algorithms) => {
                let mut validation =
                    Validation::new(algorithm.filter(|one| algorithms.contains(one))?);
                // Times, issuer and audience are looked at afterwards, by the clock of the caller.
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
    let (header, _) = token.split_once('.').filter(|_| token.len() <= TOKEN_BYTES_MAX)?;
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
            let key = es512::key(&value).filter(|_| allows(es512::NAME))?;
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

/// What a token says.
#[derive(Debug, Clone, PartialEq)]
pub struct Claims(Map<String, Value>);

impl Claims {
    /// Of a token without a signature, which proves nothing.
    fn unsecured(token: &str) -> Result<Self, TokenError> {
        let wrong = |what: &str| TokenError(format!("the token {what}"));
        let parts: Vec<&str> = token.split('.').collect();
        let [header, claims, ""] = parts.as_slice() else {
            return Err(wrong("is not an unsigned JWT, which the unsecured validator requires"));
        };
        let object = |part: &str| -> Option<Map<String, Value>> {
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
        };
        let header = object(header).ok_or_else(|| wrong("has no header"))?;
        if header.get("alg").and_then(Value::as_str) != Some("none") {
            return Err(wrong("specifies an algorithm but has no signature"));
        }
        object(claims).map(Self).ok_or_else(|| wrong("has no claims"))
    }

    /// A time in milliseconds.
    fn time(&self, name: &str) -> Result<Option<i64>, TokenError> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let seconds = value.as_f64().filter(|seconds| seconds.is_finite());
        let seconds =
            seconds.ok_or_else(|| TokenError(format!("the claim {name} is not a timestamp")))?;
        // `as` stays within the range of the type.
        Ok(Some((seconds * 1000.0) as i64))
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).and_then(Value::as_str).filter(|text| !text.trim().is_empty())
    }

    /// The audiences: one text, or a list.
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

/// Which tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Validator {
    /// Tokens without a signature are taken, and others are not: for tests. Otherwise they are signed.
    pub unsecured: bool,
    /// Of which a token names one; `None` takes any.
    pub audience: Option<Vec<String>>,
    /// Who has to have issued it; `None` takes any.
    pub issuer: Option<String>,
    /// The claim that has the user's name.
    pub user_claim: String,
    /// How much the clocks may differ, in milliseconds.
    pub skew_ms: i64,
}

impl Validator {
    /// Whom a token is for.
    ///
    /// # Errors
    /// It is not accepted.
    pub fn check(&self, keys: &Keys, token: &str, now_ms: i64) -> Result<Bearer, TokenError> {
        let wrong = |what: String| Err(TokenError(what));
        if token.len() > TOKEN_BYTES_MAX {
            return wrong(format!(
                "the token has {} bytes, and the limit is {TOKEN_BYTES_MAX}",
                token.len()
            ));
        }
        let claims = if self.unsecured { Claims::unsecured(token) } else { keys.verified(token) }?;
        let Some(expires_ms) = claims.time("exp")? else {
            return wrong("the token has no expiration time: the claim exp is missing".to_owned());
        };
        if expires_ms.saturating_add(self.skew_ms) <= now_ms {
            return wrong(format!(
                "the token expired {} seconds ago",
                now_ms.saturating_sub(expires_ms) / 1000
            ));
        }
        for begin in ["iat", "nbf"] {
            if claims.time(begin)?.is_some_and(|at| at.saturating_sub(self.skew_ms) > now_ms) {
                return wrong(format!("the token is not valid yet: {begin} is in the future"));
            }
        }
        if let Some(expected) = self.issuer.as_deref()
            && claims.text("iss") != Some(expected)
        {
            return wrong(format!("the token was not issued by {expected}"));
        }
        if let Some(expected) = &self.audience
            && !claims.has_audience(expected)
        {
            return wrong(format!(
                "the token's audience does not include {}",
                expected.join(" or ")
            ));
        }
        match claims.text(&self.user_claim) {
            Some(user) => Ok(Bearer { user: user.to_owned(), expires_ms }),
            None => {
                wrong(format!("the token has no subject: the claim {} is missing", self.user_claim))
            }
        }
    }
}

/// A token without a signature, for servers that ask for one.
pub(super) fn unsecured(user: &str, issued_s: i64, ends_s: i64) -> String {
    let claims = serde_json::json!({ "sub": user, "iat": issued_s, "exp": ends_s });
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    format!("{}.{}.", part(&serde_json::json!({ "alg": "none" })), part(&claims))
}
