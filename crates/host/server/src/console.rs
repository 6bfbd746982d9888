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
