//! The operator of a busy run, who changes settings, partition counts and ACLs regardless of outages. No change
//! weakens what the checkers require, so a record or a permission that one costs is a violation.

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages as m;
use ottla_protocol::messages::create_acls_request::AclCreation;
use ottla_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_protocol::messages::delete_acls_request::DeleteAclsFilter;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::clients::groups::member::Protocol;
use crate::clients::{Client, Connections, Context, check_retriable};
use crate::load::{Competitor, Load};
use crate::model::{DEAD_LETTERS, TOPIC};
use crate::tiering::{Setting, setting};
use crate::time::SECOND;
use crate::topology::Topology;

/// The group setting that enables dead letters.
pub(crate) const DEAD_LETTER_TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";

/// The version of all requests.
const VERSION: i16 = 1;
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const GROUP_RESOURCE: i8 = 32;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALL_OPERATIONS: i8 = 2;
const ALLOW: i8 = 3;

pub(crate) struct SettingsAdmin {
    topology: Topology,
    connections: Connections,
    /// Returns the error code in the response to the request in flight.
    in_flight: Option<ErrorReader>,
}

type ErrorReader = Box<dyn Fn(&mut Context<'_>, Bytes) -> Option<i16>>;

impl SettingsAdmin {
    pub(crate) fn new(topology: Topology) -> Self {
        Self { topology, connections: Connections::default(), in_flight: None }
    }

    fn send<R: ApiRequest + 'static>(
        &mut self,
        cx: &mut Context<'_>,
        request: &R,
        error: fn(R::Response) -> i16,
    ) {
        self.connections.to(cx.model.leaders.any_healthy(cx.rng)).send(cx, VERSION, request);
        self.in_flight = Some(Box::new(move |cx, frame| cx.decode::<R>(frame, VERSION).map(error)));
    }

    fn set(&mut self, cx: &mut Context<'_>, resource_type: i8, name: &str, settings: &[Setting]) {
        let config = |(name, value): &Setting| AlterableConfig {
            name: (*name).into(),
            value: Some(value.as_str().into()),
            ..Default::default()
        };
        let (resource_name, configs) = (name.into(), settings.iter().map(config).collect());
        let resources = vec![AlterConfigsResource {
            resource_type,
            resource_name,
            configs,
            ..Default::default()
        }];
        let request = m::IncrementalAlterConfigsRequest { resources, ..Default::default() };
        self.send(cx, &request, |response| response.responses[0].error_code);
    }

    /// Changes a setting that affects elections, or sets it to its current value.
    fn change_elections(&mut self, cx: &mut Context<'_>) {
        let min_isr =
            setting("min.insync.replicas", cx.rng.between(1, self.topology.min_isr as u64));
        let unclean = |is_allowed: bool| setting("unclean.leader.election.enable", is_allowed);
        let allows_unclean = self.topology.allows_unclean && cx.rng.chance(1, 2);
        match cx.rng.below(6) {
            0 => self.set(cx, TOPIC_RESOURCE, TOPIC, &[unclean(allows_unclean)]),
            1 => self.set(cx, BROKER_RESOURCE, "", &[unclean(false)]),
            2 | 3 => self.set(cx, TOPIC_RESOURCE, TOPIC, &[min_isr]),
            _ => self.set(cx, BROKER_RESOURCE, "", &[min_isr]),
        }
    }

    fn change_topic(&mut self, cx: &mut Context<'_>, load: &Load, topic: &Competitor) {
        let settings = match cx.rng.below(4) {
            0 => load.retention(topic, cx.rng.between(1, 3)).to_vec(),
            1 => vec![setting("min.cleanable.dirty.ratio", cx.rng.pick(&[0.01, 0.3, 0.6]))],
            2 => vec![setting("flush.ms", cx.rng.pick(&[500, i64::MAX]))],
            _ => return self.add_partitions(cx, topic),
        };
        self.set(cx, TOPIC_RESOURCE, topic.name, &settings);
    }

    fn add_partitions(&mut self, cx: &mut Context<'_>, topic: &Competitor) {
        let (name, count) = (topic.name.into(), topic.partitions + cx.rng.between(1, 2) as i32);
        let topics =
            vec![CreatePartitionsTopic { name, count, assignments: None, ..Default::default() }];
        let request = m::CreatePartitionsRequest { topics, timeout_ms: 2000, ..Default::default() };
        self.send(cx, &request, |response| response.results[0].error_code);
    }

    /// Creates or deletes an ACL that allows the clients everything, as the absence of ACLs does.
    fn change_acl(&mut self, cx: &mut Context<'_>) {
        let principal = *cx.rng.pick(&["User:*", "User:ANONYMOUS"]);
        let pattern = *cx.rng.pick(&[LITERAL, PREFIXED]);
        if cx.rng.chance(1, 2) {
            let creations = vec![AclCreation {
                resource_type: TOPIC_RESOURCE,
                resource_name: TOPIC.into(),
                resource_pattern_type: pattern,
                principal: principal.into(),
                host: "*".into(),
                operation: ALL_OPERATIONS,
                permission_type: ALLOW,
                ..Default::default()
            }];
            let request = m::CreateAclsRequest { creations, ..Default::default() };
            return self.send(cx, &request, |response| response.results[0].error_code);
        }
        let filters = vec![DeleteAclsFilter {
            resource_type_filter: TOPIC_RESOURCE,
            resource_name_filter: None,
            pattern_type_filter: pattern,
            principal_filter: None,
            host_filter: None,
            operation: ALL_OPERATIONS,
            permission_type: ALLOW,
            ..Default::default()
        }];
        let request = m::DeleteAclsRequest { filters, ..Default::default() };
        self.send(cx, &request, |response| response.filter_results[0].error_code);
    }

    fn next(&mut self, cx: &mut Context<'_>, load: &Load) {
        let topics: Vec<_> = load.competitors().collect();
        let lacks_dead_letters =
            !cx.model.dead_letters.is_enabled && !cx.model.partitions_of(DEAD_LETTERS).is_empty();
        match cx.rng.below(6) {
            0..3 if lacks_dead_letters => {
                let copies =
                    setting("errors.deadletterqueue.copy.record.enable", cx.rng.chance(1, 2));
                let settings = [setting(DEAD_LETTER_TOPIC_NAME, DEAD_LETTERS), copies];
                self.set(cx, GROUP_RESOURCE, Protocol::Share.group(), &settings);
            }
            0 | 1 if !topics.is_empty() => {
                let topic = *cx.rng.pick(&topics);
                self.change_topic(cx, load, topic);
            }
            2 => self.change_acl(cx),
            _ => self.change_elections(cx),
        }
    }
}

impl Client for SettingsAdmin {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        let Some(load) = cx.load.filter(|_| !cx.model.is_settling) else { return };
        if self.in_flight.is_none() {
            self.next(cx, load);
        }
        cx.set_timer(SECOND / 10, SECOND);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        use ErrorCode as E;
        let Some(code) = self.in_flight.take().and_then(|read_error| read_error(cx, frame)) else {
            return;
        };
        match E::from_code(code) {
            // The topic may have the partitions already, or too few brokers may be active for more.
            Some(
                E::None | E::NotController | E::InvalidPartitions | E::InvalidReplicationFactor,
            ) => {}
            _ => check_retriable(cx, &self.name(), code),
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
    }

    fn is_steady(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        "settings admin".to_owned()
    }
}
