//! SCRAM credentials of users (KIP-554).

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::describe_user_scram_credentials_request::UserName;
use ottla_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use ottla_security::Secret;
use ottla_security::sasl::{Hash, Mechanism};

use crate::Cluster;
use crate::failure::{Outcome, check, no_description, no_result};

/// The minimum and default iteration count of a SCRAM credential, as in Kafka.
pub const ITERATIONS: i32 = 4096;

/// Derives a SCRAM credential from a password and a random salt.
pub fn upsertion(
    user: &str,
    hash: Hash,
    password: &Secret,
    salt: &[u8],
    iterations: i32,
) -> ScramCredentialUpsertion {
    let salted = hash.salted_password(password.reveal(), salt, iterations.unsigned_abs());
    ScramCredentialUpsertion {
        name: user.into(),
        mechanism: hash.code(),
        iterations,
        salt: salt.to_vec().into(),
        salted_password: salted.into(),
        ..Default::default()
    }
}

/// The public part of a SCRAM credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Credential {
    /// The mechanism's hash function; `None` if this release does not know the mechanism.
    pub hash: Option<Hash>,
    /// The iteration count of the key derivation.
    pub iterations: i32,
}

impl Credential {
    /// The SASL mechanism name, such as `SCRAM-SHA-512`.
    pub fn name(self) -> &'static str {
        self.hash.map_or("UNKNOWN", |hash| Mechanism::Scram(hash).name())
    }
}

impl Cluster {
    /// Returns the credentials of one user, or of all. A user without credentials is omitted.
    pub async fn describe_user_scram_credentials(
        &mut self,
        user: Option<&str>,
    ) -> Outcome<Vec<(String, Vec<Credential>)>> {
        let one = |name: &str| vec![UserName { name: name.into(), ..Default::default() }];
        let request =
            DescribeUserScramCredentialsRequest { users: user.map(one), ..Default::default() };
        let response = self.call_any(&request).await?;
        let message = response.error_message.as_deref();
        check("DescribeUserScramCredentials", response.error_code, message)?;
        if let Some(user) = user
            && response.results.is_empty()
        {
            return Err(no_description(format_args!("user {user}")));
        }
        let mut found = Vec::new();
        for result in &response.results {
            if result.error_code == ErrorCode::ResourceNotFound as i16 {
                continue;
            }
            let message = result.error_message.as_deref();
            check(format_args!("user {}", result.user), result.error_code, message)?;
            let credentials = result.credential_infos.iter().map(|info| Credential {
                hash: Hash::from_code(info.mechanism),
                iterations: info.iterations,
            });
            found.push((result.user.to_string(), credentials.collect()));
        }
        Ok(found)
    }

    /// Sets and deletes SCRAM credentials of a user. Brokers reject a request that names a user twice.
    pub async fn alter_user_scram_credentials(
        &mut self,
        user: &str,
        upsertions: Vec<ScramCredentialUpsertion>,
        deletions: Vec<Hash>,
    ) -> Outcome {
        let deletion = |hash: Hash| ScramCredentialDeletion {
            name: user.into(),
            mechanism: hash.code(),
            ..Default::default()
        };
        let request = AlterUserScramCredentialsRequest {
            deletions: deletions.into_iter().map(deletion).collect(),
            upsertions,
            ..Default::default()
        };
        let results = self.call_controller(&request, i16::MAX).await?.results;
        if results.is_empty() {
            return Err(no_result(format_args!("user {user}")));
        }
        for result in results {
            check(format_args!("user {user}"), result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }
}
