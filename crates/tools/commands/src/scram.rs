//! Derives SCRAM credentials from passwords, and parses `--add-scram`, which creates users at format time so
//! that brokers can authenticate to each other.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_security::Secret;
use ottla_security::sasl::{Hash, Mechanism};

use crate::client::admin::users;

/// The minimum (also the default) and maximum SCRAM iterations, as in Kafka. Fewer are too easy to
/// brute-force, and more overload brokers.
pub(crate) const ITERATIONS: i32 = users::ITERATIONS;
pub(crate) const ITERATIONS_MAX: i32 = 16_384;

/// Parses a SCRAM mechanism name into its hash function.
pub(crate) fn parse_mechanism(name: &str) -> Result<Hash, String> {
    match Mechanism::from_name(&name.to_ascii_uppercase()) {
        Some(Mechanism::Scram(hash)) => Ok(hash),
        _ => Err("expected SCRAM-SHA-256 or SCRAM-SHA-512".to_owned()),
    }
}

/// Derives a SCRAM credential from a password and a random salt.
pub(crate) fn credential(
    user: &str,
    hash: Hash,
    password: &Secret,
    iterations: i32,
) -> ScramCredentialUpsertion {
    users::upsertion(user, hash, password, &ottla_server::random_uuid().0, iterations)
}

/// Like [`credential`], with a salt that is unique to the cluster, the user and the mechanism. It must not depend on
/// the password, because a broker tells the salt to unauthenticated clients.
pub(crate) fn stable_credential(
    cluster_id: &str,
    user: &str,
    hash: Hash,
    password: &Secret,
    iterations: i32,
) -> ScramCredentialUpsertion {
    let mechanism = ottla_security::sasl::Mechanism::Scram(hash).name();
    let salt = ring::digest::digest(
        &ring::digest::SHA256,
        format!("{cluster_id} {mechanism} {user}").as_bytes(),
    );
    users::upsertion(user, hash, password, salt.as_ref(), iterations)
}

/// Parses `SCRAM-SHA-256=[name=alice,password=secret]`, with optional `iterations=` and `salt=`. A base64
/// `salt=` and `saltedpassword=` may replace the password.
pub(crate) fn parse_add_scram(text: &str) -> Result<ScramCredentialUpsertion, String> {
    let (mechanism, settings) = text
        .split_once('=')
        .ok_or("--add-scram: SCRAM-SHA-256=[name=USER,password=TEXT] is expected")?;
    // The argument contains a password, so errors must not quote it.
    let wrong = |what: &str| format!("--add-scram {mechanism}: {what}");
    let hash = parse_mechanism(mechanism).map_err(|_| {
        wrong("the mechanism is not supported; SCRAM-SHA-256 and SCRAM-SHA-512 are")
    })?;
    let list = settings.strip_prefix('[').and_then(|list| list.strip_suffix(']'));
    let list = list.ok_or_else(|| wrong("the settings must stand in [ and ]"))?;
    let mut given = settings_of(list).map_err(|what| wrong(&what))?;
    let mut take = |name: &str| given.remove(name).filter(|value| !value.trim().is_empty());
    let name = take("name").ok_or_else(|| wrong("name= is missing"))?;
    let (password, salted_password) = (take("password"), take("saltedpassword"));
    let (salt, iterations) = (take("salt"), take("iterations"));
    if let Some(unknown) = given.keys().next() {
        return Err(wrong(&format!("{unknown}= is not known")));
    }
    let iterations = iterations.map_or(Ok(ITERATIONS), |text| text.parse());
    let iterations = iterations.ok().filter(|n| (ITERATIONS..=ITERATIONS_MAX).contains(n));
    let iterations = iterations.ok_or_else(|| {
        wrong(&format!("iterations= must be a number from {ITERATIONS} to {ITERATIONS_MAX}"))
    })?;
    let decode = |name: &str, text: String| {
        STANDARD.decode(text).map_err(|_| wrong(&format!("{name}= is not in base64")))
    };
    let salt = salt.map(|salt| decode("salt", salt)).transpose()?;
    let (salt, salted_password) = match (password, salted_password, salt) {
        (Some(password), None, salt) => {
            let salt = salt.unwrap_or_else(|| ottla_server::random_uuid().0.to_vec());
            let rounds = iterations.unsigned_abs();
            let salted = hash.salted_password(password.as_bytes(), &salt, rounds);
            (salt, salted)
        }
        (None, Some(salted), Some(salt)) => (salt, decode("saltedpassword", salted)?),
        (None, Some(_), None) => return Err(wrong("saltedpassword= needs salt=")),
        (None, None, _) => return Err(wrong("password= or saltedpassword= is missing")),
        (Some(_), Some(_), _) => {
            return Err(wrong("password= and saltedpassword= exclude each other"));
        }
    };
    Ok(ScramCredentialUpsertion {
        name: name.into(),
        mechanism: hash.code(),
        iterations,
        salt: salt.into(),
        salted_password: salted_password.into(),
        ..Default::default()
    })
}

