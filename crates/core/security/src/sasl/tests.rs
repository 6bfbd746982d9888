use std::collections::BTreeMap;

use jsonwebtoken::jwk::{Jwk, JwkSet};
use jsonwebtoken::{Algorithm, EncodingKey, Header};

use super::client::{Client, Credentials};
use super::*;

struct Users {
    passwords: BTreeMap<&'static str, Secret>,
    decoy: Secret,
}

impl Users {
    fn new() -> Self {
        Self { passwords: [("alice", "pencil".into())].into(), decoy: "random".into() }
    }
}

const NOW_MS: i64 = 1_000_000_000_000;

impl Directory for Users {
    fn password(&self, user: &str) -> Option<&Secret> {
        self.passwords.get(user)
    }

    fn scram(&self, hash: Hash, user: &str) -> Option<ScramKeys> {
        let password = self.passwords.get(user)?;
        Some(ScramKeys::of_password(hash, password.reveal(), (b"salt".to_vec(), 4096)))
    }

    fn token(&self, hash: Hash, id: &str) -> Option<TokenLogin> {
        let keys = || ScramKeys::of_password(hash, b"aG1hYw==", (b"salt".to_vec(), 4096));
        (id == "token").then(|| TokenLogin {
            keys: keys(),
            owner: "User:bob".to_owned(),
            expires_ms: 7,
        })
    }

    fn bearer(&self, token: &str) -> Result<Bearer, TokenError> {
        unsecured().check(&Keys::default(), token, NOW_MS)
    }

    fn ticket(&self, _: &[u8]) -> Result<Accepted, KerberosError> {
        Err(KerberosError::WrongKey)
    }

    fn nonce(&self) -> String {
        "server".to_owned()
    }

    fn decoy(&self) -> &Secret {
        &self.decoy
    }
}

fn unsecured() -> Validator {
    let user_claim = "sub".to_owned();
    Validator { unsecured: true, audience: None, issuer: None, user_claim, skew_ms: 0 }
}

fn password(user: &str, password: &str, is_token: bool) -> Credentials {
    Credentials::Password { user: user.to_owned(), password: password.into(), is_token }
}

/// Runs an exchange between a client and a server until it succeeds or fails.
fn authenticate(mechanism: Mechanism, credentials: &Credentials) -> Result<Login, String> {
    let users = Users::new();
    let mut client = Client::new(mechanism, credentials, ("client".to_owned(), NOW_MS))?;
    let mut server = Exchange::new(mechanism);
    let mut message = client.first();
    for _ in 0..5 {
        match server.step(&message, &users).map_err(|failure| failure.told(mechanism, false))? {
            Step::Continue(response) => {
                message = client.step(&response)?.ok_or("the client is done early")?
            }
            Step::Done(response, login) => {
                assert_eq!(client.step(&response), Ok(None), "the client waits for more");
                assert!(server.step(&message, &users).is_err(), "the exchange goes on");
                return Ok(login);
            }
        }
    }
    Err("no end".to_owned())
}

#[test]
fn only_valid_credentials_authenticate() {
    let scram = [Mechanism::Scram(Hash::Sha256), Mechanism::Scram(Hash::Sha512)];
    for mechanism in [Mechanism::Plain, scram[0], scram[1]] {
        let login = authenticate(mechanism, &password("alice", "pencil", false)).unwrap();
        assert_eq!(
            (&*login.principal, login.expires_ms, login.by_token),
            ("User:alice", None, false)
        );
        let wrong = authenticate(mechanism, &password("alice", "pencil ", false)).unwrap_err();
        let unknown = authenticate(mechanism, &password("zoe", "pencil", false)).unwrap_err();
        assert_eq!(wrong, unknown, "the error reveals which users exist");
    }
    for mechanism in scram {
        let login = authenticate(mechanism, &password("token", "aG1hYw==", true)).unwrap();
        assert_eq!(
            (&*login.principal, login.expires_ms, login.by_token),
            ("User:bob", Some(7), true)
        );
        assert!(authenticate(mechanism, &password("token", "aG1hYw==", false)).is_err());
        assert!(authenticate(mechanism, &password("alice", "pencil", true)).is_err());
    }
    let login =
        authenticate(Mechanism::OauthBearer, &Credentials::Unsecured("carol".to_owned())).unwrap();
    assert_eq!((&*login.principal, login.expires_ms), ("User:carol", Some(NOW_MS + 3_600_000)));
    assert!(authenticate(Mechanism::OauthBearer, &Credentials::Bearer("x.y.z".into())).is_err());
}

