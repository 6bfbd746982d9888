//! Handles BrokerHeartbeat requests. A heartbeat can fence or unfence a broker, advance its
//! controlled shutdown, and report failed or cordoned log directories.
//!
//! Broker states change as in Kafka's `BrokerHeartbeatManager`.

use crate::wall_clocks::WallClock;
use ottla_protocol::ids::{BrokerId, Now, Offset};
use ottla_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationChangeRecord,
};
use ottla_protocol::private_tags::PrivateField;
use ottla_protocol::{ErrorCode, Uuid};

use super::isr_updates::{self, elect_on_unfence, remove_broker, remove_failed_directories};
use super::{Env, Run};
use crate::disk_report::DiskReport;
use crate::early_fencing::Guards;
use crate::image::BrokerRegistration;
use crate::record::VersionedRecord;
use crate::unreadable_replicas::UnreadableReplicas;

/// The value of a BrokerRegistrationChangeRecord's `fenced` field that unfences the broker.
const UNFENCE: i8 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Fenced,
    Unfenced,
    /// The broker is shutting down, and the controller is moving its partition leaderships to other
    /// brokers.
    ControlledShutdown,
    /// The broker is fenced and may exit.
    ShutdownNow,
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
        env.heartbeats.touch(id, broker.epoch, env.ctx.now.monotonic, offset);
        env.disks.receive(self, env.ctx.next_offset, env.ctx.now.monotonic);
        env.read_failures.receive(self, env.ctx.now.monotonic);
        let next = next_state(self, broker, env);
        let mut records = records(self, broker, next, env);
        env.recovery.receive(image, self);
        records.extend(isr_updates::elect_recovered(env, id, &records));
        // Other records may change the same partitions, so the elections then wait for the next heartbeat.
        if records.is_empty() && next == State::Unfenced {
            records = super::unreadable_leaders::replace(env, id);
        }
        let last_offset = env.ctx.next_offset.plus(i64::try_from(records.len()).unwrap_or(0) - 1);
        env.heartbeats.await_commit(id, last_offset);
        if next == State::ControlledShutdown {
            let is_handover = !broker.in_controlled_shutdown || image.has_leaderships(id);
            env.heartbeats.hold_shutdown(id, last_offset, is_handover);
        }
        let mut response = BrokerHeartbeatResponse {
            // A broker is caught up once it has reached its own registration in the metadata log.
            // The broker epoch is the offset of the batch that holds that registration.
            is_caught_up: self.current_metadata_offset >= broker.epoch,
            is_fenced: matches!(next, State::Fenced | State::ShutdownNow),
            should_shut_down: next == State::ShutdownNow,
            ..Default::default()
        };
        env.healer.on_heartbeat(self, &mut response);
        env.detector.on_heartbeat(image, self, &mut response, env.ctx.now.monotonic);
        DiskReport::acknowledge(self, &mut response);
        if UnreadableReplicas::is_in(&self.unknown_tagged_fields) {
            UnreadableReplicas::attach_empty(&mut response.unknown_tagged_fields);
        }
        if let Some(majority) = compare_clocks(self, env) {
            majority.attach(&mut response.unknown_tagged_fields);
        }
        (records, response)
    }
}

/// Records the broker's wall clock and the controller's. Returns the majority's time, if the broker can use it.
fn compare_clocks(request: &BrokerHeartbeatRequest, env: &mut Env<'_, '_>) -> Option<WallClock> {
    let WallClock(wall) = WallClock::read(&request.unknown_tagged_fields)?;
    let now = env.ctx.now;
    env.clocks.record(BrokerId(request.broker_id), Now { wall, ..now });
    env.clocks.record(env.config.node_id, now);
    env.clocks.majority(env.image.broker_count(), now.monotonic)
}

fn current_state(broker: &BrokerRegistration) -> State {
    match (broker.fenced, broker.in_controlled_shutdown) {
        (true, _) => State::Fenced,
        (false, true) => State::ControlledShutdown,
        (false, false) => State::Unfenced,
    }
}

