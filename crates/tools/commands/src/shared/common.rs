//! The global options of the native commands, and the connection that they select.

use std::time::Duration;

use super::servers::Servers;
use crate::client::{Cluster, Target};
use crate::failure::Outcome;
use crate::io::output::{Format, Out};
use crate::runtime::with_connection;

/// The options that all native commands share.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Common {
    #[command(flatten)]
    pub(crate) servers: Servers,
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT",
        help_heading = "Global options"
    )]
    pub(crate) output: Format,
    /// Timeout for each operation in milliseconds, including retries
    #[arg(
        long,
        global = true,
        default_value_t = 30_000,
        value_name = "MS",
        help_heading = "Global options"
    )]
    pub(crate) timeout_ms: u64,
}

impl Common {
    pub(crate) fn target(&self) -> Outcome<Target> {
        self.servers.select()?.target(self.timeout())
    }

    pub(crate) const fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

/// Connects, runs `work`, and flushes its output, even after a failure.
pub(crate) fn with_cluster(
    common: &Common,
    work: impl AsyncFnOnce(&mut Cluster, &mut Out) -> Outcome,
) -> Outcome {
    with_connection(common.target()?, Out::new(common.output), work)
}
