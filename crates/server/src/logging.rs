//! The process log: one line per event, on standard output.

pub(crate) mod audit;
mod fields;

use std::io::IsTerminal;
use std::sync::OnceLock;

use ottla_config::{BrokerConfig, keys, log_directives};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use self::fields::EscapedFields;

/// The filter of the log that this process writes; `None` until [`init`] started it.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Starts the log as `ottla.log.level` and `ottla.log.format` say. Without effect if the process
/// has one already.
pub(crate) fn init(config: &BrokerConfig) {
    let filter = filter(config.get(keys::OTTLA_LOG_LEVEL));
    let filter = filter.unwrap_or_else(|_| Targets::new().with_default(LevelFilter::INFO));
    let layer = tracing_subscriber::fmt::layer();
    // A line that cannot be written, because the terminal is gone, must not end the node.
    let layer = layer.log_internal_errors(false);
    let layer = match config.get(keys::OTTLA_LOG_FORMAT) {
        "json" => layer.json().flatten_event(true).boxed(),
        _ => layer.with_ansi(has_colours()).with_target(false).fmt_fields(EscapedFields).boxed(),
    };
    let (filter, handle) = reload::Layer::new(filter);
    let started = tracing_subscriber::registry().with(layer.with_filter(filter)).try_init();
    if started.is_ok() {
        // Set once: starting a second log is an error above.
        let _first = FILTER.set(handle);
    }
}

/// What the levels of a configuration let through.
fn filter(levels: &str) -> Result<Targets, String> {
    let directives = log_directives(levels).ok_or("unknown log level")?;
    directives.parse::<Targets>().map_err(|error| error.to_string())
}

/// In a terminal that shows them, unless <https://no-color.org> is asked for.
fn has_colours() -> bool {
    let is = |name: &str, wanted: fn(&std::ffi::OsStr) -> bool| {
        std::env::var_os(name).is_some_and(|value| wanted(&value))
    };
    let disabled = is("NO_COLOR", |value| !value.is_empty()) || is("TERM", |value| value == "dumb");
    std::io::stdout().is_terminal() && !disabled
}

/// Changes the levels, as a client asked for.
pub(crate) fn set_levels(directives: &str) {
    let filter = match filter(directives) {
        Ok(filter) => filter,
        Err(error) => {
            return tracing::warn!("failed to set the log levels {directives:?}: {error}");
        }
    };
    if let Some(Err(error)) = FILTER.get().map(|handle| handle.reload(filter)) {
        tracing::warn!("failed to set the log levels {directives:?}: {error}");
    }
}
