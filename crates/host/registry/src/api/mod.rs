//! The REST API as a function from a state and a request to a response and the records to append.

mod access;
mod compatibility;
mod contract;
mod delete;
mod equivalence;
mod grant;
mod lookup;
mod offline;
mod read;
mod register;
mod request;
mod reserve;
mod resolve;
mod settings;
#[cfg(test)]
mod tests;
mod validation;

use ottla_schema::{Format, IsLate};
use ottla_security::{Operation, Resource};
use serde::Serialize;
use serde_json::{Value, json};

use self::grant::Purpose;
pub use self::offline::OfflineRegistry;
pub(crate) use self::request::Request;
use crate::error::{Result, fail};
use crate::record::{Record, to_json};
use crate::state::State;

/// Other registries produce with Kafka's default `max.request.size`, and must be able to rewrite each record.
const RECORD_BYTES_MAX: usize = 1_040_000;

/// A request with everything that its handler may use.
pub(crate) struct Call<'a> {
    pub(crate) state: &'a State,
    pub(crate) request: &'a Request,
    /// The caller's principal; empty if no ACLs apply to the caller.
    pub(crate) principal: &'a str,
    /// Whether the ACLs allow the caller an operation.
    pub(crate) is_allowed: &'a dyn Fn(Operation, Resource<'_>) -> bool,
    /// Whether a deny ACL matches the caller and an operation.
    pub(crate) is_denied: &'a dyn Fn(Operation, Resource<'_>) -> bool,
    pub(crate) is_late: IsLate<'a>,
    pub(crate) cluster_id: &'a str,
    /// Nothing is added to a state of this size.
    pub(crate) state_bytes_max: usize,
    pub(crate) options: Options<'a>,
}

/// How the node handles a request.
#[derive(Clone, Copy)]
pub(crate) struct Options<'a> {
    /// The compatibility level where no config sets one.
    pub(crate) default_level: &'a str,
    /// Whether the response has only the fields of Confluent 7.
    pub(crate) is_legacy: bool,
    /// The operation that a new version requires.
    pub(crate) register_operation: Operation,
    /// Without this, a request that needs a parser fails with [`Code::Busy`](crate::error::Code::Busy).
    pub(crate) may_parse: bool,
    /// No context assigns an id up to this one, which a node restore has skipped.
    pub(crate) skipped_id: i32,
}

#[derive(Debug, Default)]
pub(crate) struct Reply {
    /// Empty for the status 204.
    pub(crate) body: Vec<u8>,
    /// Whether only a deletion can outdate the response, so that any copy may give it.
    pub(crate) is_lasting: bool,
    /// Whether an outdated response could change the meaning of a record, so that not even an outage permits it.
    pub(crate) must_be_current: bool,
    /// The response holds only once this is committed.
    pub(crate) change: Option<Change>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Change {
    /// They must be appended together, directly after the state that they were computed from.
    pub(crate) records: Vec<Record>,
    /// For the audit log.
    pub(crate) action: &'static str,
    pub(crate) subject: String,
    pub(crate) detail: String,
}

impl Reply {
    fn json(value: &impl Serialize) -> Self {
        Self { body: to_json(value), ..Self::default() }
    }

    fn lasting(self, is_lasting: bool) -> Self {
        Self { is_lasting, ..self }
    }

    fn after(self, change: Change) -> Self {
        Self { change: Some(change), is_lasting: false, ..self }
    }

    /// The reply to a dry run, whose body has the change and the response that would follow it.
    fn described(self) -> Self {
        let change = self.change.as_ref().map(|Change { action, subject, detail, .. }| {
            json!({"action": action, "subject": subject, "detail": detail})
        });
        let response: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        Self { body: to_json(&json!({"change": change, "response": response})), ..self }
    }
}

impl Call<'_> {
    pub(crate) fn handle(&self) -> Result<Reply> {
        let method = &*self.request.method;
        if let Some(handler) = self.route(method) {
            let reply = handler()?;
            return Ok(if self.request.is_dry_run { reply.described() } else { reply });
        }
        if ["GET", "POST", "PUT", "DELETE"].into_iter().any(|other| self.route(other).is_some()) {
            fail!(MethodNotAllowed, "this path does not support {method}");
        }
        fail!(UnknownPath, "the schema registry has no path /{:.200}", self.request.path.join("/"))
    }

