//! BrokerHeartbeat: unfencing, fencing, controlled shutdown, failed and cordoned directories.
//!
//! The state transitions are those of Kafka's `BrokerHeartbeatManager`.

use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationChangeRecord,
};
use ottla_protocol::{ErrorCode, Uuid};

use super::shutdown::{self, partitions_in, partitions_with, partitions_without};
use super::{Env, Run};
use crate::image::BrokerRegistration;
use crate::record::VersionedRecord;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Fenced,
    Unfenced,
    /// The broker is handing over its leaderships.
    Leaving,
    /// The broker is fenced and may exit.
    Gone,
}

impl Run for BrokerHeartbeatRequest {
    type Response = BrokerHeartbeatResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, BrokerHeartbeatResponse) {
        let image = env.image;
        let id = BrokerId(self.broker_id);
        let Some(broker) = image.broker(id).filter(|broker| broker.epoch == self.broker_epoch)
        else {
            let error_code = ErrorCode::StaleBrokerEpoch.code();
            let response =
                BrokerHeartbeatResponse { error_code, is_fenced: true, ..Default::default() };
            return (Vec::new(), response);
        };
        let offset = Offset(self.current_metadata_offset);
        env.beats.touch(id, broker.epoch, env.ctx.now.monotonic, offset);
        let next = next_state(self, broker, env);
        let mut records = records(self, broker, next, env);
        env.recovery.receive(image, self, env.ctx.now.monotonic);
        records.extend(shutdown::recovered_partitions(env, id, &records));
        if next == State::Leaving {
            env.beats.leaves(id, env.ctx.next_offset);
        }
        let mut response = BrokerHeartbeatResponse {
            // The broker epoch is the offset of the batch that holds the registration record.
            is_caught_up: self.current_metadata_offset >= broker.epoch,
            is_fenced: matches!(next, State::Fenced | State::Gone),
            should_shut_down: next == State::Gone,
            ..Default::default()
        };
        env.healer.on_heartbeat(self, &mut response);
        env.detector.on_heartbeat(image, self, &mut response, env.ctx.now.monotonic);
        (records, response)
    }
}

fn current_state(broker: &BrokerRegistration) -> State {
    match (broker.fenced, broker.in_controlled_shutdown) {
        (true, _) => State::Fenced,
        (false, true) => State::Leaving,
        (false, false) => State::Unfenced,
    }
}

fn next_state(
    request: &BrokerHeartbeatRequest,
    broker: &BrokerRegistration,
    env: &Env<'_, '_>,
) -> State {
    let leaves = request.want_shut_down;
    match current_state(broker) {
        State::Fenced | State::Gone if leaves => State::Gone,
        State::Fenced | State::Gone => {
            let caught_up = request.current_metadata_offset >= broker.epoch;
            if caught_up && !request.want_fence { State::Unfenced } else { State::Fenced }
        }
        State::Unfenced if leaves && !request.want_fence => {
            if env.image.has_leaderships(broker.id) { State::Leaving } else { State::Gone }
        }
        State::Unfenced if leaves => State::Gone,
        State::Unfenced if request.want_fence => State::Fenced,
        State::Unfenced => State::Unfenced,
        State::Leaving => {
            let done =
                !env.image.has_leaderships(broker.id) && env.beats.may_leave(broker.id, env.image);
            if done { State::Gone } else { State::Leaving }
        }
    }
}

/// Builds the records of a state transition in Kafka's order: partition changes precede fencing but
/// follow unfencing, and log directory changes come last.
fn records(
    request: &BrokerHeartbeatRequest,
    broker: &BrokerRegistration,
    next: State,
    env: &Env<'_, '_>,
) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    match (current_state(broker), next) {
        (State::Fenced, State::Unfenced) => {
            records.push(change(broker, |record| record.fenced = -1));
            records.append(&mut partitions_with(env, broker.id));
        }
        (State::Unfenced | State::Leaving, State::Fenced | State::Gone) => {
            records = partitions_without(env, broker.id);
            records.push(shutdown::fence_record(broker));
        }
        (State::Unfenced, State::Leaving) => {
            records.push(change(broker, |record| record.in_controlled_shutdown = 1));
            records.append(&mut partitions_without(env, broker.id));
        }
        _ => {}
    }
    let version = env.image.metadata_version();
    let log_dirs = online_dirs(request, broker).filter(|_| version.has_directories());
    // A broker that is being unfenced keeps its failed directories until its next heartbeat, so
    // that no partition changes twice in one batch.
    let is_let_in = (current_state(broker), next) == (State::Fenced, State::Unfenced);
    let log_dirs = log_dirs.filter(|_| !is_let_in);
    if log_dirs.is_some() && current_state(broker) == next {
        records.append(&mut partitions_in(env, broker.id, &request.offline_log_dirs));
    }
    let cordoned = request
        .cordoned_log_dirs
        .clone()
        .filter(|dirs| version.has_cordoned_dirs() && broker.cordoned_dirs.as_ref() != Some(dirs));
    if log_dirs.is_some() || cordoned.is_some() {
        records.push(change(broker, |record| {
            record.log_dirs = log_dirs.unwrap_or_default();
            record.cordoned_log_dirs = cordoned;
        }));
    }
    records
}

/// Builds a BrokerRegistrationChangeRecord in the lowest version that has the fields in use.
fn change(
    broker: &BrokerRegistration,
    set: impl FnOnce(&mut BrokerRegistrationChangeRecord),
) -> VersionedRecord {
    let mut record = BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        ..Default::default()
    };
    set(&mut record);
    let version = match &record {
        record if record.cordoned_log_dirs.is_some() => 3,
        record if !record.log_dirs.is_empty() => 2,
        record if record.in_controlled_shutdown != 0 => 1,
        _ => 0,
    };
    VersionedRecord::new(record, version)
}

/// The remaining online directories, if the heartbeat reports a newly failed one. Returns `None` if
/// all have failed, because the broker then shuts itself down.
fn online_dirs(request: &BrokerHeartbeatRequest, broker: &BrokerRegistration) -> Option<Vec<Uuid>> {
    let online = |dir: &&Uuid| !request.offline_log_dirs.contains(dir);
    let left: Vec<Uuid> = broker.log_dirs.iter().filter(online).copied().collect();
    (!left.is_empty() && left.len() < broker.log_dirs.len()).then_some(left)
}
