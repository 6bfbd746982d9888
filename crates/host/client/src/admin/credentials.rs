//! Finds the credentials of a user that outlast a change of its SCRAM password.
//!
//! PLAIN passwords are in each node's own configuration, so every node is asked. Ask before the change: a client
//! that changes its own password cannot open connections afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_protocol::messages::describe_user_scram_credentials_request::UserName;
use ottla_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_protocol::private_tags::{NodeUser, OtherCredentials, PrivateField, SaslNodes};
use ottla_security::sasl::{Hash, Mechanism};

use crate::Cluster;
use crate::advice::{OTTLA, kafka_tool, operands};
use crate::text::shell_word;

/// How long a silent node may delay the change.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);
const MANUAL: &str = "docs/reference/security.md#revoke-a-password";

/// The credentials of one user.
#[derive(Debug, Default)]
pub struct UserCredentials {
    user: String,
    /// The user's SCRAM mechanisms; `None` if no node described them.
    scram: Option<BTreeSet<Hash>>,
    /// The nodes that have a PLAIN password for the user, by listener.
    plain: BTreeMap<String, BTreeSet<i32>>,
    /// The nodes that may have PLAIN users, but did not report them.
    unchecked: BTreeSet<i32>,
    has_report: bool,
    /// The number of valid delegation tokens that the user owns, has requested or may renew.
    tokens: u32,
    /// The nodes that authenticate to other nodes with the user's SCRAM credential.
    used_by: BTreeSet<i32>,
}

impl Cluster {
    /// Asks all nodes for the credentials of a user. Needs Alter on the cluster. A node that fails counts as
    /// unchecked, so that it cannot prevent a revocation.
    pub async fn find_credentials(&mut self, user: &str) -> UserCredentials {
        let users = Some(vec![UserName { name: user.into(), ..Default::default() }]);
        let mut request = DescribeUserScramCredentialsRequest { users, ..Default::default() };
        OtherCredentials::attach_empty(&mut request.unknown_tagged_fields);
        let ids: Vec<i32> = self.nodes.keys().copied().collect();
        let limit = NODE_TIMEOUT.min(self.target.timeout);
        let mut calls = Vec::new();
        for id in &ids {
            let connecting = self.connect_leader(*id, &[], None);
            let request = request.clone();
            calls.push(Box::pin(tokio::time::timeout(limit, async move {
                let mut connection = connecting.await.ok()?;
                let response = connection.call(&request, i16::MAX).await.ok()?;
                Some((connection, response))
            })));
        }
        let results = join_all(calls).await;
        let mut responses = Vec::new();
        for (id, result) in ids.iter().zip(results) {
            if let Ok(Some((connection, response))) = result {
                self.keep_connection(connection);
                responses.push((*id, response));
            }
        }
        UserCredentials::new(user, &ids, &responses)
    }
}

impl UserCredentials {
    fn new(
        user: &str,
        asked: &[i32],
        responses: &[(i32, DescribeUserScramCredentialsResponse)],
    ) -> Self {
        let mut found = Self { user: user.to_owned(), ..Self::default() };
        let mut checked = BTreeSet::new();
        for (id, response) in responses.iter().filter(|(_, response)| response.error_code == 0) {
            let Some(result) = response.results.first() else { continue };
            let hashes = result.credential_infos.iter().map(|info| Hash::from_code(info.mechanism));
            found.scram.get_or_insert_default().extend(hashes.flatten());
            let Some(SaslNodes(nodes)) = SaslNodes::read(&response.unknown_tagged_fields) else {
                continue;
            };
            let Some(own) = OtherCredentials::read(&result.unknown_tagged_fields) else { continue };
            checked.insert(*id);
            found.unchecked.extend(nodes);
            found.used_by.extend(NodeUser::is_in(&result.unknown_tagged_fields).then_some(*id));
            found.tokens = found.tokens.max(own.tokens);
            for name in own.plain_listeners {
                found.plain.entry(name).or_default().insert(*id);
            }
        }
        // A report lists all nodes with a SASL listener. Without one, any node that was asked may have PLAIN users.
        found.has_report = !checked.is_empty();
        if checked.is_empty() {
            found.unchecked.extend(asked);
        }
        found.unchecked.retain(|id| !checked.contains(id));
        found
    }

    /// Whether the user is known to have a SCRAM credential.
    pub fn has_scram(&self) -> bool {
        self.scram.as_ref().is_some_and(|hashes| !hashes.is_empty())
    }

    /// Whether the user is known to have a login without SCRAM: a PLAIN password or a delegation token.
    pub fn has_other_login(&self) -> bool {
        !self.plain.is_empty() || self.tokens > 0
    }

    /// Says why the user's removal needs consent, if nodes authenticate as that user.
    pub fn removal_risk(&self) -> Option<String> {
        (!self.used_by.is_empty()).then(|| {
            format!(
                "user {} is the login of {} between nodes, so its removal would disconnect the cluster; give the nodes \
                 another user first, or run `{OTTLA} user remove --allow-node-user {}`",
                self.user,
                nodes(&self.used_by),
                operands(&[&self.user])
            )
        })
    }

    /// Whether any node reported its PLAIN users, which Kafka and earlier releases do not.
    pub const fn has_report(&self) -> bool {
        self.has_report
    }

