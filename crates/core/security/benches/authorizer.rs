//! Measures the cost of authorization with many ACLs.
//!
//! Run it with `cargo bench -p ottla-security --bench authorizer`.
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::hint::black_box;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Instant;

use ottla_protocol::Uuid;
use ottla_security::{
    Acl, Ask, Authorizer, Operation, PatternType, Permission, Resource, ResourceType, Rules,
};

const DECISIONS: u32 = 1_000_000;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let authorizer = Authorizer::new("User:admin", false)?;
    println!("rules  ns per decision: allowed by name  by prefix   denied  super user");
    for count in [10, 1_000, 10_000, 100_000] {
        let rules = rules(count);
        let nanoseconds = |principal: &str, topic: &str, allowed: bool| {
            let action = Ask {
                principal,
                host: IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)),
                operation: Operation::Write,
                resource: Resource::Topic(topic),
            };
            let start = Instant::now();
            for _ in 0..DECISIONS {
                let decision = authorizer.decide(black_box(&rules), black_box(&action));
                assert_eq!(decision.allowed, allowed, "{principal} writes to {topic}");
            }
            start.elapsed().as_secs_f64() / f64::from(DECISIONS) * 1e9
        };
        println!(
            "{count:6} {:32.0} {:10.0} {:8.0} {:11.0}",
            nanoseconds("User:application-2", "topic-2", true),
            nanoseconds("User:application-3", "team-3-events", true),
            nanoseconds("User:application-2", "topic-4", false),
            nanoseconds("User:admin", "topic-2", true),
        );
    }
    Ok(())
}

/// Builds ACLs that let each application write to one topic, or to the topics with its prefix.
fn rules(count: u32) -> Rules {
    let mut rules = Rules::default();
    for number in 0..count {
        let (resource_name, pattern) = match number % 2 {
            0 => (format!("topic-{number}"), PatternType::Literal),
            _ => (format!("team-{number}-"), PatternType::Prefixed),
        };
        rules.insert(Acl {
            id: Uuid(u128::from(number + 1).to_be_bytes()),
            resource_type: ResourceType::Topic.code(),
            resource_name,
            pattern_type: pattern.code(),
            principal: format!("User:application-{number}"),
            host: "*".to_owned(),
            operation: Operation::Write.code(),
            permission: Permission::Allow.code(),
        });
    }
    rules
}
