//! SASL/SCRAM (RFC 5802, RFC 7677): mutual authentication without sending the password. Kafka's
//! counterparts are `ScramSaslServer` and `ScramSaslClient`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};

use super::{Directory, Login, Mechanism, Refusal, Step};
use crate::Secret;

/// The iteration counts that the client accepts. Fewer would ease password guessing, and more would
/// let a malicious server tie up the client's CPU.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=1_000_000;

/// The iteration count sent to unknown users: the default of Kafka's tools.
const DECOY_ITERATIONS: u32 = 4096;

/// The hash function of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl Hash {
    /// The mechanism code used in requests and metadata records.
    #[must_use]
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The hash function for a mechanism code, or `None` if the code is unknown.
    #[must_use]
    pub const fn from_code(code: i8) -> Option<Self> {
        match code {
            1 => Some(Self::Sha256),
            2 => Some(Self::Sha512),
            _ => None,
        }
    }

    /// The HMAC of the concatenated parts.
    #[must_use]
    pub fn mac(self, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
        match self {
            Self::Sha256 => mac::<Hmac<Sha256>>(key, parts),
            Self::Sha512 => mac::<Hmac<Sha512>>(key, parts),
        }
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(bytes).to_vec(),
            Self::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }

    /// The salted password, `Hi` of RFC 5802: PBKDF2 with one block.
    #[must_use]
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        match self {
            Self::Sha256 => salted::<Hmac<Sha256>>(password, salt, iterations),
            Self::Sha512 => salted::<Hmac<Sha512>>(password, salt, iterations),
        }
    }
}

fn keyed<M: Mac + KeyInit>(key: &[u8]) -> Option<M> {
    // This cannot fail: HMAC accepts keys of any length.
    <M as KeyInit>::new_from_slice(key).ok()
}

/// The HMAC of the concatenated parts.
pub(crate) fn mac<M: Mac + KeyInit>(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let Some(mut mac) = keyed::<M>(key) else { return Vec::new() };
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().to_vec()
}

fn salted<M: Mac + KeyInit + Clone>(password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    let Some(mac) = keyed::<M>(password) else { return Vec::new() };
    let step = |parts: &[&[u8]]| {
        let mut mac = mac.clone();
        parts.iter().for_each(|part| mac.update(part));
        mac.finalize().into_bytes()
    };
    let mut block = step(&[salt, &1u32.to_be_bytes()]);
    let mut result = block.to_vec();
    for _ in 1..iterations {
        block = step(&[&block]);
        for (byte, other) in result.iter_mut().zip(&block) {
            *byte ^= other;
        }
    }
    result
}

/// The credential that a server stores instead of the password; Kafka's `ScramCredential`.
#[derive(Debug, Clone)]
pub struct ScramKeys {
    /// The random salt of the key derivation.
    pub salt: Vec<u8>,
    /// The iteration count of the key derivation.
    pub iterations: u32,
    /// Hash of the client key.
    pub stored_key: Secret,
    /// Key of the server's signature.
    pub server_key: Secret,
}

impl ScramKeys {
    /// Derives StoredKey and ServerKey from a salted password (RFC 5802, section 3).
    #[must_use]
    pub fn from_salted(hash: Hash, salted: &[u8], (salt, iterations): (Vec<u8>, u32)) -> Self {
        let client_key = hash.mac(salted, &[b"Client Key"]);
        let server_key = hash.mac(salted, &[b"Server Key"]).into();
        Self { salt, iterations, stored_key: hash.digest(&client_key).into(), server_key }
    }

    /// Derives the credential from a plaintext password.
    #[must_use]
    pub fn of_password(hash: Hash, password: &[u8], (salt, iterations): (Vec<u8>, u32)) -> Self {
        let salted = hash.salted_password(password, &salt, iterations);
        Self::from_salted(hash, &salted, (salt, iterations))
    }
}

/// The server state of a SCRAM exchange.
#[derive(Debug)]
pub(super) struct Server {
    hash: Hash,
    challenge: Option<Challenge>,
}

/// The server's state between its first message and the client's proof.
#[derive(Debug)]
struct Challenge {
    user: String,
    /// The result if the proof is valid; `None` for an unknown user.
    login: Option<Login>,
    keys: ScramKeys,
    nonce: String,
    /// The GS2 header of the first message.
    header: String,
    /// The start of the signed AuthMessage: client-first-message-bare and server-first-message.
    messages: String,
}

impl Challenge {
    /// Whether the password or token is still the same. A client can hold an exchange open across its revocation.
    fn is_current(&self, hash: Hash, directory: &dyn Directory) -> bool {
        let current = if self.login.as_ref().is_some_and(|login| login.by_token) {
            directory.token(hash, &self.user).map(|token| token.keys)
        } else {
            directory.scram(hash, &self.user)
        };
        current.is_some_and(|current| self.keys.stored_key.is(current.stored_key.reveal()))
    }
}

