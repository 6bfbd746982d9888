//! Connects the node to the web console. `enabled` and `disabled` have the same items, and the feature `console`
//! selects one of them.

#[cfg(not(feature = "console"))]
mod disabled;
#[cfg(feature = "console")]
mod enabled;
#[cfg(feature = "console")]
mod socket_owner;

#[cfg(not(feature = "console"))]
pub(crate) use disabled::{Console, ConsoleHost, History, check_settings};
#[cfg(feature = "console")]
pub(crate) use enabled::{Console, ConsoleHost, History, check_settings};

/// What the log says about the console.
pub(crate) struct ConsoleNotice {
    pub(crate) text: String,
    /// Whether the text has the token or its file. It is then logged at every level.
    pub(crate) is_needed_to_log_in: bool,
}
