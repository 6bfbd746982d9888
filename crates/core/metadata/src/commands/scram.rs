//! AlterUserScramCredentials (KIP-554); the counterpart of Kafka's `ScramControlManager`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use ottla_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    RemoveUserScramCredentialRecord,
};
use ottla_security::sasl::{Hash, ScramKeys};

use super::request_limits::CREDENTIALS;
use super::{Env, Run, append_item};
use crate::command::CommandError;
use crate::image::ScramCredential;
use crate::image::convert::text;
use crate::record::VersionedRecord;

/// The allowed SCRAM iteration counts: fewer weaken the hash, and more slow down authentication.
const ITERATIONS: std::ops::RangeInclusive<i32> = 4096..=16384;

impl Run for AlterUserScramCredentialsRequest {
    type Response = AlterUserScramCredentialsResponse;

    /// Returns one result per user. If any change for a user is invalid, all changes for that user
    /// are rejected.
    fn run(
        &self,
        env: &mut Env<'_, '_>,
    ) -> (Vec<VersionedRecord>, AlterUserScramCredentialsResponse) {
        let mut users: BTreeMap<&str, Result<Vec<VersionedRecord>, CommandError>> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let size_check = CREDENTIALS.check(self.deletions.len() + self.upsertions.len());
        let deletions = self.deletions.iter().map(|d| (&*d.name, d.mechanism, None));
        let upsertions = self.upsertions.iter().map(|u| (&*u.name, u.mechanism, Some(u)));
        for (user, mechanism, upsertion) in deletions.chain(upsertions) {
            let so_far =
                users.entry(user).or_insert_with(|| size_check.clone().map(|()| Vec::new()));
            let Ok(records) = so_far else { continue };
            let altered = if seen.insert((user, mechanism)) {
                alter(env, user, mechanism, upsertion)
            } else {
                let message = "the request alters a credential twice";
                Err(CommandError::new(ErrorCode::DuplicateResource, message))
            };
            match altered {
                Ok(record) => records.push(record),
                Err(error) => *so_far = Err(error),
            }
        }
        let mut all = Vec::new();
        let mut results = Vec::new();
        for (user, altered) in users {
            let (error_code, error_message) = append_item(&mut all, altered);
            results.push(AlterUserScramCredentialsResult {
                user: text(user),
                error_code,
                error_message,
                ..Default::default()
            });
        }
        (all, AlterUserScramCredentialsResponse { results, ..Default::default() })
    }
}

fn alter(
    env: &Env<'_, '_>,
    user: &str,
    mechanism: i8,
    upsertion: Option<&ScramCredentialUpsertion>,
) -> Result<VersionedRecord, CommandError> {
    let unacceptable =
        |message: &str| Err(CommandError::new(ErrorCode::UnacceptableCredential, message));
    if !env.image.metadata_version().has_scram() {
        let message = "SCRAM credentials require metadata.version 11 (3.5-IV2)";
        return Err(CommandError::new(ErrorCode::UnsupportedVersion, message));
    }
    if user.is_empty() {
        return unacceptable("the user name is empty");
    }
    if Hash::from_code(mechanism).is_none() {
        let message = format!("unknown SCRAM mechanism {mechanism}");
        return Err(CommandError::new(ErrorCode::UnsupportedSaslMechanism, message));
    }
    let Some(upsertion) = upsertion else {
        if env.image.scram_credential(mechanism, user).is_none() {
            let message = "the user has no such credential";
            return Err(CommandError::new(ErrorCode::ResourceNotFound, message));
        }
        let record =
            RemoveUserScramCredentialRecord { name: text(user), mechanism, ..Default::default() };
        return Ok(VersionedRecord::v0(record));
    };
    if upsertion.salted_password.is_empty() {
        return unacceptable("the salted password is empty");
    }
    if !ITERATIONS.contains(&upsertion.iterations) {
        return unacceptable("the number of iterations must be from 4096 to 16384");
    }
    Ok(scram_record(upsertion))
}

/// Builds the UserScramCredentialRecord for an upsertion that is already validated.
#[must_use]
pub fn scram_record(upsertion: &ScramCredentialUpsertion) -> VersionedRecord {
    let hash = Hash::from_code(upsertion.mechanism).unwrap_or(Hash::Sha256);
    let iterations = u32::try_from(upsertion.iterations).unwrap_or_default();
    let salted = (upsertion.salt.to_vec(), iterations);
    let keys = ScramKeys::from_salted(hash, &upsertion.salted_password, salted);
    let credential = ScramCredential {
        salt: Bytes::from(keys.salt),
        stored_key: Bytes::copy_from_slice(keys.stored_key.reveal()),
        server_key: Bytes::copy_from_slice(keys.server_key.reveal()),
        iterations: upsertion.iterations,
    };
    VersionedRecord::v0(credential.to_record(upsertion.mechanism, &upsertion.name))
}
