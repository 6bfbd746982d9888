//! UnregisterBroker, like Kafka's `ReplicationControlManager.unregisterBroker`. The broker may
//! still be running, and may register again.

use ottla_protocol::ErrorCode;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::messages::{
    UnregisterBrokerRecord, UnregisterBrokerRequest, UnregisterBrokerResponse,
};

use super::isr_updates::remove_replicas;
use super::{Env, Run};
use crate::election::Departure;
use crate::record::VersionedRecord;

impl Run for UnregisterBrokerRequest {
    type Response = UnregisterBrokerResponse;

    fn run(&self, env: &mut Env<'_, '_>) -> (Vec<VersionedRecord>, UnregisterBrokerResponse) {
        let id = BrokerId(self.broker_id);
        let Some(broker) = env.image.broker(id) else {
            let message = format!("broker {id} is not registered");
            let response = UnregisterBrokerResponse {
                error_code: ErrorCode::BrokerIdNotRegistered.code(),
                error_message: Some(message.into()),
                ..Default::default()
            };
            return (Vec::new(), response);
        };
        let mut records = remove_replicas(env, env.image, id, |_, _| Some(Departure::Unclean));
        records.push(VersionedRecord::v0(UnregisterBrokerRecord {
            broker_id: id.0,
            broker_epoch: broker.epoch,
            ..Default::default()
        }));
        // This broker keeps its session, because the append may fail.
        env.heartbeats.prune(env.image);
        env.disks.forget(id);
        env.recovery.forget(id);
        (records, UnregisterBrokerResponse { error_message: None, ..Default::default() })
    }
}