    /// Says what stays valid after the `changed` SCRAM credentials were set or deleted, and how to revoke it.
    pub fn warnings(&self, changed: &[Hash]) -> Vec<String> {
        let user = &self.user;
        let word = operands(&[user]);
        let mut warnings = Vec::new();
        for hash in self.scram.iter().flatten().filter(|hash| !changed.contains(hash)) {
            warnings.push(format!(
                "user {user} keeps its existing {} password; `{OTTLA} user add {word}` replaces the \
                 passwords of both mechanisms, and `{OTTLA} user remove {word}` deletes them",
                Mechanism::Scram(*hash)
            ));
        }
        if !self.plain.is_empty() {
            let places = self.plain.iter();
            let places: Vec<_> =
                places.map(|(name, ids)| format!("listener {name} of {}", nodes(ids))).collect();
            warnings.push(format!(
                "the PLAIN password of user {user} stays valid on {}; to revoke it, change or remove \
                 user_{user} in the JAAS configuration there and restart each node (see {MANUAL})",
                places.join(" and ")
            ));
        }
        // Nobody expects a new user's first password to revoke anything.
        let is_new = self.has_report
            && self.plain.is_empty()
            && self.scram.as_ref().is_some_and(BTreeSet::is_empty);
        if !self.unchecked.is_empty() && !is_new {
            warnings.push(format!(
                "the PLAIN users of {} are unknown; if a JAAS configuration there has user_{user}, that \
                 password stays valid until you remove it and restart the node (see {MANUAL})",
                nodes(&self.unchecked)
            ));
        }
        if self.tokens > 0 {
            let principal = ottla_security::principal::user(user);
            let tool = kafka_tool("kafka-delegation-tokens");
            warnings.push(format!(
                "{} delegation token(s) that user {user} owns, has requested or may renew stay valid; as \
                 a super user, list them with `{tool} --describe --owner-principal {}`, and revoke \
                 each with `{tool} --expire --expiry-time-period -1 --hmac HMAC` (see {MANUAL})",
                self.tokens,
                shell_word(&principal)
            ));
        }
        warnings
    }
}

fn nodes(ids: &BTreeSet<i32>) -> String {
    let list = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if ids.len() == 1 { format!("node {list}") } else { format!("nodes {list}") }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::codec::UnknownTaggedField;
    use ottla_protocol::messages::describe_user_scram_credentials_response::{
        CredentialInfo, DescribeUserScramCredentialsResult,
    };
    use ottla_protocol::private_tags::OTHER_CREDENTIALS;

    use super::*;

    const BOTH: [Hash; 2] = [Hash::Sha256, Hash::Sha512];

    /// Kafka's response.
    fn untagged(hashes: &[Hash]) -> DescribeUserScramCredentialsResponse {
        let info = |hash: &Hash| CredentialInfo { mechanism: hash.code(), ..Default::default() };
        let credential_infos = hashes.iter().map(info).collect();
        let result = DescribeUserScramCredentialsResult { credential_infos, ..Default::default() };
        DescribeUserScramCredentialsResponse { results: vec![result], ..Default::default() }
    }

    /// The response of a cluster in which the nodes 1, 2 and 9 use SASL.
    fn tagged(tokens: u32, listeners: &str) -> DescribeUserScramCredentialsResponse {
        let field =
            |data: Vec<u8>| UnknownTaggedField { tag: OTHER_CREDENTIALS, data: data.into() };
        let mut response = untagged(&BOTH);
        response.unknown_tagged_fields.push(field([1, 2, 9].map(i32::to_be_bytes).concat()));
        let own = [&tokens.to_be_bytes()[..], listeners.as_bytes()].concat();
        response.results[0].unknown_tagged_fields.push(field(own));
        response
    }

    fn without_scram(listeners: &str) -> DescribeUserScramCredentialsResponse {
        let mut response = tagged(0, listeners);
        response.results[0].credential_infos.clear();
        response
    }

    #[test]
    fn each_credential_that_stays_valid_gets_a_warning() {
        let responses = [(1, tagged(0, "A")), (2, tagged(3, "A,B"))];
        let warnings = UserCredentials::new("u", &[1, 2, 3], &responses).warnings(&[Hash::Sha256]);
        let want = [
            "existing SCRAM-SHA-512 password",
            "on listener A of nodes 1, 2 and listener B of node 2;",
            "users of node 9 are unknown",
            "3 delegation token(s)",
        ];
        assert_eq!(warnings.len(), want.len(), "{warnings:?}");
        for (warning, part) in warnings.iter().zip(want) {
            assert!(warning.contains(part), "{warning}");
        }
    }

    #[test]
    fn nodes_without_a_report_get_a_warning_unless_the_user_is_new() {
        for (responses, want) in [
            (vec![], Some("nodes 1, 2 are")),
            (vec![(1, untagged(&BOTH))], Some("nodes 1, 2 are")),
            (vec![(1, tagged(0, "")), (2, untagged(&BOTH))], Some("nodes 2, 9 are")),
            (vec![(1, untagged(&[]))], Some("nodes 1, 2 are")),
            (vec![(1, without_scram(""))], None),
        ] {
            let warnings = UserCredentials::new("u", &[1, 2], &responses).warnings(&BOTH);
            assert_eq!(warnings.len(), usize::from(want.is_some()), "{responses:?}");
            assert!(warnings.concat().contains(want.unwrap_or_default()), "{warnings:?}");
        }
        let warnings = UserCredentials::new("u", &[1], &[(1, without_scram("A"))]).warnings(&BOTH);
        assert!(warnings.concat().contains("nodes 2, 9 are"), "{warnings:?}");
    }
}
