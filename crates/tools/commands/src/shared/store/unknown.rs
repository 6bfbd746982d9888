//! The facts that a recovery command relies on and may fail to establish. Each fails the command, unless the operator
//! accepts it by name. `docs/reference/remote-restore.md` lists the evidence for each.

use std::fmt::Display;

use clap::ValueEnum;

use crate::failure::{Outcome, failed};
use crate::shared::messages::warn;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Unknown {
    Appends,
    BrokerAddress,
    BrokerStore,
    Catalog,
    Conditions,
    FencedBroker,
    Identity,
    KeyPrefix,
    LogStart,
    Owner,
    SkippedTopics,
    Store,
}

/// The unknowns that the operator accepts.
#[derive(Debug, clap::Args)]
pub(crate) struct Accepted {
    /// Continue although the check NAME is inconclusive; the error message gives the
    /// name; may be repeated
    #[arg(long = "accept-unknown", value_name = "NAME", value_delimiter = ',')]
    unknowns: Vec<Unknown>,
}

impl Accepted {
    pub(crate) fn includes(&self, unknown: Unknown) -> bool {
        self.unknowns.contains(&unknown)
    }

    /// Returns the problem to report, or only warns of an accepted one. `remedy` says how to supply the evidence.
    pub(crate) fn problem(
        &self,
        unknown: Unknown,
        finding: impl Display,
        remedy: &str,
    ) -> Option<String> {
        if self.includes(unknown) {
            warn(&finding.to_string());
            return None;
        }
        let name = unknown.to_possible_value().unwrap_or_default();
        let condition = if unknown == Unknown::BrokerAddress {
            " if both addresses lead to one store"
        } else {
            ""
        };
        Some(format!("{finding}; {remedy}, or add --accept-unknown {}{condition}", name.get_name()))
    }

    /// Like [`Self::problem`], for a command that must not begin without the evidence.
    pub(crate) fn require(&self, unknown: Unknown, finding: impl Display, remedy: &str) -> Outcome {
        self.problem(unknown, finding, remedy)
            .map_or(Ok(()), |problem| Err(failed(format_args!("nothing was restored: {problem}"))))
    }
}