fn next_state(
    request: &BrokerHeartbeatRequest,
    broker: &BrokerRegistration,
    env: &Env<'_, '_>,
) -> State {
    let must_be_fenced = request.want_fence || is_fenced_for_disks(broker, env);
    match current_state(broker) {
        State::Fenced | State::ShutdownNow => {
            if request.want_shut_down {
                return State::ShutdownNow;
            }
            let is_caught_up = request.current_metadata_offset >= broker.epoch;
            if is_caught_up && !must_be_fenced { State::Unfenced } else { State::Fenced }
        }
        State::Unfenced => {
            if !request.want_shut_down {
                return if must_be_fenced { State::Fenced } else { State::Unfenced };
            }
            if request.want_fence {
                return State::ShutdownNow;
            }
            // If this broker shares its process with the active controller, both exit together. The
            // shutdown must then wait until the other brokers have fetched the records that remove
            // this broker from the ISRs.
            let must_wait =
                broker.id == env.config.node_id && env.image.has_active_broker_besides(broker.id);
            if must_wait || env.image.has_leaderships(broker.id) {
                State::ControlledShutdown
            } else {
                State::ShutdownNow
            }
        }
        State::ControlledShutdown => {
            let done = !env.image.has_leaderships(broker.id)
                && env.heartbeats.may_shut_down(broker.id, env.image, |id| {
                    // The shutdown awaits only active brokers.
                    let is_fenced = false;
                    env.disks.is_blocked(id, is_fenced, env.ctx.now.monotonic)
                });
            if done { State::ShutdownNow } else { State::ControlledShutdown }
        }
    }
}

/// Whether a broker's disks block it, and the guards allow its fencing. Such a broker returns as soon as
/// either no longer holds, unless its metadata is stale: it would never learn of its leaderships.
fn is_fenced_for_disks(broker: &BrokerRegistration, env: &Env<'_, '_>) -> bool {
    // A new controller changes nothing until it knows the state of the other brokers' disks.
    let is_in_contact = |id| broker.fenced || env.heartbeats.has_contacted(id);
    let guards = Guards { image: env.image, config: env.config, disks: env.disks };
    let id = broker.id;
    let now = env.ctx.now.monotonic;
    // A broker that only has stale metadata still serves its partitions.
    let is_replaceable = || {
        guards.check(id, is_in_contact, 0).is_ok()
            && (!env.disks.may_serve(id) || guards.is_dispensable(id))
    };
    let is_too_stale_to_return = broker.fenced && env.disks.lags(id);
    env.disks.is_blocked(id, broker.fenced, now) && (is_too_stale_to_return || is_replaceable())
}

/// Builds the records that move a broker to the state `next`, in the same order as Kafka. Partition
/// changes come before a fencing record, but after an unfencing record. Log directory changes come
/// last.
fn records(
    request: &BrokerHeartbeatRequest,
    broker: &BrokerRegistration,
    next: State,
    env: &Env<'_, '_>,
) -> Vec<VersionedRecord> {
    let mut records = Vec::new();
    match (current_state(broker), next) {
        (State::Fenced, State::Unfenced) => {
            records.push(change(broker, |record| record.fenced = UNFENCE));
            records.append(&mut elect_on_unfence(env, broker.id));
        }
        (State::Unfenced | State::ControlledShutdown, State::Fenced | State::ShutdownNow) => {
            records = remove_broker(env, broker.id);
            records.push(isr_updates::fence_record(broker));
        }
        (State::Unfenced, State::ControlledShutdown) => {
            records.push(change(broker, |record| record.in_controlled_shutdown = 1));
            records.append(&mut remove_broker(env, broker.id));
        }
        // A delayed heartbeat has unfenced the stopping broker, which was then elected again.
        (State::ControlledShutdown, State::ControlledShutdown)
            if env.image.has_leaderships(broker.id) =>
        {
            records = remove_broker(env, broker.id);
        }
        _ => {}
    }
    let version = env.image.metadata_version();
    // If this heartbeat unfences the broker, handle its failed log directories in the next
    // heartbeat. Otherwise, one batch could change the same partition twice.
    let is_unfencing = current_state(broker) == State::Fenced && next == State::Unfenced;
    let handles_failed_dirs = version.has_directories() && !is_unfencing;
    let log_dirs = if handles_failed_dirs { online_dirs(request, broker) } else { None };
    if log_dirs.is_some() && records.is_empty() {
        records.append(&mut remove_failed_directories(env, broker.id, &request.offline_log_dirs));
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

/// Builds a BrokerRegistrationChangeRecord, whose fields `set` fills in. Uses the lowest record
/// version that can encode those fields.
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

/// Returns the log directories that are still online, if the heartbeat reports a newly failed
/// directory. Returns `None` if all directories have failed, because the broker then shuts down.
fn online_dirs(request: &BrokerHeartbeatRequest, broker: &BrokerRegistration) -> Option<Vec<Uuid>> {
    let online = |dir: &&Uuid| !request.offline_log_dirs.contains(dir);
    let left: Vec<Uuid> = broker.log_dirs.iter().filter(online).copied().collect();
    (!left.is_empty() && left.len() < broker.log_dirs.len()).then_some(left)
}
