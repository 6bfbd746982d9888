//! Tests of the tombstones of tiered topics, and of creating a topic for a restore.

use ottla_fixtures::controller::{Cluster, config, incarnation};
use ottla_metadata::{ControllerConfig, RemoteTombstone, RestoredTopic};
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::{Uuid, messages as m};

fn cluster() -> Cluster {
    let settings = [("remote.log.storage.system.enable", "true")];
    let broker = ottla_config::BrokerConfig::load(None, &settings).unwrap().0.into();
    let mut cluster = Cluster::with(ControllerConfig { broker, ..config() });
    cluster.start_broker(1, incarnation(1));
    cluster
}

fn create(
    cluster: &mut Cluster,
    name: &str,
    state: &str,
    restored: Option<RestoredTopic>,
) -> Result<Uuid, i16> {
    let configs = [("remote.storage.enable", "true"), ("ottla.remote.restore", state)].map(
        |(name, value)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        },
    );
    let mut topic = CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.into(),
        ..Default::default()
    };
    restored.iter().for_each(|restored| restored.attach(&mut topic));
    let response: m::CreateTopicsResponse = cluster.request(m::CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 1,
        ..Default::default()
    });
    let topic = &response.topics[0];
    if topic.error_code == 0 { Ok(topic.topic_id) } else { Err(topic.error_code) }
}

fn delete(cluster: &mut Cluster, name: &str) {
    cluster.run(m::DeleteTopicsRequest {
        topic_names: vec![name.into()],
        timeout_ms: 1,
        ..Default::default()
    });
}

#[test]
fn only_deleting_or_disabling_a_tiered_topic_leaves_a_tombstone() {
    let mut cluster = cluster();
    let [a, b, c] = ["a", "b", "c"].map(|name| create(&mut cluster, name, "none", None).unwrap());
    cluster.create("untiered", &[&[1]]);
    let consent = AlterableConfig {
        name: "remote.log.delete.on.disable".into(),
        value: Some("true".into()),
        ..Default::default()
    };
    let resources = ["a", "b", "untiered"].map(|name| AlterConfigsResource {
        resource_type: 2,
        resource_name: name.into(),
        configs: vec![consent.clone()],
        ..Default::default()
    });
    let disabled = RemoteTombstone::Disabled(cluster.now().wall);
    cluster.run(m::AlterConfigsRequest { resources: resources.into(), ..Default::default() });
    ["b", "c", "untiered"].into_iter().for_each(|name| delete(&mut cluster, name));
    let expected = [(a, disabled), (b, RemoteTombstone::Deleted), (c, RemoteTombstone::Deleted)];
    assert_eq!(RemoteTombstone::all(cluster.image()), expected.into());
}

#[test]
fn the_oldest_tombstones_are_dropped() {
    let (mut cluster, mut ids) = (cluster(), Vec::new());
    for _ in 0..751 {
        ids.push(create(&mut cluster, "t", "none", None).unwrap());
        delete(&mut cluster, "t");
    }
    let tombstones = RemoteTombstone::all(cluster.image());
    assert!(tombstones.len() == 750 && !tombstones.contains_key(&ids[0]));
}

#[test]
fn a_restore_continues_an_unused_topic_id_its_leader_epoch_and_the_producer_ids() {
    let mut cluster = cluster();
    let restored = RestoredTopic {
        id: Uuid([7; 16]),
        leader_epoch: LeaderEpoch(1009),
        next_producer_id: 5000,
    };
    assert_eq!(create(&mut cluster, "t", "pending", None), Err(40));
    assert_eq!(create(&mut cluster, "t", "none", Some(restored)), Err(40));
    assert_eq!(create(&mut cluster, "t", "pending", Some(restored)), Ok(restored.id));
    assert_eq!(cluster.partition().leader_epoch, restored.leader_epoch);
    assert_eq!(cluster.image().producer_id_block().unwrap().next, 5000);
    assert_eq!(create(&mut cluster, "other", "pending", Some(restored)), Err(42));
    delete(&mut cluster, "t");
    assert!(cluster.image().topic("t").is_some());
    let drill = RestoredTopic { id: Uuid([8; 16]), ..restored };
    assert_eq!(create(&mut cluster, "drill", "read-only", Some(drill)), Ok(drill.id));
    delete(&mut cluster, "drill");
    assert_eq!(create(&mut cluster, "drill", "read-only", Some(drill)), Err(42));
}