/// Parses comma-separated `name=value` pairs. A quoted value may contain commas.
fn settings_of(list: &str) -> Result<BTreeMap<String, String>, String> {
    let mut found = BTreeMap::new();
    let mut rest = list;
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=').ok_or("NAME=VALUE is expected between commas")?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => {
                let (value, after) = quoted.split_once('"').ok_or("a quotation mark is missing")?;
                (value, after.strip_prefix(',').unwrap_or(after))
            }
            None => after.split_once(',').unwrap_or((after, "")),
        };
        found.insert(name.trim().to_owned(), value.to_owned());
        rest = after;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_hashed_as_kafka_does() {
        let of_password =
            "SCRAM-SHA-256=[name=user,password=pencil,salt=\"W22ZaJ0SNY7soEsUEjb6gQ==\"]";
        let made = parse_add_scram(of_password).unwrap();
        // The expected value is from the example in RFC 7677, section 3.
        assert_eq!(
            STANDARD.encode(&made.salted_password),
            "xKSVEDI6tPlSysH6mUQZOeeOp01r6B3fcJbodRPcYV0="
        );
        assert_eq!((&*made.name, made.mechanism, made.iterations), ("user", 1, 4096));
        let hashed = "SCRAM-SHA-256=[name=user,iterations=4096,salt=\"W22ZaJ0SNY7soEsUEjb6gQ==\",\
                      saltedpassword=\"xKSVEDI6tPlSysH6mUQZOeeOp01r6B3fcJbodRPcYV0=\"]";
        assert_eq!(parse_add_scram(hashed).unwrap(), made);
    }

    #[test]
    fn what_cannot_be_a_credential_is_rejected_without_its_password() {
        for (text, reason) in [
            ("SCRAM-SHA-256", "is expected"),
            ("SCRAM-SHA-1=[name=a,password=hidden]", "is not supported"),
            ("SCRAM-SHA-256=name=a,password=hidden", "in [ and ]"),
            ("SCRAM-SHA-256=[password=hidden]", "name="),
            ("SCRAM-SHA-256=[name=a]", "is missing"),
            ("SCRAM-SHA-256=[name=a,saltedpassword=YCE=]", "needs salt="),
            ("SCRAM-SHA-256=[name=a,password=hidden,iterations=100]", "iterations="),
            ("SCRAM-SHA-256=[name=a,password=hidden,iterations=20000]", "iterations="),
            ("SCRAM-SHA-256=[name=a,password=hidden,foo=1]", "foo= is not known"),
            ("SCRAM-SHA-256=[name=a,password=\"hidden]", "a quotation mark"),
        ] {
            let error = parse_add_scram(text).unwrap_err();
            assert!(error.contains(reason) && !error.contains("hidden"), "{text}: {error}");
        }
    }

    #[test]
    fn a_credential_holds_the_salted_hash_and_not_the_password() {
        let password = Secret::from("pencil");
        let made = credential("alice", Hash::Sha512, &password, 8192);
        assert_eq!((made.mechanism, made.iterations), (2, 8192));
        let hash = Hash::Sha512.salted_password(b"pencil", &made.salt, 8192);
        assert_eq!(made.salted_password, hash);
        assert_ne!(made.salt, credential("alice", Hash::Sha512, &password, 8192).salt);
    }
}