#[test]
fn an_unknown_scram_user_gets_a_plausible_challenge() {
    let users = Users::new();
    let first = |user: &str| {
        let message = format!("n,,n={user},r=abc");
        Exchange::new(Mechanism::Scram(Hash::Sha256)).step(message.as_bytes(), &users).unwrap()
    };
    assert_eq!(first("zoe"), first("zoe"), "the salt differs from time to time");
    assert_ne!(first("zoe"), first("zoo"));
    let Step::Continue(response) = first("zoe") else { panic!("no challenge") };
    let response = String::from_utf8(response).unwrap();
    assert!(response.starts_with("r=abcserver,s=") && response.ends_with(",i=4096"), "{response}");
}

#[test]
fn malformed_or_mismatched_scram_messages_are_rejected() {
    let users = Users::new();
    let mechanism = Mechanism::Scram(Hash::Sha256);
    let credentials = password("alice", "pencil", false);
    for (from, to) in [
        ("r=clientserver", "r=clientserve"),
        ("r=clientserver", "r=clientserver2"),
        ("c=biws", "c=eSws"),     // y,,
        ("c=biws", "c=cD10bHMs"), // p=tls,
        ("c=biws", "x=biws"),
        (",p=", ",q="),
        (",p=", ",p=AAAA"),
    ] {
        let mut client = Client::new(mechanism, &credentials, ("client".to_owned(), 0)).unwrap();
        let mut server = Exchange::new(mechanism);
        let Ok(Step::Continue(response)) = server.step(&client.first(), &users) else { panic!() };
        let last = String::from_utf8(client.step(&response).unwrap().unwrap()).unwrap();
        assert!(last.contains(from), "{last}");
        assert!(server.step(last.replace(from, to).as_bytes(), &users).is_err(), "{from} -> {to}");
    }
    for first in [
        "",
        "n",
        "n,",
        "n,,",
        "n,,n=alice",
        "n,,r=a,n=alice",
        "y,,n=alice,r=a",
        "p=tls-unique,,n=alice,r=a",
        "n,a=bob,n=alice,r=a",
        "n,,n=,r=a",
        "n,,n=ali=ce,r=a",
        "n,,n=alice,r=",
        "n,,m=x,n=alice,r=a",
    ] {
        assert!(Exchange::new(mechanism).step(first.as_bytes(), &users).is_err(), "{first}");
    }
    assert!(Exchange::new(mechanism).step(b"n,a=alice,n=alice,r=a,x=y", &users).is_ok());
}

#[test]
fn a_client_trusts_no_server_that_does_not_know_the_password() {
    let credentials = password("alice", "pencil", false);
    let client = || {
        let mechanism = Mechanism::Scram(Hash::Sha256);
        Client::new(mechanism, &credentials, ("client".to_owned(), 0)).unwrap()
    };
    for response in [
        "r=other,s=c2FsdA==,i=4096",
        "r=client,s=c2FsdA==,i=4096",
        "r=clientserver,s=c2FsdA==,i=4095",
        "r=clientserver,s=c2FsdA==,i=2000000000",
        "r=clientserver,s=?,i=4096",
        "e=other-error",
    ] {
        assert!(client().step(response.as_bytes()).is_err(), "{response}");
    }
    let mut client = client();
    client.step(b"r=clientserver,s=c2FsdA==,i=4096").unwrap();
    assert!(client.step(b"v=AAAA").is_err());
}

/// An Ed25519 key from a fixed seed, encoded as PKCS#8 (RFC 8410).
fn signing_key(seed: u8) -> EncodingKey {
    let head = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    EncodingKey::from_ed_der(&[&head[..], &[seed; 32]].concat())
}

fn keys_of(key: &EncodingKey) -> Keys {
    let mut jwk = Jwk::from_encoding_key(key, Algorithm::EdDSA).unwrap();
    jwk.common.key_id = Some("one".to_owned());
    Keys::parse(&serde_json::to_vec(&JwkSet { keys: vec![jwk] }).unwrap()).unwrap()
}

