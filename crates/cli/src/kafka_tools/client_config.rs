//! What the client of a tool is told, by files and by options: every tool reads all of it.

use std::path::Path;

use super::options::Options;
use crate::failure::Outcome;
use crate::properties::Properties;

/// Options that name a file of properties, older names first.
const FILES: [&str; 4] = ["admin.config", "consumer.config", "producer.config", "command-config"];
/// Options that hold single properties, `name=value`.
const PAIRS: [&str; 4] =
    ["producer-props", "consumer-property", "producer-property", "command-property"];

impl Options {
    /// The properties of the tool's client. Files are read once: they may be pipes.
    pub(super) fn client(&self) -> Outcome<&Properties> {
        if let Some(known) = self.client.get() {
            return Ok(known);
        }
        let mut all = Properties::default();
        for path in FILES.iter().filter_map(|name| self.value(name)) {
            all.extend(Properties::read(Path::new(path))?);
        }
        all.extend(self.pairs(&PAIRS));
        let all = all.resolved()?;
        Ok(self.client.get_or_init(|| all))
    }
}
