//! The private tagged fields of BrokerHeartbeat, as the controller and a broker's observer receive them.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use ottla_metadata::fast_failover::Observer;
use ottla_protocol::codec::UnknownTaggedField;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::BrokerHeartbeatResponse;

use crate::input::{Input, chunk};
use ottla_fixtures::controller::{Cluster, config, incarnation};

/// The tags of fast failover, log reports and disk reports.
const TAGS: [u32; 3] = [20_302, 20_300, 20_304];

/// The unit of the delay before a heartbeat.
const DELAY_MS: u64 = 100;

/// `delay, broker, tag, chunk`, repeated. The chunk is the field of both a request and a response.
pub fn heartbeat(data: &[u8]) {
    let mut input = Input::new(data);
    let (mut cluster, mut observer) = (three_brokers(), Observer::default());
    while !input.is_empty() {
        cluster.millis += u64::from(input.u8()) * DELAY_MS;
        let mut request = cluster.heartbeat(i32::from(input.u8() % 3) + 1);
        let tag = TAGS[usize::from(input.u8()) % TAGS.len()];
        let (data, now) = (Bytes::copy_from_slice(input.chunk()), cluster.now());

        request.unknown_tagged_fields.push(UnknownTaggedField { tag, data: data.clone() });
        cluster.run(request);
        cluster.controller.review_silent_brokers(Duration::ZERO, now);
        for command in cluster.controller.due_commands(now) {
            cluster.run(command);
        }

        let mut response = BrokerHeartbeatResponse::default();
        response.unknown_tagged_fields.push(UnknownTaggedField { tag, data });
        observer.on_response(&response, now.monotonic);
        for suspect in observer.tick(cluster.image(), BrokerId(1), now.monotonic) {
            observer.on_unreachable(suspect, now.monotonic);
        }
        observer.report(&mut cluster.heartbeat(1), now.monotonic);
    }
}

fn three_brokers() -> Cluster {
    let settings = [("ottla.fast.failover.enable", "true")];
    let broker =
        ottla_config::BrokerConfig::load(None, &settings).expect("valid settings").0.into();
    let mut cluster = Cluster::with(ottla_metadata::ControllerConfig { broker, ..config() });
    for id in 1..=3_u8 {
        cluster.start_broker(id.into(), incarnation(id.into()));
    }
    cluster.create("t", &[&[1, 2, 3]]);
    cluster
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let step = |head: [u8; 3], field: &[u8]| [&head[..], &chunk(field)].concat();
    let mut suspect = Vec::<u8>::new();
    suspect.put_i32(3);
    suspect.put_i64(three_brokers().heartbeat(3).broker_epoch);

    // Broker 3 sends one heartbeat. Brokers 1 and 2 then report it as unreachable until it is fenced.
    let mut fencing = step([0, 2, 0], &[0; 8]);
    for round in 0..10_u64 {
        let mut report = Vec::<u8>::new();
        report.put_u64(round * 5 * DELAY_MS * 1000);
        report.put_slice(&suspect);
        report.put_u32(2000);
        report.put_u8(0);
        fencing.extend(step([5, 0, 0], &report));
        fencing.extend(step([0, 1, 0], &report));
    }

    let mut assignment = Vec::<u8>::new();
    assignment.put_i32(2);
    assignment.put_u64(1);
    assignment.put_slice(&suspect);
    vec![fencing, step([5, 0, 0], &assignment).repeat(4), step([5, 0, 1], &[0; 36])]
}
