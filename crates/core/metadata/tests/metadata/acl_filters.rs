//! DeleteAcls with many filters.

use ottla_fixtures::controller::Cluster;
use ottla_protocol::messages::create_acls_request::AclCreation;
use ottla_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ottla_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DeleteAclsResponse};
use ottla_security::{ANY, Filter, MATCH};

/// Every combination of some values and the wildcard in each field.
fn all_filters() -> Vec<Filter<'static>> {
    fn pick<T: Copy>(number: &mut usize, values: &[T]) -> T {
        let value = values[*number % values.len()];
        *number /= values.len();
        value
    }
    let filter = |mut number| {
        let number = &mut number;
        Filter {
            resource_type: pick(number, &[ANY, 2, 3]),
            resource_name: pick(number, &[None, Some("*"), Some("a"), Some("ab"), Some("aé")]),
            pattern_type: pick(number, &[ANY, MATCH, 3, 4]),
            principal: pick(number, &[None, Some("User:*"), Some("User:x")]),
            host: pick(number, &[None, Some("*"), Some("127.0.0.1")]),
            operation: pick(number, &[ANY, 2, 3]),
            permission: pick(number, &[ANY, 2, 3]),
        }
    };
    (0..5 * 4 * 3_usize.pow(5)).map(filter).collect()
}

/// Creates a cluster with an ACL for each filter that has no wildcard.
fn with_acls(filters: &[Filter<'_>]) -> Cluster {
    let creation = |filter: &Filter<'_>| AclCreation {
        resource_type: filter.resource_type,
        resource_name: filter.resource_name.unwrap_or_default().into(),
        resource_pattern_type: filter.pattern_type,
        principal: filter.principal.unwrap_or_default().into(),
        host: filter.host.unwrap_or_default().into(),
        operation: filter.operation,
        permission_type: filter.permission,
        ..Default::default()
    };
    let (mut cluster, creations) = (Cluster::new(), filters.iter().map(creation).collect());
    cluster.run(CreateAclsRequest { creations, ..Default::default() });
    cluster
}

fn delete(cluster: &mut Cluster, filters: &[Filter<'_>]) -> DeleteAclsResponse {
    let encode = |filter: &Filter<'_>| DeleteAclsFilter {
        resource_type_filter: filter.resource_type,
        resource_name_filter: filter.resource_name.map(Into::into),
        pattern_type_filter: filter.pattern_type,
        principal_filter: filter.principal.map(Into::into),
        host_filter: filter.host.map(Into::into),
        operation: filter.operation,
        permission_type: filter.permission,
        ..Default::default()
    };
    let filters = filters.iter().map(encode).collect();
    cluster.request(DeleteAclsRequest { filters, ..Default::default() })
}

#[test]
fn filters_of_every_shape_find_exactly_the_acls_that_they_match() {
    let filters = all_filters();
    let mut cluster = with_acls(&filters);
    let image = cluster.image().clone();
    assert_eq!(image.rules().iter().count(), 256);
    let results = delete(&mut cluster, &filters).filter_results;
    assert_eq!(results.len(), filters.len());
    for (filter, result) in filters.iter().zip(results) {
        let want = image.rules().iter().filter(|acl| filter.has(acl)).map(|it| {
            let codes = [it.resource_type, it.pattern_type, it.operation, it.permission];
            (codes, &*it.resource_name, &*it.principal, &*it.host)
        });
        let found = result.matching_acls.iter().map(|it| {
            let codes = [it.resource_type, it.pattern_type, it.operation, it.permission_type];
            (codes, &*it.resource_name, &*it.principal, &*it.host)
        });
        assert!(found.eq(want), "{filter:?}");
    }
}

#[test]
fn thousands_of_match_filters_for_one_principal_each_delete_their_acl() {
    let names: Vec<_> = (0..20_000).map(|number| format!("topic-{number}")).collect();
    let exact = *all_filters().last().unwrap();
    let filters = |pattern_type| -> Vec<_> {
        names
            .iter()
            .map(|name| Filter { resource_name: Some(name), pattern_type, ..exact })
            .collect()
    };
    let results = delete(&mut with_acls(&filters(3)), &filters(MATCH)).filter_results;
    let deleted = results.iter().flat_map(|result| &result.matching_acls);
    assert!(deleted.map(|acl| &*acl.resource_name).eq(&names));
}
