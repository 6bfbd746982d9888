//! Merges a tool's client configuration from its files and options. Every tool reads all of these sources.

use std::path::Path;

use super::options::Options;
use crate::client::admin::offsets::IsolationLevel;
use crate::failure::{Failure, Outcome};
use crate::properties::Properties;

/// Options that name a properties file, older names first.
const FILES: [&str; 5] =
    ["admin.config", "consumer.config", "consumer-config", "producer.config", "command-config"];
/// Options that set one `name=value` property.
const PAIRS: [&str; 4] =
    ["producer-props", "consumer-property", "producer-property", "command-property"];

impl Options {
    /// The client properties. They are cached, because a file may be a pipe that can be read only once.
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

    /// Reads the properties file named by option `file`, then applies the `name=value` options in `pairs`.
    pub(super) fn properties(&self, file: &str, pairs: &[&str]) -> Outcome<Properties> {
        let file = self.value(file).map(|path| Properties::read(Path::new(path)));
        let mut all = file.transpose()?.unwrap_or_default();
        all.extend(self.pairs(pairs));
        Ok(all)
    }
}

/// Parses the producer's `acks`, which is `all` by default.
pub(super) fn acks(value: Option<&str>) -> Outcome<i16> {
    match value.unwrap_or("all") {
        "all" | "-1" => Ok(-1),
        "1" => Ok(1),
        "0" => Ok(0),
        other => Err(Failure::Usage(format!("Invalid value {other} for configuration acks"))),
    }
}

/// Parses the consumer's `isolation.level`.
pub(super) fn isolation_level(value: Option<&str>) -> Result<IsolationLevel, String> {
    match value {
        None | Some("read_uncommitted") => Ok(IsolationLevel::ReadUncommitted),
        Some("read_committed") => Ok(IsolationLevel::ReadCommitted),
        Some(other) => Err(format!("isolation level {other} is not known")),
    }
}
