//! What the node itself knows to be wrong: its admin listener is asked.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::Finding;
use crate::commands::admin_listener::Admin;
use crate::time::{now_millis, parse_time, show_duration};

/// Longest answer that is read; a node's list is bounded.
const ANSWER_BYTES_MAX: u64 = 1 << 20;
/// Nobody waits longer for a page that is made from memory.
const WAIT: Duration = Duration::from_secs(5);

const UNREACHABLE: &str = "specify the node's ottla.admin.listener with --admin HOST:PORT, or skip this check with \
     --admin ''";
const CLOCKS: &str = "certificate and token validity and record timestamps depend on the clock; synchronize both \
     machines with NTP";
/// Answers and seconds that are cut off account for less.
const CLOCKS_APART_MS: i64 = 10_000;
const STARTING: &str = "wait until the node logs that it is ready";

/// Asks the admin listener at `address`. `is_named`: somebody said that there is one.
pub(super) fn look(address: &str, is_named: bool, settings: Option<&Path>) -> Vec<Finding> {
    match ask(address) {
        Ok((answer, date)) => {
            let answer = with_details(address, settings, &answer).unwrap_or(answer);
            let mut findings = findings(address, &answer);
            findings.extend(date.and_then(|date| clock(date, now_millis())));
            findings
        }
        Err(error) if is_named => {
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

/// The troubles as a login shows them, if the node left out their details and a login works.
fn with_details(address: &str, settings: Option<&Path>, troubles: &Value) -> Option<Value> {
    let mut admin = Admin::new(address, settings).ok()?;
    let page = admin.log_in_for_details(troubles).then(|| admin.page("troubles"))?;
    serde_json::from_str(&page.ok()?).ok()
}

fn findings(address: &str, answer: &Value) -> Vec<Finding> {
    let node = format!("node {} of cluster {}", answer["node"], text(&answer["cluster"]));
    let mut findings = Vec::new();
    if answer["ready"] != true {
        findings.push(Finding::failed("node", format!("{node} is not ready"), STARTING));
    }
    for trouble in answer["troubles"].as_array().into_iter().flatten() {
        let count = trouble["count"].as_u64().unwrap_or(0);
        let times = if count > 1 { format!(" ({count} times)") } else { String::new() };
        let found = format!("{}{times}", text(&trouble["sentence"]));
        findings.push(Finding::told("node", found, trouble["grave"] == true));
    }
    if findings.is_empty() {
        findings.push(Finding::ok("node", format!("{node} at {address} reports no health issues")));
    }
    findings
}

/// A text of the answer, as it may be shown in a terminal.
fn text(value: &Value) -> String {
    let visible = |letter: char| if letter.is_control() { ' ' } else { letter };
    value.as_str().unwrap_or("?").chars().map(visible).collect()
}

/// A clock that is not that of this machine: one of both is wrong.
fn clock(there: i64, here: i64) -> Option<Finding> {
    let (ahead, word) =
        if there > here { (there - here, "ahead") } else { (here - there, "behind") };
    (ahead > CLOCKS_APART_MS).then(|| {
        let found = format!("the node's clock is {} {word}", show_duration(ahead));
        Finding::warning("clock", found, CLOCKS)
    })
}

/// The time in the head of an answer, `Date: Tue, 22 Dec 2026 08:02:36 GMT`.
fn date(head: &str) -> Option<i64> {
    let named = |line: &str| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case("date").then(|| value.to_owned())
    };
    let date = head.lines().find_map(named)?;
    let [_, day, month, year, time, _] = date.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let months = "JanFebMarAprMayJunJulAugSepOctNovDec";
    let month = months.find(month)? / 3 + 1;
    parse_time(&format!("{year}-{month:02}-{day}T{time}Z")).ok()
}

/// `GET /troubles` in HTTP/1.0, after whose answer the connection ends. The node's clock comes with it.
fn ask(address: &str) -> io::Result<(Value, Option<i64>)> {
    let mut addresses = address.to_socket_addrs()?;
    let first = addresses
        .next()
        .ok_or_else(|| io::Error::other("the host name did not resolve to an address"))?;
    let mut stream = TcpStream::connect_timeout(&first, WAIT)?;
    stream.set_read_timeout(Some(WAIT))?;
    stream.set_write_timeout(Some(WAIT))?;
    write!(stream, "GET /troubles HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer)?;
    let refuse = || io::Error::other("the server is not an Ottla admin listener");
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(refuse)?;
    if head.split(' ').nth(1) != Some("200") {
        return Err(refuse());
    }
    let body: Value = serde_json::from_str(body).map_err(|_| refuse())?;
    match body.get("troubles").is_some_and(Value::is_array) {
        true => Ok((body, date(head))),
        false => Err(refuse()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;
    use serde_json::json;

    #[test]
    fn clocks_that_differ_are_told() {
        let there = date("HTTP/1.0 200 OK\r\ndate: Tue, 22 Dec 2026 08:02:36 GMT").unwrap();
        assert_eq!(there, 1_797_926_556_000);
        assert!(clock(there, there + 9000).is_none());
        assert_eq!(clock(there, there + 120_000).unwrap().found, "the node's clock is 2m behind");
        assert_eq!(date("HTTP/1.0 200 OK\r\ndate: now"), None);
    }

    #[test]
    fn grave_troubles_fail_and_others_warn() {
        let trouble = |grave, count| json!({ "sentence": "it\u{1b}[31m is so", "grave": grave, "count": count });
        let mut answer = json!({ "node": 1, "cluster": "c", "ready": true, "troubles": [] });
        let verdicts = |answer: &Value| -> Vec<_> {
            findings("a", answer).into_iter().map(|one| (one.verdict, one.found)).collect()
        };
        let well = "node 1 of cluster c at a reports no health issues".to_owned();
        assert_eq!(verdicts(&answer), [(Verdict::Ok, well)]);
        answer["troubles"] = json!([trouble(true, 1), trouble(false, 3)]);
        let want = [
            (Verdict::Failed, "it [31m is so".to_owned()),
            (Verdict::Warning, "it [31m is so (3 times)".to_owned()),
        ];
        assert_eq!(verdicts(&answer), want);
    }
}
