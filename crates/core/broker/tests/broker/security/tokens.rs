//! The key, the visibility and the lifetime of delegation tokens.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_metadata::token_hmac;

use super::*;

const KEY: &str = "delegation.token.secret.key";
const HOUR_MS: i64 = 3_600_000;

fn start(key: &str) -> Node {
    Node::start_with(&formatted(), &[&SETTINGS[..], &[(KEY, key)]].concat()).unwrap()
}

/// Requests a token that alice owns.
fn create(node: &Node, requester: &str) -> m::CreateDelegationTokenResponse {
    let request = m::CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some("alice".into()),
        ..Default::default()
    };
    connect(node, requester).call(node, 3, &request)
}

/// Whether the token's HMAC under `key` authenticates.
fn authenticates(node: &Node, id: &str, key: &str) -> bool {
    let password = STANDARD.encode(token_hmac(&key.into(), id)).as_str().into();
    log_in(node, &Credentials::Password { user: id.to_owned(), password, is_token: true }).is_some()
}

fn log_in(node: &Node, credentials: &Credentials) -> Option<Client> {
    let mechanism = Mechanism::Scram(Hash::Sha256);
    let mut sasl = SaslClient::new(mechanism, credentials, ("nonce".to_owned(), 0)).unwrap();
    let mut client = unauthenticated(node, &[]);
    handshake(node, &mut client, mechanism.name());
    let first = authenticate(node, &mut client, sasl.first())?;
    let last = sasl.step(&first.auth_bytes).unwrap().unwrap();
    (authenticate(node, &mut client, last)?.error_code == 0).then_some(client)
}

#[test]
fn a_blank_key_disables_new_and_stored_tokens() {
    let disk = formatted();
    let node = Node::start_with(&disk, &[(KEY, "key")]).unwrap();
    let id = create(&node, "alice").token_id;
    assert!(authenticates(&node, &id, "key"));
    node.broker.shut_down();
    drop(node);
    for key in ["", " \t\r\n", "\0"] {
        let node = Node::start_with(&disk, &[(KEY, key)]).unwrap();
        assert!(node.broker.image().delegation_token(&id).is_some());
        assert!(!authenticates(&node, &id, key) && !authenticates(&node, &id, ""), "{key:?}");
        let disabled = ErrorCode::DelegationTokenAuthDisabled.code();
        assert_eq!(create(&node, "alice").error_code, disabled, "{key:?}");
        node.broker.shut_down();
    }
}

#[test]
fn the_key_is_trimmed() {
    let node = start(" key\n");
    let token = create(&node, "alice");
    assert_eq!(token.hmac, token_hmac(&"key".into(), &token.token_id));
    assert!(authenticates(&node, &token.token_id, "key"));
}

#[test]
fn a_requester_sees_only_the_tokens_that_it_requested() {
    const CREATE_TOKENS: i8 = 13;
    let node = start("key");
    allow(&node, "scheduler", CREATE_TOKENS, (7, "User:alice"));
    assert_eq!(create(&node, "alice").error_code, 0);
    let requested = create(&node, "scheduler").token_id;
    let request = m::DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    let tokens = connect(&node, "scheduler").call(&node, 3, &request).tokens;
    assert_eq!(tokens.into_iter().map(|token| token.token_id).collect::<Vec<_>>(), [requested]);
}

#[test]
fn a_renewal_lasts_at_most_the_configured_expiry_time() {
    let node = start("key");
    let token = create(&node, "alice");
    for (hours, want) in [(2, 2), (100, 24), (0, 24), (-1, 24)] {
        let (hmac, renew_period_ms) = (token.hmac.clone(), hours * HOUR_MS);
        let request =
            m::RenewDelegationTokenRequest { hmac, renew_period_ms, ..Default::default() };
        let expiry = connect(&node, "alice").call(&node, 2, &request).expiry_timestamp_ms;
        assert_eq!((expiry - token.issue_timestamp_ms) / HOUR_MS, want, "{hours} h");
    }
}

