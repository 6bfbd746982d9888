//! Stops a command before a change whose losses the user has not accepted.

use super::messages::warn;
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::plan::{Change, stopped_writes};
use crate::failure::{Outcome, failed};

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Consent {
    /// Accept a loss of records or state that the command would otherwise only describe
    #[arg(long)]
    allow_loss: bool,
}

impl Consent {
    /// Fails if the changes lose something without consent. With consent, it prints the losses.
    pub(crate) async fn check(self, cluster: &Cluster, changes: &[Change<'_>]) -> Outcome {
        let mut losses = Vec::new();
        for change in changes {
            losses.extend(cluster.losses(*change).await);
        }
        if self.allow_loss || losses.is_empty() {
            losses.iter().for_each(|loss| warn(loss));
            return Ok(());
        }
        Err(failed(format_args!(
            "nothing was changed: {}; to accept that, add --allow-loss",
            losses.join("; ")
        )))
    }
}

/// Fails if the changes would put a partition below its min ISR.
pub(crate) async fn check_min_isr(
    cluster: &mut Cluster,
    resource: &ConfigResource,
    changes: &[AlterConfigOp],
) -> Outcome {
    match stopped_writes(cluster, resource, changes).await? {
        Some(harm) => {
            Err(failed(format_args!("{harm}; wait for the replicas, or add --allow-below-min-isr")))
        }
        None => Ok(()),
    }
}
