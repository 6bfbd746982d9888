//! A quorum from the released `MetadataQuorum::open`, which no broker drives.
#![allow(deprecated, reason = "the released API is under test")]

use std::sync::Arc;

use ottla_broker::Env;
use ottla_broker::quorum::{MetadataQuorum, OpenQuorum, static_voters};
use ottla_metadata::{Command, CommandContext, SplitMix64};
use ottla_protocol::ids::Offset;
use ottla_protocol::messages::AlterClientQuotasRequest;
use ottla_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_rpc::ControllerClient;
use ottla_testkit::MemDisk;

use ottla_test_node::node::{Node, formatted};

/// Opens the metadata log on `disk` with the identity and the settings of `node`, which has another disk.
fn open(node: &Node, disk: &MemDisk) -> MetadataQuorum {
    let config = node.broker.config();
    let open = OpenQuorum {
        disk: Arc::new(disk.clone()),
        directory: node.broker.directories()[0].clone(),
        node_id: node.broker.node_id(),
        endpoints: Vec::new(),
        static_voters: static_voters(&config),
        cluster_id: node.broker.cluster_id().to_owned(),
        seed: 1,
        unreadable_pages: Arc::default(),
    };
    MetadataQuorum::open(open, &config, node.world.now()).unwrap()
}

fn commit(node: &Node, quorum: &MetadataQuorum, command: Command) {
    let before = quorum.image().provenance().offset;
    let mut context = CommandContext {
        now: node.world.now(),
        next_offset: Offset::NONE,
        random: &mut SplitMix64(1),
        principal: "User:ANONYMOUS",
        client_host: "",
        mutations: None,
    };
    let promise = quorum.submit(&node.broker, command, &mut context);
    node.run_jobs();
    promise.try_take().expect("the command completes").unwrap();
    assert!(quorum.image().provenance().offset > before);
}

fn set_quota(rate: u32) -> Command {
    let entity =
        vec![EntityData { entity_type: "user".into(), entity_name: None, ..<_>::default() }];
    let op = OpData { key: "producer_byte_rate".into(), value: rate.into(), ..<_>::default() };
    let entries = vec![EntryData { entity, ops: vec![op], ..<_>::default() }];
    Command::AlterClientQuotas(AlterClientQuotasRequest { entries, ..<_>::default() })
}

#[test]
fn commands_complete_and_survive_a_power_failure() {
    let (node, disk) = (Node::open(&formatted(), &[]).unwrap(), formatted());
    let quorum = open(&node, &disk);
    commit(&node, &quorum, Command::Activate);
    commit(&node, &quorum, set_quota(1000));
    let recovered = open(&node, &disk.crash_drop_all());
    assert!(recovered.image().provenance().offset > quorum.image().provenance().offset);
}

#[test]
fn commands_need_no_activation_and_lead_to_snapshots() {
    let settings = [("metadata.log.max.record.bytes.between.snapshots", "1024")];
    let (node, disk) = (Node::open(&formatted(), &settings).unwrap(), formatted());
    let snapshots = || -> Vec<String> {
        let files = disk.tree().into_iter();
        files.filter(|file| file.contains("0000") && file.contains(".checkpoint")).collect()
    };
    let quorum = open(&node, &disk);
    let before = snapshots();
    (1..50).for_each(|rate| commit(&node, &quorum, set_quota(rate)));
    assert_ne!(snapshots(), before);
}

#[test]
fn commands_complete_through_the_controller_client() {
    let node = Node::open(&formatted(), &[]).unwrap();
    let quorum = open(&node, &formatted());
    let promise = quorum.send_command(node.world.now(), set_quota(1000));
    promise.try_take().expect("the command completes").unwrap();
}
