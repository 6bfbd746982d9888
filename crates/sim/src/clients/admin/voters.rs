//! A client that only a cluster has: takes controllers their vote and gives it back (KIP-853). In the end all
//! of them vote.

use bytes::Bytes;
use ottla_protocol::messages::add_raft_voter_request::Listener;
use ottla_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use ottla_protocol::{ErrorCode, Uuid};

use crate::clients::{Client, Cx, Link};
use crate::driver::network::Place;
use crate::driver::startup::CLUSTER;
use crate::model::ANY;
use crate::time::SECOND;
use crate::topology::NodeId;

const ADD: i16 = 1;
const REMOVE: i16 = 0;

pub(crate) struct Steward {
    link: Link,
    /// The controllers, with their directories.
    controllers: Vec<(NodeId, Uuid)>,
    /// A voter whose disk was replaced. If there is one, no other voter is removed.
    lost: Option<(NodeId, Uuid)>,
    asked: Option<Asked>,
}

#[derive(Clone, Copy)]
enum Asked {
    Addition,
    Removal,
}

impl Steward {
    pub(crate) fn new(controllers: Vec<(NodeId, Uuid)>) -> Self {
        Self { link: Link::default(), controllers, lost: None, asked: None }
    }

    /// Also removes the voter that had a directory which no longer exists.
    pub(crate) fn replacing(self, id: NodeId, directory: Uuid) -> Self {
        Self { lost: Some((id, directory)), ..self }
    }

    fn add(&mut self, cx: &mut Cx<'_>, (id, voter_directory_id): (NodeId, Uuid)) {
        let listener = Listener {
            name: "CONTROLLER".into(),
            host: "localhost".into(),
            port: Place::controller(id).port(),
            ..Default::default()
        };
        let request = AddRaftVoterRequest {
            cluster_id: Some(CLUSTER.into()),
            timeout_ms: 2000,
            voter_id: id as i32,
            voter_directory_id,
            listeners: vec![listener],
            ..Default::default()
        };
        self.link.send(cx, ADD, &request);
        self.asked = Some(Asked::Addition);
    }

    fn remove(&mut self, cx: &mut Cx<'_>, (id, voter_directory_id): (NodeId, Uuid)) {
        let request = RemoveRaftVoterRequest {
            cluster_id: Some(CLUSTER.into()),
            voter_id: id as i32,
            voter_directory_id,
            ..Default::default()
        };
        self.link.send(cx, REMOVE, &request);
        self.asked = Some(Asked::Removal);
    }

    /// What may come of a change while nodes fail.
    fn check(cx: &mut Cx<'_>, what: &str, code: i16) {
        let is_known = matches!(
            ErrorCode::from_code(code),
            Some(
                ErrorCode::None
                    | ErrorCode::DuplicateVoter
                    | ErrorCode::VoterNotFound
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::NotController
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::KafkaStorageError
            )
        );
        if !is_known {
            cx.unexpected(what, code);
        }
    }
}

impl Client for Steward {
    fn act(&mut self, cx: &mut Cx<'_>) {
        if self.asked.is_none() {
            self.link.to(ANY);
            let whom = *cx.rng.pick(&self.controllers);
            match (cx.model.stopping && self.lost.is_none()) || cx.rng.chance(1, 2) {
                true => self.add(cx, whom),
                false => self.remove(cx, self.lost.unwrap_or(whom)),
            }
        }
        let pause = if cx.model.stopping { SECOND / 4 } else { 2 * SECOND };
        cx.act_in(SECOND / 10, pause);
    }

    fn answer(&mut self, cx: &mut Cx<'_>, _correlation: i32, frame: Bytes) {
        match self.asked.take() {
            Some(Asked::Addition) => {
                if let Some(answer) = cx.decode::<AddRaftVoterRequest>(frame, ADD) {
                    Self::check(cx, "AddRaftVoter", answer.error_code);
                }
            }
            Some(Asked::Removal) => {
                if let Some(answer) = cx.decode::<RemoveRaftVoterRequest>(frame, REMOVE) {
                    Self::check(cx, "RemoveRaftVoter", answer.error_code);
                }
            }
            None => {}
        }
    }

    fn closed(&mut self, cx: &mut Cx<'_>) {
        self.link.lost(cx);
        self.asked = None;
    }

    fn name(&self) -> String {
        "steward".to_owned()
    }
}
