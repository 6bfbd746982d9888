//! Users with SCRAM credentials.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::DescribeUserScramCredentialsRequest;
use ottla_protocol::messages::describe_user_scram_credentials_request::UserName;
use ottla_security::sasl::{Hash, Mechanism};

use crate::Cluster;
use crate::failure::{Outcome, check};

/// A way in which a user can log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Credential {
    /// `None` for one that this release does not know.
    pub hash: Option<Hash>,
    /// Rounds of the key derivation.
    pub iterations: i32,
}

impl Credential {
    /// The mechanism's name.
    pub fn name(self) -> &'static str {
        self.hash.map_or("UNKNOWN", |hash| Mechanism::Scram(hash).name())
    }
}

/// Users with their credentials; all users without a name.
pub async fn describe(
    cluster: &mut Cluster,
    user: Option<&str>,
) -> Outcome<Vec<(String, Vec<Credential>)>> {
    let one = |name: &str| vec![UserName { name: name.into(), ..Default::default() }];
    let request =
        DescribeUserScramCredentialsRequest { users: user.map(one), ..Default::default() };
    let answer = cluster.any(&request).await?;
    let message = answer.error_message.as_deref();
    check("DescribeUserScramCredentials", answer.error_code, message)?;
    let mut found = Vec::new();
    for result in &answer.results {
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
