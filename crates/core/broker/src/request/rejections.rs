//! Reports rejected connections and requests as health issues.

use std::net::{IpAddr, SocketAddr};

use ottla_protocol::ids::Now;

use crate::clients::ConnectionInfo;
use crate::clients::listener::ListenerKind;
use crate::observability::health::{HealthIssues, NodeCause, printable, quoted};
use crate::request::api::Row;
use crate::request::context::Context;

const NOT_KAFKA: &str = "check that the client uses the right port";

impl HealthIssues {
    /// Reports a request with an unsupported version. Its connection is closed, as in Kafka.
    pub(super) fn on_unsupported_version(
        &self,
        info: &ConnectionInfo,
        row: &Row,
        version: i16,
        client_id: &str,
        now: Now,
    ) {
        let (name, ip) = (row.name(), ip(info.peer));
        let (least, most) = (row.versions.start(), row.versions.end());
        info.trail.record_rejection(&format!("{name} v{version} is not supported"), now);
        self.record(NodeCause::UnsupportedVersion, &format!("{name} v{version} from {ip}"), now, || {
            format!(
                "disconnected {} at {ip}: it sent {name} v{version}, but the supported versions \
                 are v{least} to v{most}, as in Kafka 4. {}",
                client(client_id),
                if version < *least {
                    "Upgrade its client library"
                } else {
                    "It ignores ApiVersions; check it for a setting that pins the broker version"
                }
            )
        });
    }

    /// Reports a request for an API that the listener does not serve. Its connection is closed.
    pub(super) fn on_unsupported_api(
        &self,
        info: &ConnectionInfo,
        key: i16,
        client_id: &str,
        now: Now,
    ) {
        let ip = ip(info.peer);
        let row = ottla_protocol::ApiKey::from_key(key).and_then(crate::request::api::find);
        if row.is_some() && info.listener.kind == ListenerKind::Controller {
            self.on_client_at_controller(info, client_id, now);
            return;
        }
        let subject = format!("API {key} from {ip}");
        info.trail.record_rejection(&format!("API {key} is not supported"), now);
        self.record(NodeCause::UnsupportedVersion, &subject, now, || {
            let name = row.map_or_else(|| format!("API {key}"), |row| row.name().to_owned());
            format!(
                "disconnected {} at {ip}: {name} is not supported on listener {}",
                client(client_id),
                info.listener.name
            )
        });
    }

    /// Reports a client that connected to a controller listener instead of a broker listener.
    pub(super) fn on_client_at_controller(&self, info: &ConnectionInfo, client_id: &str, now: Now) {
        let ip = ip(info.peer);
        self.record(NodeCause::WrongListener, &ip.to_string(), now, || {
            format!(
                "{} at {ip} connected to the controller listener {} (port {}), which does not \
                 serve clients; set its bootstrap.servers to a broker listener",
                client(client_id),
                info.listener.name,
                info.listener.port
            )
        });
    }

    /// Reports an invalid frame size, which means another protocol or an oversized request.
    pub(super) fn on_invalid_frame_size(
        &self,
        info: &ConnectionInfo,
        size: i32,
        max: u32,
        now: Now,
    ) {
        if let Some((protocol, advice)) = detect_protocol(size.to_be_bytes()) {
            self.on_other_protocol(info, protocol, advice, now);
            return;
        }
        let (ip, listener) = (ip(info.peer), &info.listener.name);
        self.record(NodeCause::RequestSize, &ip.to_string(), now, || {
            format!(
                "disconnected {ip} from listener {listener}: the request size of {size} bytes is \
                 not between 1 and {max}. Either it is not a Kafka client, or \
                 socket.request.max.bytes is too small for its batches"
            )
        });
    }

    fn on_other_protocol(&self, info: &ConnectionInfo, what: &str, advice: &str, now: Now) {
        let ip = ip(info.peer);
        self.record(NodeCause::OtherProtocol, &format!("{what} from {ip}"), now, || {
            let (listener, port) = (&info.listener.name, info.listener.port);
            format!(
                "{ip} sent {what} to listener {listener} (port {port}), which expects the Kafka \
                 protocol without TLS: {advice}"
            )
        });
    }

