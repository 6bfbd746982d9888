//! Stops a command before a change whose losses the user has not accepted.

use super::messages::warn;
use crate::client::Cluster;
use crate::client::admin::configs::{AlterConfigOp, ConfigResource};
use crate::client::admin::plan::{Change, Loss, LossKind, stopped_writes};
use crate::client::text::shell_word;
use crate::failure::{Outcome, failed};

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct Consent {
    /// Accept a loss of records, state or access that the command would otherwise only describe
    #[arg(long)]
    allow_loss: bool,
}

/// A consent for a command that runs again and again.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct LapsingConsent {
    /// Accept the loss from replacing this current value, such as retention.ms=-1 or partitions=3; may be repeated
    #[arg(long, value_name = "KEY=OLD_VALUE")]
    replaces: Vec<String>,
}

impl Consent {
    /// For an option that itself names the loss.
    pub(crate) const GIVEN: Self = Self { allow_loss: true };

    /// Fails if the changes have an unnamed loss without consent. Otherwise it prints what is lost.
    pub(crate) async fn check(self, cluster: &Cluster, changes: &[Change<'_>]) -> Outcome {
        self.check_with(&LapsingConsent::default(), cluster, changes).await
    }

    pub(crate) async fn check_with(
        self,
        lapsing: &LapsingConsent,
        cluster: &Cluster,
        changes: &[Change<'_>],
    ) -> Outcome {
        let mut losses = losses(cluster, changes).await;
        losses.retain(|loss| loss.kind != LossKind::Later);
        let unaccepted =
            losses.iter().filter(|it| it.kind == LossKind::Unnamed && !lapsing.covers(it));
        let unaccepted = Vec::from_iter(unaccepted.map(|loss| loss.message.as_str()));
        if !self.allow_loss && !unaccepted.is_empty() {
            return Err(failed(format_args!(
                "nothing was changed in {}: {}; to accept that, add --allow-loss",
                name(cluster),
                unaccepted.join("; ")
            )));
        }
        for loss in losses {
            warn(&format!("in {}: {}", name(cluster), loss.message));
        }
        Ok(())
    }
}

impl LapsingConsent {
    /// Describes each loss, also a named one, that this consent does not cover. Nobody watches a provisioning line,
    /// and it may undo what an operator has changed since it was written.
    pub(crate) async fn uncovered(&self, cluster: &Cluster, changes: &[Change<'_>]) -> Vec<String> {
        let describe = |loss: &Loss| match &loss.replaced {
            Some(old) => {
                format!("{}; to accept that once, add --replaces {}", loss.message, shell_word(old))
            }
            None => loss.message.clone(),
        };
        let needs_consent = |loss: &&Loss| loss.kind != LossKind::Intended && !self.covers(loss);
        losses(cluster, changes).await.iter().filter(needs_consent).map(describe).collect()
    }

    fn covers(&self, loss: &Loss) -> bool {
        loss.replaced.as_ref().is_some_and(|old| self.replaces.contains(old))
    }
}

async fn losses(cluster: &Cluster, changes: &[Change<'_>]) -> Vec<Loss> {
    let mut losses = Vec::new();
    for change in changes {
        losses.extend(cluster.losses(*change).await);
    }
    losses
}

/// Names the cluster, so that the user of a destructive command sees a wrong selection.
pub(crate) fn announce(cluster: &Cluster) {
    warn(&format!("connected to {}", name(cluster)));
}

/// The cluster's id, and the address of one of its brokers.
pub(crate) fn name(cluster: &Cluster) -> String {
    let address = cluster.nodes.values().next().map(ToString::to_string).unwrap_or_default();
    format!("cluster {} at {address}", cluster.id.as_deref().unwrap_or("without an id"))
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
