//! Sends a change to the registry, or shows what it would do.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_schema::records::{Client, Source as _};
use serde_json::{Value, json};

use super::inventory::Inventory;
use super::rest::{Remote, Rest};
use crate::failure::{Outcome, failed};
use crate::io::output::{Out, cell};
use crate::shared::messages::warn;
use crate::shared::registry::connection::{call, check_status};

/// Ottla's registry handles a request below this path without its change. Other registries lack the path.
const DRY_RUN_PATH: &str = "ottla/dry-run";

#[derive(Debug, clap::Args)]
pub(super) struct DryRun {
    /// Validate the change and show it, without applying it
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// A request that changes the registry.
pub(super) struct Change<'a> {
    pub(super) method: &'a str,
    pub(super) path: String,
    pub(super) body: Value,
    /// The subject or context whose settings apply; empty for the default context.
    pub(super) scope: &'a str,
}

/// The result of a dry run.
pub(super) struct Preview {
    /// The change that the registry would make; `null` for nothing.
    change: Value,
    /// The response that the registry would send.
    pub(super) response: Value,
}

impl Change<'_> {
    pub(super) fn apply(&self, client: &Client) -> Outcome<Value> {
        call(client, self.method, &self.path, &self.body)
    }

    /// Fails as [`Self::apply`] would, but changes nothing.
    pub(super) fn preview(&self, client: Client, timeout: Duration) -> Outcome<Preview> {
        let path = format!("{DRY_RUN_PATH}/{}", self.path);
        let probed = client.send("GET", DRY_RUN_PATH, "");
        let lacks_dry_runs = probed.is_ok_and(|(status, _)| matches!(status.as_u16(), 404 | 405));
        let result = if !lacks_dry_runs {
            call(&client, self.method, &path, &self.body)?
        } else if client.context().is_some() {
            return Err(failed(
                "this registry has no dry runs, and a context in its URL prevents an in-memory copy; remove \
                 /contexts/ from the URL, and write the subject as :.CONTEXT:SUBJECT",
            ));
        } else {
            let mut remote = Remote::selected(client, timeout);
            let inventory = Inventory::read(&mut remote, BTreeSet::from([self.scope.to_owned()]))?;
            warn(
                "this registry has no dry runs, so an in-memory copy checks the change by Ottla's rules; the \
                 permissions are not checked, and a new id may differ",
            );
            let response = inventory.to_registry().send(self.method, &path, &self.body)?;
            check_status(response.status, response.body)?
        };
        let field = |name| {
            let missing = || {
                failed("the server did not describe the change; check that it is a schema registry")
            };
            result.get(name).cloned().ok_or_else(missing)
        };
        Ok(Preview { change: field("change")?, response: field("response")? })
    }
}

impl Preview {
    /// The registry's description of the change.
    pub(super) fn detail(&self) -> String {
        cell(self.change.get("detail"))
    }

    pub(super) fn is_change(&self) -> bool {
        !self.change.is_null()
    }

    pub(super) fn print(&self, plan: &str, out: &mut Out) -> Outcome {
        let report = json!({"dry_run": true, "change": self.change, "response": self.response});
        out.report(&report, || format!("{plan} Nothing was changed."))
    }
}