#[test]
fn an_expired_token_can_only_be_removed() {
    let node = start("key");
    let hmac = create(&node, "alice").hmac;
    let expire = |user, expiry_time_period_ms| {
        let hmac = hmac.clone();
        let request =
            m::ExpireDelegationTokenRequest { hmac, expiry_time_period_ms, ..Default::default() };
        ErrorCode::from_code(connect(&node, user).call(&node, 2, &request).error_code).unwrap()
    };
    assert_eq!(expire("alice", 0), ErrorCode::None);
    node.world.advance(10);
    assert_eq!(expire("alice", HOUR_MS), ErrorCode::DelegationTokenExpired);
    assert_eq!(expire("bob", -1), ErrorCode::DelegationTokenOwnerMismatch);
    assert_eq!(expire("alice", -1), ErrorCode::None);
}

#[test]
fn a_super_user_can_only_shorten_the_life_of_anothers_token() {
    let node = start("key");
    let token = create(&node, "alice");
    let expire = |expiry_time_period_ms| {
        let hmac = token.hmac.clone();
        let request =
            m::ExpireDelegationTokenRequest { hmac, expiry_time_period_ms, ..Default::default() };
        let response = connect(&node, "admin").call(&node, 2, &request);
        assert_eq!(response.error_code, 0);
        (response.expiry_timestamp_ms - token.issue_timestamp_ms) / HOUR_MS
    };
    assert_eq!([100, 2, 3].map(|hours| expire(hours * HOUR_MS)), [24, 2, 2]);
    let renew = m::RenewDelegationTokenRequest { hmac: token.hmac.clone(), ..Default::default() };
    let error = connect(&node, "admin").call(&node, 2, &renew).error_code;
    assert_eq!(error, ErrorCode::DelegationTokenOwnerMismatch.code());
    assert!(authenticates(&node, &token.token_id, "key"));
    expire(-1);
    assert!(!authenticates(&node, &token.token_id, "key"));
}

#[test]
fn a_revoked_password_gets_no_token_and_completes_no_exchange() {
    use m::alter_user_scram_credentials_request as r;
    let set = |password: &[u8]| m::AlterUserScramCredentialsRequest {
        upsertions: vec![r::ScramCredentialUpsertion {
            name: "alice".into(),
            mechanism: 1,
            iterations: 4096,
            salt: Bytes::from_static(b"salt"),
            salted_password: Hash::Sha256.salted_password(password, b"salt", 4096).into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let deletions = vec![r::ScramCredentialDeletion {
        name: "alice".into(),
        mechanism: 1,
        ..Default::default()
    }];
    let delete = m::AlterUserScramCredentialsRequest { deletions, ..Default::default() };
    let credentials =
        Credentials::Password { user: "alice".to_owned(), password: "old".into(), is_token: false };
    for revocation in [set(b"new"), delete] {
        let node = start("key");
        connect(&node, "admin").call(&node, 0, &set(b"old"));
        let mut client = log_in(&node, &credentials).unwrap();
        let request = m::CreateDelegationTokenRequest::default();
        assert_eq!(client.call(&node, 3, &request).error_code, 0);
        let mechanism = Mechanism::Scram(Hash::Sha256);
        let mut sasl = SaslClient::new(mechanism, &credentials, ("nonce".to_owned(), 0)).unwrap();
        let mut halfway = unauthenticated(&node, &[]);
        handshake(&node, &mut halfway, mechanism.name());
        let first = authenticate(&node, &mut halfway, sasl.first()).unwrap();
        connect(&node, "admin").call(&node, 0, &revocation);
        let last =
            authenticate(&node, &mut halfway, sasl.step(&first.auth_bytes).unwrap().unwrap());
        assert!(
            last.is_none_or(|response| response.error_code != 0),
            "an exchange that began earlier"
        );
        client.ask(&node, 3, &request);
        assert!(client.connection.should_close().is_some(), "{revocation:?}");
        assert_eq!(node.broker.image().delegation_tokens().count(), 1);
    }
}
