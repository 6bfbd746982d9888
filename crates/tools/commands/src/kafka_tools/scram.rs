//! SCRAM credentials of users in `kafka-configs`.

use ottla_protocol::messages::DescribeUserScramCredentialsRequest;
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_security::Secret;
use ottla_security::sasl::Hash;

use super::join_with;
use crate::client::Cluster;
use crate::client::admin::users::Credential;
use crate::failure::{Failure, Outcome, print_error};
use crate::scram::{ITERATIONS, ITERATIONS_MAX, credential, parse_mechanism};

/// Whether a user setting names a SCRAM mechanism.
pub(super) fn is_mechanism(name: &str) -> bool {
    // Only the upper-case name counts; other spellings are unknown settings.
    parse_mechanism(name).is_ok() && name.starts_with("SCRAM")
}

/// Describes the SCRAM credentials of one user, or of all if `name` is `None`, in Kafka's wording.
pub(super) async fn describe(
    cluster: &mut Cluster,
    name: Option<&str>,
) -> Outcome<Vec<(String, String)>> {
    if name == Some("") || !cluster.supports::<DescribeUserScramCredentialsRequest>().await {
        return Ok(Vec::new());
    }
    let words = |credential: &Credential| {
        format!("{}=iterations={}", credential.name(), credential.iterations)
    };
    let found = cluster.describe_user_scram_credentials(name).await?;
    let show = |credentials: &[Credential]| join_with(credentials.iter().map(words), ", ");
    Ok(found.into_iter().map(|(user, credentials)| (user, show(&credentials))).collect())
}

/// Sets and removes credentials of a user. Warns on standard error of those that stay valid.
pub(super) async fn alter(
    cluster: &mut Cluster,
    user: &str,
    set: &[(String, String)],
    removed: &[String],
) -> Outcome {
    let set = set.iter().map(|(mechanism, settings)| upsertion(user, mechanism, settings));
    let removed =
        removed.iter().map(|mechanism| parse_mechanism(mechanism).map_err(Failure::Usage));
    let set = set.collect::<Outcome<Vec<_>>>()?;
    let removed = removed.collect::<Outcome<Vec<_>>>()?;
    let mut changed = removed.clone();
    changed.extend(set.iter().filter_map(|one| Hash::from_code(one.mechanism)));
    let before = cluster.find_credentials(user).await;
    cluster.alter_user_scram_credentials(user, set, removed).await?;
    // Scripts that create users on Kafka get no output that Kafka's tool lacks.
    if !before.has_scram() && !before.has_report() {
        return Ok(());
    }
    for warning in before.warnings(&changed) {
        print_error(format_args!("WARN {warning}"));
    }
    Ok(())
}

/// Parses a credential from `iterations=4096,password=secret`.
fn upsertion(user: &str, mechanism: &str, settings: &str) -> Outcome<ScramCredentialUpsertion> {
    let wrong = |text: &str| Failure::Usage(format!("{mechanism} of {user}: {text}"));
    let expected = || wrong("[iterations=N,password=TEXT] is expected");
    let (iterations, password) = match settings.strip_prefix("iterations=") {
        Some(rest) => {
            let (count, rest) = rest.split_once(',').ok_or_else(expected)?;
            (count.parse().map_err(|_| wrong("iterations must be a number"))?, rest)
        }
        None => (ITERATIONS, settings),
    };
    let password = password.strip_prefix("password=").ok_or_else(expected)?;
    if password.is_empty() {
        return Err(wrong("Password must not be empty"));
    }
    // Reject `iterations` after the password: Kafka's tool would silently make it part of the password.
    if password.contains(",iterations=") {
        return Err(wrong("iterations come before the password"));
    }
    if iterations < ITERATIONS {
        return Err(Failure::Usage(format!(
            "Iterations {iterations} is less than the minimum {ITERATIONS} required for {mechanism}"
        )));
    }
    if iterations > ITERATIONS_MAX {
        return Err(Failure::Usage(format!(
            "Iterations {iterations} is greater than the maximum {ITERATIONS_MAX} allowed for {mechanism}"
        )));
    }
    let hash = parse_mechanism(mechanism).map_err(Failure::Usage)?;
    Ok(credential(user, hash, &Secret::from(password), iterations))
}

/// Redacts the passwords in arguments.
pub(super) fn without_passwords(arguments: &str) -> String {
    let mut parts = arguments.split("password=");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text.push_str("password=[hidden]");
        text.push_str(part.find(']').and_then(|end| part.get(end..)).unwrap_or_default());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_password_is_in_an_error() {
        let shown = without_passwords("--add-config SCRAM-SHA-256=[password=a,b] --user x");
        assert_eq!(shown, "--add-config SCRAM-SHA-256=[password=[hidden]] --user x");
        assert_eq!(without_passwords("password=a"), "password=[hidden]");
    }

    #[test]
    fn settings_without_a_password_are_rejected() {
        assert!(upsertion("u", "SCRAM-SHA-256", "iterations=4096").is_err());
        assert!(upsertion("u", "SCRAM-SHA-256", "iterations=1,password=x").is_err());
        assert!(upsertion("u", "SCRAM-SHA-256", "password=").is_err());
        assert!(upsertion("u", "SCRAM-SHA-256", "password=x,iterations=8192").is_err());
        let made = upsertion("u", "SCRAM-SHA-256", "iterations=8192,password=a=b,c").unwrap();
        assert_eq!(made.iterations, 8192);
        let made = upsertion("u", "SCRAM-SHA-512", "password=x").unwrap();
        assert_eq!((made.mechanism, made.salted_password.len()), (2, 64));
    }
}