    fn route(&self, method: &str) -> Option<Box<dyn FnOnce() -> Result<Reply> + '_>> {
        macro_rules! routes {
            ($($method:pat, $path:pat => $handler:expr,)+) => {
                match (method, &*self.request.path.iter().map(String::as_str).collect::<Vec<_>>()) {
                    $(($method, &$path) => Some(Box::new(move || $handler)),)+
                    _ => None,
                }
            };
        }
        let constant = |value: Value| Ok(Reply::json(&value).lasting(true));
        routes! {
            "GET" | "POST", [] => constant(json!({})),
            "GET", ["v1", "metadata", "id"] => constant(self.cluster_ids()),
            "GET", ["v1", "metadata", "version"] => constant(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "ottla"})),
            "GET", ["associations", "resources" | "subjects", ..] => constant(json!([])),
            "GET", ["schemas", "types"] => constant(json!(Format::ALL.map(Format::name))),
            "GET", ["schemas"] => read::schemas(self),
            "GET", ["schemas", "ids", id] => read::by_id(self, id, read::View::Entry),
            "GET", ["schemas", "ids", id, "schema"] => read::by_id(self, id, read::View::Text),
            "GET", ["schemas", "ids", id, "subjects"] => read::subjects_of_id(self, id),
            "GET", ["schemas", "ids", id, "versions"] => read::versions_of_id(self, id),
            "GET", ["schemas", "guids", guid] => read::by_guid(self, guid),
            "GET", ["schemas", "guids", guid, "ids"] => read::ids_of_guid(self, guid),
            "GET", ["subjects"] => read::subjects(self),
            "POST", ["subjects", name] => self.with_grant(name, Purpose::Read, lookup::handle),
            "DELETE", ["subjects", name] => delete::subject(self, name),
            "GET", ["subjects", name, "metadata"] => read::by_metadata(self, name),
            "GET", ["subjects", name, "versions"] => read::versions(self, name),
            "POST", ["subjects", name, "versions"] => self.with_grant(name, Purpose::Register, register::handle),
            "GET", ["subjects", name, "versions", number] => read::version(self, name, number, read::View::Entry),
            "GET", ["subjects", name, "versions", number, "schema"] => read::version(self, name, number, read::View::Text),
            "GET", ["subjects", name, "versions", number, "referencedby"] => read::referrers(self, name, number),
            "DELETE", ["subjects", name, "versions", number] => delete::version(self, name, number),
            "POST", ["compatibility", "subjects", name, "versions"] => compatibility::handle(self, name, None),
            "POST", ["compatibility", "subjects", name, "versions", number] => compatibility::handle(self, name, Some(number)),
            "GET", ["config"] | ["config", _] => settings::get_config(self),
            "PUT", ["config"] | ["config", _] => settings::put_config(self),
            "DELETE", ["config"] | ["config", _] => settings::delete_config(self),
            "GET", ["mode"] | ["mode", _] => settings::get_mode(self),
            "PUT", ["mode"] | ["mode", _] => settings::put_mode(self),
            "DELETE", ["mode"] | ["mode", _] => settings::delete_mode(self),
            "PUT", ["ottla", "max-id"] => reserve::handle(self),
            "GET", ["contexts"] => read::contexts(self),
            "DELETE", ["contexts", name] => delete::context(self, name),
        }
    }

    fn cluster_ids(&self) -> Value {
        let clusters =
            json!({"kafka-cluster": self.cluster_id, "schema-registry-cluster": "schema-registry"});
        json!({"scope": {"path": [], "clusters": clusters}, "id": ""})
    }

    /// Rejects a record that is too large, or that would add to a full state.
    fn admit(&self, record: Record) -> Result<Record> {
        let bytes = record.bytes();
        if bytes > RECORD_BYTES_MAX {
            fail!(
                TooLarge,
                "the record would have {bytes} bytes, and the limit is {RECORD_BYTES_MAX}; split the schema with references"
            );
        }
        if self.state.bytes() + bytes > self.state_bytes_max {
            fail!(
                Store,
                "the registry has reached its {} MiB of memory; delete schemas permanently, or give the node more memory",
                self.state_bytes_max >> 20
            );
        }
        Ok(record)
    }
}