    /// Reports a failed authentication.
    pub(super) fn on_authentication_failure(&self, ctx: &Context<'_>, reason: &str) {
        let (ip, listener) = (ip(ctx.connection.peer), &ctx.connection.listener.name);
        ctx.connection.trail.record_rejection(reason, ctx.now);
        self.record(NodeCause::Authentication, &ip.to_string(), ctx.now, || {
            format!("authentication failed for {ip} on listener {listener}: {}", printable(reason))
        });
    }

    /// Reports a consumer that requests the KIP-848 protocol while it is disabled.
    pub(super) fn on_disabled_group_protocol(&self, ctx: &Context<'_>, group: &str, reason: &str) {
        ctx.connection.trail.record_rejection(reason, ctx.now);
        self.record(NodeCause::GroupProtocol, group, ctx.now, || {
            format!(
                "{} at {} requested the consumer group protocol (KIP-848) for group {}, but it is \
                 disabled: {reason}",
                client(&ctx.request.client_id),
                ip(ctx.connection.peer),
                quoted(group)
            )
        });
    }

    /// Reports a request that exceeds a size limit of its API. Its connection is closed.
    pub(super) fn on_request_too_large(&self, ctx: &Context<'_>, reason: &str) {
        let (ip, api) = (ip(ctx.connection.peer), ctx.request.row.name());
        ctx.connection.trail.record_rejection(&format!("the {api} request is too large"), ctx.now);
        self.record(NodeCause::RequestSize, &format!("{api} from {ip}"), ctx.now, || {
            let client = client(&ctx.request.client_id);
            format!(
                "rejected a {api} request from {client} at {ip}: {reason}. Split it into smaller \
                 requests"
            )
        });
    }
}

fn ip(peer: SocketAddr) -> IpAddr {
    peer.ip().to_canonical()
}

fn client(id: &str) -> String {
    if id.is_empty() { "a client".to_owned() } else { format!("client {}", quoted(id)) }
}

/// Recognizes a non-Kafka protocol from the four bytes that were read as a frame size. Returns the protocol's
/// name and advice for the operator.
fn detect_protocol(bytes: [u8; 4]) -> Option<(&'static str, &'static str)> {
    const TLS: &str = "set security.protocol=PLAINTEXT in the client";
    const HTTP: &str = "health checks and metrics are served on ottla.admin.listener";
    const PROXY: &str = "disable the PROXY protocol in the load balancer";
    match &bytes {
        [0x16, 0x03, ..] => Some(("TLS", TLS)),
        b"GET " | b"HEAD" | b"POST" | b"PUT " | b"DELE" | b"OPTI" | b"PATC" | b"CONN" | b"TRAC"
        | b"PRI " => Some(("HTTP", HTTP)),
        b"PROX" | b"\r\n\r\n" => Some(("the PROXY protocol", PROXY)),
        b"SSH-" => Some(("SSH", NOT_KAFKA)),
        b"AMQP" => Some(("AMQP", NOT_KAFKA)),
        b"PING" | b"AUTH" | b"INFO" => Some(("Redis", NOT_KAFKA)),
        [b'*', b'0'..=b'9', ..] => Some(("Redis", NOT_KAFKA)),
        text if text.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\r' | b'\n' | b'\t')) => {
            Some(("plain text", NOT_KAFKA))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_protocols_are_detected_by_their_first_bytes() {
        for (bytes, expected) in [
            (*b"\x16\x03\x01\x02", Some("TLS")),
            (*b"GET ", Some("HTTP")),
            (*b"PRI ", Some("HTTP")),
            (*b"\r\n\r\n", Some("the PROXY protocol")),
            (*b"PROX", Some("the PROXY protocol")),
            (*b"SSH-", Some("SSH")),
            (*b"*1\r\n", Some("Redis")),
            (*b"PING", Some("Redis")),
            (*b"hell", Some("plain text")),
            (*b"hi\r\n", Some("plain text")),
            ([0x07, 0, 0, 0], None),
            ([0xff, 0xff, 0xff, 0xff], None),
            ([0, 0, 0, 0], None),
        ] {
            assert_eq!(detect_protocol(bytes).map(|(what, _)| what), expected, "{bytes:?}");
        }
    }
}
