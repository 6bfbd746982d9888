//! Keys of a client metrics subscription (KIP-714).

use crate::def::Default::Is;
use crate::def::{KeyDef, per_resource};

pub(super) const KEYS: &[KeyDef] = &per_resource([
    KeyDef::int(
        "interval.ms",
        Is("300000"),
        "Interval at which clients of this subscription push metrics, from 100 ms to one hour.",
    )
    .read(),
    KeyDef::list(
        "match",
        Is(""),
        "Clients that the subscription applies to, as `selector=pattern` pairs that must all \
         match; empty matches all clients. Selectors: `client_id`, `client_instance_id`, \
         `client_software_name`, `client_software_version`, `client_source_address`, \
         `client_source_port`.",
    )
    .read(),
    KeyDef::list(
        "metrics",
        Is(""),
        "Name prefixes of the metrics that clients push; `*` for all, empty for none.",
    )
    .read(),
]);
