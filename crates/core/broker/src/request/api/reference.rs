//! Generates `docs/reference/apis.md` from the API table.

use std::fmt::Write;

use super::{APIS, Rule, Throttle};
use crate::clients::listener::ListenerKind;

const HEAD: &str = "# APIs

Generated from `crates/core/broker/src/request/api/mod.rs` by `make docs`; do not edit.

- *Listeners*: whether broker listeners, controller listeners or both serve the API.
- *ACL*: the permission that the request requires when an authorizer is configured.
- *Quota*: what counts towards a client quota in addition to request handler time, which counts unless the API is exempt and
  the request is authorized.
- *Max items*: the maximum number of array elements in one request, summed over all nesting levels. See
  [Resource limits](limits.md).

| Key | API | Versions | Listeners | ACL | Quota | Max items |
| ---: | --- | --- | --- | --- | --- | ---: |
";

/// Returns the API reference page as Markdown.
#[must_use]
pub fn reference_markdown() -> String {
    let mut page = HEAD.to_owned();
    for row in APIS {
        let (min, max) = (row.versions.start(), row.versions.end());
        let versions = if min == max { min.to_string() } else { format!("{min}-{max}") };
        let rule = match row.rule {
            Rule::Open => "none".to_owned(),
            Rule::Cluster(operation) => format!("{operation:?} on the cluster"),
            Rule::ClusterEither(one, other) => {
                format!("{one:?} or {other:?} on the cluster")
            }
            Rule::EachTopic(operation) => format!("{operation:?} on each topic"),
            Rule::Group(operation) => format!("{operation:?} on the group"),
            Rule::TransactionalId(operation) => format!("{operation:?} on the transactional id"),
            Rule::Producer => {
                "Write on the transactional id, else IdempotentWrite on the cluster".to_owned()
            }
            Rule::EachResource(operation) => format!("{operation:?} on each resource"),
            Rule::FilterEach(operation) => format!("results filtered by {operation:?}"),
        };
        let quota = match row.throttle {
            Throttle::Request => String::new(),
            Throttle::Produce => "request bytes".to_owned(),
            Throttle::Fetch => "response bytes".to_owned(),
            Throttle::Mutation { strict_from } if strict_from <= *min => "partitions".to_owned(),
            Throttle::Mutation { strict_from } => {
                format!("partition mutations, rejected from v{strict_from}")
            }
            Throttle::Exempt => "exempt from all quotas".to_owned(),
        };
        let listeners = if row.api == ottla_protocol::ApiKey::Envelope {
            "controller, [inter-broker](security.md#forwarded-requests)"
        } else if !row.is_served_on(ListenerKind::Broker) {
            "controller"
        } else if row.is_served_on(ListenerKind::Controller) {
            "both"
        } else {
            "broker"
        };
        let (key, name, items) = (row.api.key(), row.name(), row.items_max);
        let _infallible = writeln!(
            page,
            "| {key} | {name} | {versions} | {listeners} | {rule} | {quota} | {items} |"
        );
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/apis.md");

    #[test]
    fn the_reference_page_matches_the_table() {
        ottla_testkit::bless::assert_page(PAGE, &reference_markdown());
    }
}