/// The GS2 flag of a client without channel binding. As in Kafka, the server offers no channel
/// binding and rejects the other flags, `y` and `p`.
const HEADER: &str = "n,";

impl Server {
    pub(super) fn new(hash: Hash) -> Self {
        Self { hash, challenge: None }
    }

    pub(super) fn step(
        &mut self,
        message: &[u8],
        directory: &dyn Directory,
    ) -> Result<Step, Refusal> {
        let malformed = |what: &str| Refusal::malformed(Mechanism::Scram(self.hash), what);
        let text = str::from_utf8(message).map_err(|_| malformed("invalid UTF-8"))?;
        match self.challenge.take() {
            None => self.first(text, directory),
            Some(challenge) => self.last(text, challenge, directory),
        }
    }

    /// Handles client-first-message: `n,[a=AUTHORIZATION ID],n=USER,r=NONCE[,EXTENSION]...`
    fn first(&mut self, text: &str, directory: &dyn Directory) -> Result<Step, Refusal> {
        let mechanism = Mechanism::Scram(self.hash);
        let malformed = |what: &str| Refusal::malformed(mechanism, what);
        let rest = text.strip_prefix(HEADER);
        let rest = rest.ok_or_else(|| {
            malformed("expected the prefix n, (channel binding is not supported)")
        })?;
        let (authorization_id, bare) =
            rest.split_once(',').ok_or_else(|| malformed("unexpected end of message"))?;
        let authorization_id = match authorization_id {
            "" => None,
            id => Some(
                id.strip_prefix("a=").and_then(unescape).ok_or_else(|| malformed("expected a="))?,
            ),
        };
        let mut parts = bare.split(',');
        let user = parts.next().and_then(|part| part.strip_prefix("n=")).and_then(unescape);
        let user =
            user.filter(|user| !user.is_empty()).ok_or_else(|| malformed("the user is missing"))?;
        let nonce =
            parts.next().and_then(|part| part.strip_prefix("r=")).filter(|nonce| !nonce.is_empty());
        let nonce = nonce.ok_or_else(|| malformed("the nonce is missing"))?;
        if let Some(id) = authorization_id.filter(|id| *id != user) {
            return Err(Refusal::other_id(&user, &id));
        }
        let by_token = parts.any(|part| part.eq_ignore_ascii_case("tokenauth=true"));
        let (login, keys) = if by_token {
            // Token ids are random, so rejecting an unknown one at once reveals nothing useful.
            let unknown = || {
                Refusal::credentials(format!("delegation token {user} is unknown or has expired"))
            };
            let token = directory.token(self.hash, &user).ok_or_else(unknown)?;
            let login = Login {
                principal: token.owner,
                expires_ms: Some(token.expires_ms),
                by_token: true,
            };
            (Some(login), token.keys)
        } else if let Some(keys) = directory.scram(self.hash, &user) {
            (Some(Login::of(&user)), keys)
        } else {
            (None, decoy(self.hash, directory.decoy(), &user))
        };
        let nonce = format!("{nonce}{}", directory.nonce());
        let salt = STANDARD.encode(&keys.salt);
        let server_first = format!("r={nonce},s={salt},i={}", keys.iterations);
        let messages = format!("{bare},{server_first}");
        let header = text.strip_suffix(bare).unwrap_or_default().to_owned();
        self.challenge = Some(Challenge { user, login, keys, nonce, header, messages });
        Ok(Step::Continue(server_first.into_bytes()))
    }

    /// Handles client-final-message: `c=GS2 HEADER,r=NONCE[,EXTENSION]...,p=PROOF`
    fn last(
        &self,
        text: &str,
        challenge: Challenge,
        directory: &dyn Directory,
    ) -> Result<Step, Refusal> {
        let hash = self.hash;
        let mechanism = Mechanism::Scram(hash);
        let malformed = |what: &str| Refusal::malformed(mechanism, what);
        let (without_proof, proof) =
            text.rsplit_once(",p=").ok_or_else(|| malformed("the proof is missing"))?;
        let proof =
            STANDARD.decode(proof).map_err(|_| malformed("the proof is not valid base64"))?;
        let mut parts = without_proof.split(',');
        let binding = parts.next().and_then(|part| part.strip_prefix("c="));
        let binding = binding.and_then(|part| STANDARD.decode(part).ok());
        // Kafka's client omits the authorization id when it repeats the GS2 header.
        let headers = [challenge.header.as_bytes(), b"n,,"];
        if !binding.is_some_and(|binding| headers.contains(&&*binding)) {
            return Err(malformed("the channel binding does not match the first message"));
        }
        if parts.next().and_then(|part| part.strip_prefix("r=")) != Some(&*challenge.nonce) {
            return Err(malformed("the nonce does not match this exchange"));
        }
        let messages = [challenge.messages.as_bytes(), b",", without_proof.as_bytes()];
        let signature = hash.mac(challenge.keys.stored_key.reveal(), &messages);
        let client_key: Vec<u8> =
            proof.iter().zip(&signature).map(|(one, other)| one ^ other).collect();
        let is_valid = challenge.keys.stored_key.is(&hash.digest(&client_key))
            && proof.len() == signature.len()
            && challenge.is_current(hash, directory);
        if is_valid && let Some(login) = challenge.login {
            let signature = hash.mac(challenge.keys.server_key.reveal(), &messages);
            let server_final = format!("v={}", STANDARD.encode(signature));
            return Ok(Step::Done(server_final.into_bytes(), login));
        }
        let reason = format!("wrong password or unknown user {}", challenge.user);
        Err(Refusal::credentials(reason))
    }
}

