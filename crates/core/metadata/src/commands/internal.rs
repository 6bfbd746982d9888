//! The controller's internal commands: activation, and the periodic tasks that Kafka registers in
//! `QuorumController`.

use crate::replication_defaults::MIN_ISR;
use ottla_protocol::messages as m;

use super::{Env, isr_updates, tokens};
use crate::bootstrap;
use crate::command::{ControllerCommand, ControllerResponse};
use crate::early_fencing::Guards;
use crate::record::VersionedRecord;

/// Runs a command that the controller itself has scheduled.
pub(crate) fn run_internal(
    command: ControllerCommand,
    env: &mut Env<'_, '_>,
) -> (Vec<VersionedRecord>, ControllerResponse) {
    let records = match command {
        ControllerCommand::Activate => activate(env),
        ControllerCommand::NoOp => vec![VersionedRecord::v0(m::NoOpRecord::default())],
        ControllerCommand::FenceStale => fence_stale(env),
        ControllerCommand::ExpireTokens => tokens::remove_expired(env),
        _ => Vec::new(),
    };
    (records, ControllerResponse::Done)
}

/// Aborts any metadata transaction that the previous controller left open. Also writes the
/// bootstrap records if the cluster has no finalized feature levels yet.
fn activate(env: &Env<'_, '_>) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    if env.in_transaction {
        records.push(bootstrap::abort_transaction("the active controller changed"));
    }
    if env.visible.features().next().is_none() {
        let is_set = env.config.broker.is_set(MIN_ISR);
        let min_isr = is_set.then_some(env.config.min_insync_replicas);
        records.extend(bootstrap::initial_records(env.bootstrap, min_isr));
    }
    records
}

fn fence_stale(env: &mut Env<'_, '_>) -> Vec<VersionedRecord> {
    let stale = env.heartbeats.stale(env.image, env.ctx.now.monotonic, env.config.session_timeout);
    let guards = Guards { image: env.image, config: env.config, disks: env.disks };
    // Fence only one broker per command. If several brokers have failed, the next command then sees
    // this broker as fenced, and does not elect it as a leader.
    let id =
        stale.first().copied().or_else(|| env.detector.take_verdict(guards, env.ctx.now.monotonic));
    let Some(broker) = id.and_then(|id| env.image.broker(id)).filter(|broker| !broker.fenced)
    else {
        return Vec::new();
    };
    let mut records = isr_updates::remove_broker(env, broker.id);
    records.push(isr_updates::fence_record(broker));
    records
}
