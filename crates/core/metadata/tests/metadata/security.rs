//! Tests of ACLs and delegation tokens.

use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_fixtures::controller::Cluster;
use ottla_metadata::ControllerConfig;
use ottla_protocol::messages as m;
use ottla_protocol::messages::create_acls_request::AclCreation;
use ottla_protocol::messages::delete_acls_request::DeleteAclsFilter;

/// Builds an ACL that allows `principal` to read `topic`.
fn acl(principal: &str, topic: &str) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: topic.into(),
        resource_pattern_type: 3,
        principal: principal.into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    }
}

#[test]
fn acls_are_validated_and_deduplicated() {
    let mut cluster = Cluster::new();
    let good = acl("User:al", "t");
    let with = |change: fn(&mut AclCreation)| {
        let mut creation = good.clone();
        change(&mut creation);
        creation
    };
    let rows = [
        (vec![good.clone(), good.clone()], vec![0, 0], 1),
        (vec![good.clone()], vec![0], 0),
        (vec![with(|acl| acl.host = "10.0.0.0/8".into())], vec![0], 1),
        (vec![with(|acl| acl.host = "10.0.0.0/33".into())], vec![42], 0),
        (vec![with(|acl| acl.host = "".into())], vec![42], 0),
        (vec![with(|acl| acl.principal = "al".into())], vec![42], 0),
        (vec![with(|acl| acl.resource_name = "".into())], vec![42], 0),
        (vec![with(|acl| acl.resource_type = 4)], vec![42], 0),
        (vec![with(|acl| acl.operation = 1)], vec![42], 0),
        (vec![with(|acl| acl.resource_pattern_type = 2)], vec![42], 0),
        (vec![with(|acl| acl.permission_type = 1), acl("User:bo", "t")], vec![42, 0], 1),
    ];
    for (creations, codes, created) in rows {
        let request = m::CreateAclsRequest { creations, ..Default::default() };
        let (records, response) = cluster.run(request.clone());
        let response = m::CreateAclsResponse::try_from(response).unwrap();
        let actual: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
        assert_eq!((actual, records.len()), (codes, created), "{request:?}");
    }
    let of = |principal: Option<&str>| DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: principal.map(Into::into),
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let filters = vec![of(Some("User:al")), of(None), of(Some("User:zo"))];
    let (records, response) = cluster.run(m::DeleteAclsRequest { filters, ..Default::default() });
    let response = m::DeleteAclsResponse::try_from(response).unwrap();
    let found: Vec<_> = response.filter_results.iter().map(|r| r.matching_acls.len()).collect();
    assert_eq!((found, records.len()), (vec![2, 3, 0], 3), "a rule is deleted once");
    assert!(cluster.image().rules().is_empty());
}

#[test]
fn a_token_can_be_renewed_up_to_its_maximum_lifetime() {
    let secret = [("delegation.token.secret.key", "secret")];
    let (broker, _) = BrokerConfig::load(None, &secret).unwrap();
    let config = ottla_fixtures::controller::config();
    let bootstrap = config.bootstrap.clone();
    let config = ControllerConfig {
        node_id: config.node_id,
        ..ControllerConfig::new(Arc::new(broker), ottla_fixtures::controller::CLUSTER, 1, bootstrap)
    };
    let mut cluster = Cluster::with(config);
    let hours = |count: i64| count * 3_600_000;
    let create =
        m::CreateDelegationTokenRequest { max_lifetime_ms: hours(48), ..Default::default() };
    let created: m::CreateDelegationTokenResponse = cluster.request(create);
    assert_eq!((created.error_code, created.hmac.len()), (0, 64));
    assert_eq!(created.expiry_timestamp_ms, created.issue_timestamp_ms + hours(24));
    let renew = |hmac: &[u8], period| m::RenewDelegationTokenRequest {
        hmac: hmac.to_vec().into(),
        renew_period_ms: period,
        ..Default::default()
    };
    cluster.millis += 3_600_000;
    for (request, code, expiry) in [
        (renew(&created.hmac, hours(2)), 0, created.issue_timestamp_ms + hours(3)),
        (renew(&created.hmac, -1), 0, created.issue_timestamp_ms + hours(25)),
        (renew(&created.hmac, hours(100)), 0, created.issue_timestamp_ms + hours(25)),
        (renew(&[1; 64], -1), 62, -1),
    ] {
        let response: m::RenewDelegationTokenResponse = cluster.request(request);
        assert_eq!((response.error_code, response.expiry_timestamp_ms), (code, expiry));
    }
    cluster.millis += 23 * 3_600_000 + 1;
    let last: m::RenewDelegationTokenResponse = cluster.request(renew(&created.hmac, -1));
    assert_eq!(last.expiry_timestamp_ms, created.max_timestamp_ms);
    // The controller removes the token once it has expired.
    cluster.millis += 50 * 3_600_000;
    let late: m::RenewDelegationTokenResponse = cluster.request(renew(&created.hmac, -1));
    assert_eq!(late.error_code, 66);
    for command in cluster.controller.due_commands(cluster.now()) {
        cluster.run(command);
    }
    assert_eq!(cluster.image().delegation_tokens().count(), 0);
}

#[test]
fn without_a_secret_there_are_no_tokens() {
    let response: m::CreateDelegationTokenResponse =
        Cluster::new().request(m::CreateDelegationTokenRequest::default());
    assert_eq!(response.error_code, 61);
}

#[test]
fn a_token_that_does_not_fit_into_a_record_is_not_created() {
    let secret = [("delegation.token.secret.key", "secret")];
    let broker = Arc::new(BrokerConfig::load(None, &secret).unwrap().0);
    let mut cluster =
        Cluster::with(ControllerConfig { broker, ..ottla_fixtures::controller::config() });
    let renewers = vec![m::create_delegation_token_request::CreatableRenewers {
        principal_type: "User".into(),
        principal_name: "x".repeat(32_767).into(),
        ..Default::default()
    }];
    let outcome = cluster.run(m::CreateDelegationTokenRequest { renewers, ..Default::default() });
    assert_eq!(outcome, (Vec::new(), ottla_metadata::ControllerResponse::Done));
}
