//! A registry in memory, with which the CLI predicts a node's responses.

use ottla_schema::{Form, IsLate};
use ottla_security::Operation;
use serde_json::json;

use super::{Call, Options, Request, resolve};
use crate::error::{Error, Result, error};
use crate::model::Slot;
use crate::record::{Key, Record, to_json};
use crate::state::{Logged, State};

/// The registry's core without a topic, ACLs or a memory limit.
pub struct OfflineRegistry {
    state: State,
    /// The compatibility level where no config sets one.
    pub default_level: String,
}

impl Default for OfflineRegistry {
    fn default() -> Self {
        Self { state: State::default(), default_level: "BACKWARD".to_owned() }
    }
}

impl OfflineRegistry {
    /// Replays another registry's record. An error says why a node would skip it.
    pub fn replay(&mut self, key: &[u8], value: &[u8], offset: i64) -> Result<(), String> {
        self.state.apply(Logged { key, value, offset, timestamp_ms: 0, is_foreign: true }).map(drop)
    }

    /// The estimated memory.
    pub fn bytes(&self) -> usize {
        self.state.bytes()
    }

    /// The highest id that any context has used.
    pub fn highest_id(&self) -> i32 {
        self.state.highest_ids().map(|(_, id)| id).max().unwrap_or(0)
    }

    /// The keys and values of the records that keep every known context from assigning the ids up to `id`.
    pub fn reservations(&self, id: i32) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        self.state.reservations(id).map(|Record { key, value }| (key, value)).collect()
    }

    /// The subjects and contexts that have a config or a mode.
    pub fn scopes(&self) -> impl Iterator<Item = &String> {
        self.state.setting_keys().filter_map(|key| match key {
            Key::Config(scope) | Key::Mode(scope) => Some(scope),
            _ => None,
        })
    }

    /// Handles a request and applies its change. Returns the status and the body.
    pub fn respond(
        &mut self,
        method: &str,
        target: &str,
        body: String,
        is_late: IsLate<'_>,
    ) -> (u16, Vec<u8>) {
        let result = Request::new(method, target, body.into()).and_then(|request| {
            let reply = self.call(&request, is_late).handle()?;
            if request.is_dry_run {
                return Ok((200, reply.body));
            }
            for record in reply.change.into_iter().flat_map(|change| change.records) {
                self.replay(&record.key, &record.value.unwrap_or_default(), 0)
                    .map_err(|cause| error!(Internal, "{cause}"))?;
            }
            Ok((200, reply.body))
        });
        result.unwrap_or_else(|Error { code, message, .. }| {
            (code.status(), to_json(&json!({"error_code": code as u16, "message": message})))
        })
    }

    /// Parses a version with its references, and returns the text that a registration would store.
    pub fn reprint(
        &self,
        subject: &str,
        version: i32,
        is_late: IsLate<'_>,
    ) -> Result<String, String> {
        let slot = Slot::new(subject, version);
        let version = self.state.get(&slot).ok_or_else(|| format!("{slot} does not exist"))?;
        let text = Request::new("GET", "", bytes::Bytes::new()).and_then(|request| {
            let schema = resolve::parse_stored(&self.call(&request, is_late), version)?;
            Ok(schema.print(Form::Canonical, is_late)?)
        });
        text.map_err(|error| error.message)
    }

    fn call<'a>(&'a self, request: &'a Request, is_late: IsLate<'a>) -> Call<'a> {
        Call {
            state: &self.state,
            request,
            principal: "",
            is_allowed: &|_, _| true,
            is_denied: &|_, _| false,
            is_late,
            cluster_id: "",
            state_bytes_max: usize::MAX,
            options: Options {
                default_level: &self.default_level,
                is_legacy: false,
                register_operation: Operation::Write,
                may_parse: true,
                skipped_id: 0,
            },
        }
    }
}
