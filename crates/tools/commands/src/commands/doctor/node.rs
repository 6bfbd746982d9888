//! Fetches a node's health issues from its admin listener, and checks its clock.

use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use chrono::DateTime;
use serde_json::Value;
use ureq::Agent;
use ureq::http::{StatusCode, header};

use super::cluster;
use crate::shared::admin_listener::{Admin, AdminTarget};
use crate::shared::findings::Finding;
use crate::time::{now_millis, show_duration};

/// The response size limit. It suffices because a node keeps a bounded number of health issues.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// A short timeout suffices, because the node serves the response from memory.
const TIMEOUT: Duration = Duration::from_secs(5);

const UNREACHABLE: &str = "specify the node's ottla.admin.listener with --admin HOST:PORT, or skip this check with \
     --admin ''";
const CLOCKS: &str = "certificate and token validity and record timestamps depend on the clock; synchronize both \
     machines with NTP";
/// The tolerated clock difference. It allows for latency and for the `Date` header's one-second resolution.
const CLOCKS_APART_MS: i64 = 10_000;
const STARTING: &str = "wait until the node logs that it is ready";

/// Checks an admin listener. With `must_respond`, its absence is a failure.
pub(super) fn check(target: &AdminTarget<'_>, must_respond: bool) -> Vec<Finding> {
    let address = &target.address;
    match fetch_health(address) {
        Ok((response, date)) => {
            let response = with_details(target, &response).unwrap_or(response);
            let mut findings = findings(address, &response);
            findings.extend(date.and_then(|date| clock(date, now_millis())));
            findings
        }
        Err(error) if must_respond => {
            vec![Finding::failed("node", format!("{address}: {error}"), UNREACHABLE)]
        }
        Err(_) => {
            let found = format!(
                "no Ottla admin listener at {address}; specify another address with --admin"
            );
            vec![Finding::ok("node", found)]
        }
    }
}

/// Fetches `/troubles` again after logging in, if the first response omitted details.
fn with_details(target: &AdminTarget<'_>, health: &Value) -> Option<Value> {
    let mut admin = Admin::new(target).ok()?;
    let page = admin.log_in_for_details(health).then(|| admin.page("troubles"))?;
    serde_json::from_str(&page.ok()?).ok()
}

fn findings(address: &str, response: &Value) -> Vec<Finding> {
    let node = format!("node {} of cluster {}", response["node"], text(&response["cluster"]));
    let mut findings = Vec::new();
    if response["ready"] != true {
        findings.push(Finding::failed("node", format!("{node} is not ready"), STARTING));
    }
    for issue in response["troubles"].as_array().into_iter().flatten() {
        let count = issue["count"].as_u64().unwrap_or(0);
        let times = if count > 1 { format!(" ({count} times)") } else { String::new() };
        let found = format!("{}{times}", text(&issue["sentence"]));
        // Older releases send neither a severity nor a scope.
        let fallback = if issue["grave"] == true { "critical" } else { "warning" };
        let cause = text(&issue["cause"]);
        let verdict = cluster::verdict(&cause, issue["severity"].as_str().unwrap_or(fallback));
        let id = response["node"].as_i64().and_then(|id| i32::try_from(id).ok());
        let node = if issue["scope"] == "cluster" { None } else { id };
        findings.push(Finding { node, ..Finding::of_cause("node", &cause, verdict, &found) });
    }
    if findings.is_empty() {
        findings.push(Finding::ok("node", format!("{node} at {address} reports no health issues")));
    }
    findings
}

/// Returns a JSON string's text with spaces for control characters, so that it is safe for a terminal.
fn text(value: &Value) -> String {
    let visible = |letter: char| if letter.is_control() { ' ' } else { letter };
    value.as_str().unwrap_or("?").chars().map(visible).collect()
}

/// Warns if the node's time (`there`) and the local time (`here`) differ by more than the tolerance.
fn clock(there: i64, here: i64) -> Option<Finding> {
    let (apart_ms, word) =
        if there > here { (there - here, "ahead") } else { (here - there, "behind") };
    (apart_ms > CLOCKS_APART_MS).then(|| {
        let found = format!("the node's clock is {} {word}", show_duration(apart_ms));
        Finding::warning("clock", found, CLOCKS)
    })
}

/// Parses an HTTP `Date` header, such as `Tue, 22 Dec 2026 08:02:36 GMT`, into epoch milliseconds.
fn date(header: &str) -> Option<i64> {
    Some(DateTime::parse_from_rfc2822(header).ok()?.timestamp_millis())
}

/// Sends `GET /troubles`, and returns the body and the node's time in epoch milliseconds.
fn fetch_health(address: &str) -> io::Result<(Value, Option<i64>)> {
    // Resolve the address first, which rejects one without a port; in a URL, it would default to port 80.
    let first = address.to_socket_addrs()?.next();
    let first =
        first.ok_or_else(|| io::Error::other("the host name did not resolve to an address"))?;
    let not_ottla = || io::Error::other("the server is not an Ottla admin listener");
    let failed = |error| match error {
        ureq::Error::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof => error,
        ureq::Error::Timeout(_) => io::Error::other("connection timed out"),
        _ => not_ottla(),
    };
    let config =
        Agent::config_builder().proxy(None).max_redirects(0).timeout_connect(Some(TIMEOUT));
    let agent =
        config.timeout_per_read(Some(TIMEOUT)).timeout_per_write(Some(TIMEOUT)).build().new_agent();
    let request = agent.get(format!("http://{first}/troubles")).header(header::HOST, address);
    let mut response = request.call().map_err(failed)?;
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
    let body: Value = serde_json::from_slice(&body.map_err(failed)?).map_err(|_| not_ottla())?;
    if response.status() != StatusCode::OK || !body.get("troubles").is_some_and(Value::is_array) {
        return Err(not_ottla());
    }
    Ok((body, response.headers().get(header::DATE).and_then(|value| date(value.to_str().ok()?))))
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;
    use serde_json::json;

    #[test]
    fn clock_skew_is_reported() {
        let there = date("Tue, 22 Dec 2026 08:02:36 GMT").unwrap();
        assert_eq!(there, 1_797_926_556_000);
        assert!(clock(there, there + 9000).is_none());
        assert_eq!(clock(there, there + 120_000).unwrap().found, "the node's clock is 2m behind");
        assert_eq!(date("now"), None);
    }

    #[test]
    fn critical_issues_fail_and_others_warn() {
        let issue = |grave, count| json!({ "cause": "c", "sentence": "it\u{1b}[31m is so", "grave": grave, "count": count });
        let mut response = json!({ "node": 1, "cluster": "c", "ready": true, "troubles": [] });
        let verdicts = |response: &Value| -> Vec<_> {
            findings("a", response).into_iter().map(|one| (one.verdict, one.found)).collect()
        };
        let well = "node 1 of cluster c at a reports no health issues".to_owned();
        assert_eq!(verdicts(&response), [(Verdict::Ok, well)]);
        response["troubles"] = json!([issue(true, 1), issue(false, 3)]);
        let want = [
            (Verdict::Failed, "[c] it [31m is so".to_owned()),
            (Verdict::Warning, "[c] it [31m is so (3 times)".to_owned()),
        ];
        assert_eq!(verdicts(&response), want);
    }
}