/// A fake credential for an unknown user. Its salt is stable like a real one, so repeated attempts
/// do not reveal whether the user exists.
fn decoy(hash: Hash, secret: &Secret, user: &str) -> ScramKeys {
    let mut salt = hash.mac(secret.reveal(), &[b"salt", user.as_bytes()]);
    salt.truncate(16);
    let key = Secret::from(hash.mac(secret.reveal(), &[b"key", user.as_bytes()]));
    ScramKeys { salt, iterations: DECOY_ITERATIONS, stored_key: key.clone(), server_key: key }
}

/// Decodes `=2C` and `=3D` in a user name. Returns `None` for any other use of `=`.
fn unescape(name: &str) -> Option<String> {
    let mut plain = String::with_capacity(name.len());
    let mut parts = name.split('=');
    plain.push_str(parts.next()?);
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        plain.push(match code {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        plain.push_str(rest);
    }
    Some(plain)
}

fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// The client state of a SCRAM exchange.
#[derive(Debug)]
pub(super) struct Client {
    hash: Hash,
    password: Secret,
    nonce: String,
    bare: String,
    /// The expected server signature; set once the client has sent its proof.
    signature: Option<Secret>,
}

impl Client {
    pub(super) fn new(
        hash: Hash,
        user: &str,
        password: Secret,
        nonce: String,
        is_token: bool,
    ) -> Self {
        let extension = if is_token { ",tokenauth=true" } else { "" };
        let bare = format!("n={},r={nonce}{extension}", escape(user));
        Self { hash, password, nonce, bare, signature: None }
    }

    pub(super) fn first(&self) -> Vec<u8> {
        format!("{HEADER},{}", self.bare).into_bytes()
    }

    /// Returns the response to a server message, or `None` once the server's signature is verified.
    pub(super) fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let text = str::from_utf8(message).map_err(|_| "the server's message is not UTF-8")?;
        if let Some(signature) = self.signature.take() {
            let received =
                text.strip_prefix("v=").and_then(|received| STANDARD.decode(received).ok());
            return if received.is_some_and(|received| signature.is(&received)) {
                Ok(None)
            } else {
                Err("the server's signature is invalid: it does not know the password and may \
                         be the wrong server"
                    .to_owned())
            };
        }
        let mut parts = text.split(',');
        let mut part = |name: &str| parts.next().and_then(|part| part.strip_prefix(name));
        let nonce = part("r=");
        let salt = part("s=");
        let iterations = part("i=");
        let nonce =
            nonce.filter(|nonce| nonce.len() > self.nonce.len() && nonce.starts_with(&*self.nonce));
        let nonce = nonce.ok_or("the server's nonce does not begin with the client's")?;
        let salt =
            salt.and_then(|salt| STANDARD.decode(salt).ok()).ok_or("the server sent no salt")?;
        let iterations =
            iterations.and_then(|count| count.parse().ok()).filter(|n| ITERATIONS.contains(n));
        let iterations = iterations.ok_or_else(|| {
            format!("the server requested fewer than {} or too many iterations", ITERATIONS.start())
        })?;
        let hash = self.hash;
        let salted = hash.salted_password(self.password.reveal(), &salt, iterations);
        let keys = ScramKeys::from_salted(hash, &salted, (salt, iterations));
        let without_proof = format!("c={},r={nonce}", STANDARD.encode(format!("{HEADER},")));
        let messages =
            [self.bare.as_bytes(), b",", text.as_bytes(), b",", without_proof.as_bytes()];
        let mut proof = hash.mac(&salted, &[b"Client Key"]);
        let signature = hash.mac(keys.stored_key.reveal(), &messages);
        proof.iter_mut().zip(&signature).for_each(|(byte, other)| *byte ^= other);
        self.signature = Some(hash.mac(keys.server_key.reveal(), &messages).into());
        Ok(Some(format!("{without_proof},p={}", STANDARD.encode(proof)).into_bytes()))
    }
}