#[test]
fn a_token_needs_a_valid_signature_issuer_audience_and_lifetime() {
    let now_s = NOW_MS / 1000;
    let (key, other) = (signing_key(1), signing_key(2));
    let keys = keys_of(&key);
    let validator = Validator {
        unsecured: false,
        audience: Some(vec!["kafka".to_owned(), "ottla".to_owned()]),
        issuer: Some("https://issuer".to_owned()),
        user_claim: "sub".to_owned(),
        skew_ms: 30_000,
    };
    let good = serde_json::json!({
        "sub": "alice", "iss": "https://issuer", "aud": ["x", "kafka"], "iat": now_s, "exp": now_s + 60,
    });
    let with = |name: &str, value: serde_json::Value| {
        let mut claims = good.clone();
        claims[name] = value;
        claims
    };
    let sign = |claims: &serde_json::Value, key: &EncodingKey| {
        jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), claims, key).unwrap()
    };
    let checked = |token: &str| validator.check(&keys, token, NOW_MS);
    let bearer = Bearer { user: "alice".to_owned(), expires_ms: NOW_MS + 60_000 };
    assert_eq!(checked(&sign(&good, &key)), Ok(bearer));
    assert!(checked(&sign(&with("aud", "ottla".into()), &key)).is_ok());
    assert!(checked(&sign(&with("exp", (now_s - 20).into()), &key)).is_ok(), "clocks differ");
    for claims in [
        with("exp", (now_s - 40).into()),
        with("exp", serde_json::Value::Null),
        with("exp", "soon".into()),
        with("exp", (-1e30).into()),
        with("iat", (now_s + 40).into()),
        with("nbf", (now_s + 40).into()),
        with("iss", "https://other".into()),
        with("iss", serde_json::Value::Null),
        with("aud", "x".into()),
        with("aud", serde_json::Value::Null),
        with("sub", "".into()),
    ] {
        assert!(checked(&sign(&claims, &key)).is_err(), "{claims}");
    }
    let signed = sign(&good, &key);
    let (rest, signature) = signed.rsplit_once('.').unwrap();
    let secret = EncodingKey::from_secret(b"public").unwrap();
    let shared = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &good, &secret).unwrap();
    let unsigned = super::token::unsecured("alice", now_s, now_s + 60);
    for (token, why) in [
        (sign(&good, &other), "another key"),
        (format!("{rest}."), "no signature"),
        (format!("{}.{signature}", rest.replace('.', ".e")), "other claims"),
        (shared, "another algorithm"),
        (unsigned.clone(), "the algorithm none"),
    ] {
        assert!(checked(&token).is_err(), "{why}");
    }
    assert!(unsecured().check(&keys, &unsigned, NOW_MS).is_ok());
    assert!(unsecured().check(&keys, &signed, NOW_MS).is_err());
}

#[test]
fn es512_tokens_verify_with_a_key_in_padded_base64() {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
    use p521::ecdsa::signature::Signer;
    use p521::ecdsa::{Signature, SigningKey};
    use serde_json::json;
    let [key, other] =
        [1, 2].map(|seed| SigningKey::from_slice(&[&[0][..], &[seed; 65]].concat()).unwrap());
    let point = key.verifying_key().to_sec1_point(false);
    let (x, y) = point.as_bytes()[1..].split_at(66);
    let [x, y] = [x, y].map(|bytes| STANDARD.encode(bytes.strip_prefix(&[0]).unwrap_or(bytes)));
    let padded = json!({"kty": "OKP", "crv": "Ed25519", "x": STANDARD.encode([0xfb; 32])});
    let set = json!({"keys": [{"kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "one", "x": x, "y": y}, padded]});
    let keys = Keys::parse(set.to_string().as_bytes()).unwrap();
    assert_eq!(keys.len(), 2);
    let validator = Validator { unsecured: false, ..unsecured() };
    for (header, key, is_accepted, is_unknown) in [
        (json!({"alg": "ES512", "kid": "one"}), &key, true, false),
        (json!({"alg": "ES512", "kid": "one"}), &other, false, false),
        (json!({"alg": "ES512", "kid": "two"}), &key, false, true),
        (json!({"alg": "ES384", "kid": "one"}), &key, false, false),
        (json!({"alg": "ES512", "kid": "one", "crit": ["x"], "x": 1}), &key, false, false),
    ] {
        let claims = json!({"sub": "alice", "exp": NOW_MS / 1000 + 60});
        let signed =
            [&header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature: Signature = key.sign(signed.as_bytes());
        let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.to_bytes()));
        assert_eq!(validator.check(&keys, &token, NOW_MS).is_ok(), is_accepted, "{header}");
        assert_eq!(keys.lacks_key_for(&token), is_unknown, "{header}");
    }
}

#[test]
fn a_jwks_without_public_keys_is_rejected() {
    for keys in ["", "{}", "{\"keys\":[]}", "{\"keys\":[{\"kty\":\"oct\",\"k\":\"c2VjcmV0\"}]}"] {
        assert!(Keys::parse(keys.as_bytes()).is_err(), "{keys}");
    }
}

#[test]
fn scram_key_derivation_matches_rfc_7677() {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    // RFC 7677, section 3: password "pencil", 4096 iterations.
    let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let keys = ScramKeys::of_password(Hash::Sha256, b"pencil", (salt, 4096));
    let encoded = |key: &Secret| STANDARD.encode(key.reveal());
    assert_eq!(encoded(&keys.stored_key), "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=");
    assert_eq!(encoded(&keys.server_key), "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=");
}
