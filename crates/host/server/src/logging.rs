//! The process log: one line per event, on standard output or standard error.

pub(crate) mod audit;
mod capture;
mod fields;

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use ottla_config::{BrokerConfig, keys, log_directives};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

pub(crate) use self::capture::capture_warnings;
pub(crate) use self::fields::set_bootstrap_server;
use self::fields::{EscapedFields, EscapedJson};

/// The handle for changing log levels at runtime; unset until [`init`] installs the subscriber.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// The destination of the log.
#[derive(Clone, Copy)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// The target of the console's login link, which no log level suppresses.
pub(crate) const LOGIN_LINK: &str = "ottla_login_link";

/// Initializes logging to standard output from `ottla.log.level` and `ottla.log.format`. Does nothing if the
/// process already has a subscriber.
pub(crate) fn init(config: &BrokerConfig) {
    init_on(config, Stream::Stdout);
}

/// Like [`init`], on the given stream.
pub(crate) fn init_on(config: &BrokerConfig, stream: Stream) {
    let filter = filter(config.get(keys::OTTLA_LOG_LEVEL));
    let filter = filter.unwrap_or_else(|_| Targets::new().with_default(LevelFilter::INFO));
    let (writer, is_terminal) = match stream {
        Stream::Stdout => (BoxMakeWriter::new(io::stdout), io::stdout().is_terminal()),
        Stream::Stderr => (BoxMakeWriter::new(io::stderr), io::stderr().is_terminal()),
    };
    let layer = layer(config.get(keys::OTTLA_LOG_FORMAT), writer, is_terminal && allows_color());
    let (filter, handle) = reload::Layer::new(filter);
    let started = tracing_subscriber::registry().with(layer.with_filter(filter)).try_init();
    if started.is_ok() {
        // This runs at most once, because a second `try_init` fails.
        let _first = FILTER.set(handle);
    }
}

/// Returns the layer that writes events in the `format` of `ottla.log.format`.
fn layer(
    format: &str,
    writer: BoxMakeWriter,
    has_color: bool,
) -> Box<dyn Layer<Registry> + Send + Sync> {
    let layer = tracing_subscriber::fmt::layer::<Registry>().with_writer(writer);
    // A failed write, for example to a closed terminal, must not stop the node.
    let layer = layer.log_internal_errors(false);
    match format {
        "json" => layer.json().flatten_event(true).map_writer(EscapedJson).boxed(),
        _ => layer.with_ansi(has_color).with_target(false).fmt_fields(EscapedFields).boxed(),
    }
}

/// Parses log levels in the syntax of `ottla.log.level`.
fn filter(levels: &str) -> Result<Targets, String> {
    let directives = log_directives(levels).ok_or("unknown log level")?;
    let targets = directives.parse::<Targets>().map_err(|error| error.to_string())?;
    Ok(targets.with_target(LOGIN_LINK, LevelFilter::INFO))
}

/// Whether the environment allows color: not on a dumb terminal or with `NO_COLOR` (<https://no-color.org>).
fn allows_color() -> bool {
    let is = |name: &str, wanted: fn(&std::ffi::OsStr) -> bool| {
        std::env::var_os(name).is_some_and(|value| wanted(&value))
    };
    let disabled = is("NO_COLOR", |value| !value.is_empty()) || is("TERM", |value| value == "dumb");
    !disabled
}

/// Discards all further events.
pub(crate) fn disable() {
    if let Some(handle) = FILTER.get() {
        // This fails only if the subscriber is gone or has panicked.
        let _ = handle.reload(Targets::new());
    }
}

/// Applies a dynamic change of the log levels.
pub(crate) fn set_levels(directives: &str) {
    let reload = |filter| match FILTER.get() {
        Some(handle) => handle.reload(filter).map_err(|error| error.to_string()),
        None => Ok(()),
    };
    if let Err(error) = filter(directives).and_then(reload) {
        tracing::warn!("failed to set the log levels {directives:?}: {error}");
    }
}
