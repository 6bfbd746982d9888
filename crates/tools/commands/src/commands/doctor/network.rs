//! Checks that the bootstrap servers and all advertised addresses are reachable.

use std::time::{Duration, Instant};

use super::{bootstrap, certificate};
use crate::client::{Address, Cluster, Connection, Target};
use crate::failure::{Failure, Outcome};
use crate::shared::findings::Finding;

/// The connection time that counts as slow for a broker in the same data center.
const SLOW: Duration = Duration::from_millis(200);

const NOT_RUNNING: &str = "start the broker, or specify its address with -b HOST:PORT; also check the firewall and the \
     interface that the listener binds to";
const NOT_ADVERTISED: &str = "check that the broker is running; if it is, set advertised.listeners to an address that \
     clients can reach, or allow traffic to this one";
const LOOPBACK: &str = "remote clients would connect to their own machine; set advertised.listeners to this \
     machine's host name";
const OTHER_CLUSTER: &str =
    "a different cluster responds at this address; check the address and any tunnels";

const ACCESS_DENIED: &str =
    "the client configuration (-C FILE) must match the listener's security settings";

/// The advice for a failed connection: `usual`, unless access was denied.
fn advice(failure: &Failure, usual: &'static str) -> &'static str {
    if matches!(failure, Failure::Access(_)) { ACCESS_DENIED } else { usual }
}

/// Connects to every bootstrap and advertised address. Failures are returned as findings.
pub(super) async fn check(target: Target) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut reached = Vec::new();
    for address in &target.brokers {
        if target.access.has_tls() {
            findings.extend(certificate::check(address, target.timeout));
        }
        // The latency includes the ApiVersions request.
        let started = Instant::now();
        match Connection::open(address, target.timeout, &target.access).await.map(drop) {
            Ok(()) => {
                findings.push(latency_finding("broker", address, started.elapsed()));
                reached.push(address.clone());
            }
            Err(failure) => {
                let advice = advice(&failure, NOT_RUNNING);
                findings.push(Finding::failed("broker", failure.to_string(), advice));
            }
        }
    }
    let Some(first) = reached.first().cloned() else { return findings };
    if let Some(who) = target.access.describe_login() {
        findings.push(Finding::ok("log-in", format!("authenticated to {first} as {who}")));
    }
    findings.extend(bootstrap::check(&target, &reached).await);
    match advertised(&target, &first).await {
        Ok(more) => findings.extend(more),
        Err(failure) => {
            let advice = advice(&failure, NOT_RUNNING);
            findings.push(Finding::failed("metadata", failure.to_string(), advice));
        }
    }
    findings
}

fn latency_finding(check: &'static str, address: &Address, took: Duration) -> Finding {
    let found = format!("{address} responded in {:.1} ms", took.as_secs_f64() * 1000.0);
    if took < SLOW {
        Finding::ok(check, found)
    } else {
        let advice = "the response was slow; check DNS, the network and the broker's load";
        Finding::warning(check, found, advice)
    }
}

/// Connects to each broker address that the broker at `home` advertises.
async fn advertised(target: &Target, home: &Address) -> Outcome<Vec<Finding>> {
    let one = |address: &Address| Target { brokers: vec![address.clone()], ..target.clone() };
    let mut cluster = Cluster::connect(one(home)).await?;
    let id = cluster.metadata(Some(&[])).await?.cluster_id;
    let mut findings = Vec::new();
    for (node, address) in cluster.nodes.clone() {
        let probe = async {
            let started = Instant::now();
            let mut there = Cluster::connect(one(&address)).await?;
            Ok((there.metadata(Some(&[])).await?.cluster_id, started.elapsed()))
        };
        findings.push(match probe.await {
            Err(failure) => {
                let advice = advice(&failure, NOT_ADVERTISED);
                let found = format!("broker {node} advertises {address}: {failure}");
                Finding::failed("advertised", found, advice)
            }
            Ok((other, _)) if other != id => {
                let found = format!(
                    "broker {node} advertises {address}, but a different server responds there"
                );
                Finding::failed("advertised", found, OTHER_CLUSTER)
            }
            Ok(_) if is_loopback(&address) && !is_loopback(home) => {
                let found = format!("broker {node} advertises {address}");
                Finding::warning("advertised", found, LOOPBACK)
            }
            Ok((_, took)) => latency_finding("advertised", &address, took),
        });
    }
    if findings.is_empty() {
        let found = "the cluster has no active broker".to_owned();
        findings.push(Finding::failed("advertised", found, NOT_RUNNING));
    }
    Ok(findings)
}

pub(super) fn is_loopback(address: &Address) -> bool {
    let host = address.host.as_str();
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
