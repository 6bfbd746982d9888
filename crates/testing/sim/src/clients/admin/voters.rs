//! An admin client that removes controllers from the quorum and adds them again (KIP-853). At the end of a
//! run, all of them are voters.

use bytes::Bytes;
use ottla_protocol::messages::add_raft_voter_request::Listener;
use ottla_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use ottla_protocol::{ErrorCode, Uuid};

use crate::clients::{Client, Connections, Context};
use crate::driver::network::Address;
use crate::driver::startup::CLUSTER_ID;
use crate::model::ANY;
use crate::time::SECOND;
use crate::topology::NodeId;

const ADD: i16 = 1;
const REMOVE: i16 = 0;

pub(crate) struct VoterAdmin {
    connections: Connections,
    /// The node id and metadata directory id of each controller.
    controllers: Vec<(NodeId, Uuid)>,
    /// The node id and old directory id of a voter whose disk was replaced. If set, only it is removed.
    lost: Option<(NodeId, Uuid)>,
    in_flight: Option<Request>,
}

#[derive(Clone, Copy)]
enum Request {
    Addition,
    Removal,
}

impl VoterAdmin {
    pub(crate) fn new(controllers: Vec<(NodeId, Uuid)>) -> Self {
        Self { connections: Connections::default(), controllers, lost: None, in_flight: None }
    }

    /// Makes the client remove voter `id` with its old metadata `directory`, which no longer exists.
    pub(crate) fn replacing(self, id: NodeId, directory: Uuid) -> Self {
        Self { lost: Some((id, directory)), ..self }
    }

    fn add(&mut self, cx: &mut Context<'_>, (id, voter_directory_id): (NodeId, Uuid)) {
        let listener = Listener {
            name: "CONTROLLER".into(),
            host: "localhost".into(),
            port: Address::controller(id).port(),
            ..Default::default()
        };
        let request = AddRaftVoterRequest {
            cluster_id: Some(CLUSTER_ID.into()),
            timeout_ms: 2000,
            voter_id: id as i32,
            voter_directory_id,
            listeners: vec![listener],
            ..Default::default()
        };
        self.connections.send(cx, ADD, &request);
        self.in_flight = Some(Request::Addition);
    }

    fn remove(&mut self, cx: &mut Context<'_>, (id, voter_directory_id): (NodeId, Uuid)) {
        let request = RemoveRaftVoterRequest {
            cluster_id: Some(CLUSTER_ID.into()),
            voter_id: id as i32,
            voter_directory_id,
            ..Default::default()
        };
        self.connections.send(cx, REMOVE, &request);
        self.in_flight = Some(Request::Removal);
    }

    /// Reports a violation unless `code` is success or an error that a voter change may return during faults.
    fn check(cx: &mut Context<'_>, api: &str, code: i16) {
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
            cx.unexpected(api, code);
        }
    }
}

impl Client for VoterAdmin {
    fn on_timer(&mut self, cx: &mut Context<'_>) {
        if self.in_flight.is_none() {
            self.connections.to(ANY);
            let voter = *cx.rng.pick(&self.controllers);
            if (cx.model.stopping && self.lost.is_none()) || cx.rng.chance(1, 2) {
                self.add(cx, voter);
            } else {
                self.remove(cx, self.lost.unwrap_or(voter));
            }
        }
        let pause = if cx.model.stopping { SECOND / 4 } else { 2 * SECOND };
        cx.set_timer(SECOND / 10, pause);
    }

    fn on_response(&mut self, cx: &mut Context<'_>, _correlation: i32, frame: Bytes) {
        match self.in_flight.take() {
            Some(Request::Addition) => {
                if let Some(response) = cx.decode::<AddRaftVoterRequest>(frame, ADD) {
                    Self::check(cx, "AddRaftVoter", response.error_code);
                }
            }
            Some(Request::Removal) => {
                if let Some(response) = cx.decode::<RemoveRaftVoterRequest>(frame, REMOVE) {
                    Self::check(cx, "RemoveRaftVoter", response.error_code);
                }
            }
            None => {}
        }
    }

    fn on_disconnect(&mut self, cx: &mut Context<'_>) {
        self.connections.lost(cx);
        self.in_flight = None;
    }

    fn name(&self) -> String {
        "steward".to_owned()
    }
}
