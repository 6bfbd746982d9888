//! Writes the registry's changes and denials to the audit log.

use std::net::IpAddr;

use ottla_broker::observability::audit::{AuditActor, AuditEvent, AuditKind, AuditOutcome};
use ottla_broker::{Broker, ForwardedClient};

use crate::api::{Reply, Request};
use crate::error::{Code, Error, Result};

const LISTENER: &str = "schema-registry";
const ACTION: &str = "SCHEMA_REGISTRY";

pub(super) fn unauthenticated(broker: &Broker, address: IpAddr, error: &Error) {
    let actor = AuditActor { principal: None, address, listener: LISTENER, client_id: "" };
    let (kind, outcome) = (AuditKind::Authentication, AuditOutcome::Failure);
    broker.env().audit(
        &AuditEvent {
            kind,
            outcome,
            actor,
            action: ACTION,
            resource: None,
            detail: &error.message,
        },
        None,
    );
}

pub(super) fn result(
    broker: &Broker,
    client: &ForwardedClient,
    request: &Request,
    result: &Result<Reply>,
) {
    let describe = |reason: &str| {
        format!("{} /{:.300}: {reason:.700}", request.method, request.path.join("/"))
    };
    let (kind, outcome, change, detail) = match result {
        Ok(Reply { change: Some(change), .. }) => (
            AuditKind::Change,
            AuditOutcome::Success,
            Some(change),
            format!("{:.1000}", change.detail),
        ),
        Err(Error { code: Code::Denied, message }) => {
            (AuditKind::Authorization, AuditOutcome::Denied, None, describe(message))
        }
        // The message of a rejection may quote the schema.
        Err(Error { code, message }) if request.is_change() && !request.is_dry_run => {
            let reason =
                if code.status() < 500 { &format!("error code {}", *code as u16) } else { message };
            (AuditKind::Change, AuditOutcome::Failure, None, describe(reason))
        }
        _ => return,
    };
    let actor = AuditActor {
        principal: Some(&client.principal),
        address: client.address,
        listener: LISTENER,
        client_id: "",
    };
    let (action, resource) = (
        change.map_or(ACTION, |change| change.action),
        change.map(|change| ("SUBJECT", &*change.subject)),
    );
    broker
        .env()
        .audit(&AuditEvent { kind, outcome, actor, action, resource, detail: &detail }, None);
}
