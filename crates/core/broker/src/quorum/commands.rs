//! Routes commands to the active controller, and ends the sessions of dead brokers early.

use std::sync::Arc;

use ottla_metadata::{
    CommandContext, ControllerCommand, Image, MetadataEnd, MutationQuota, Random,
};
use ottla_protocol::ids::{BrokerId, Now, Offset};
use ottla_protocol::messages::BrokerRegistrationRequest;
use ottla_runtime::Runtime;
use ottla_runtime::rpc::{
    BrokerLiveness, ControllerChannel, ControllerClient, ControllerReply, Probe,
};
use ottla_runtime::wait::Promise;
use ottla_security::principal::ANONYMOUS;

use super::MetadataQuorum;

/// The other components' access to the controller.
struct QuorumClient(Arc<MetadataQuorum>);

impl ControllerClient for QuorumClient {
    fn submit_command(
        &self,
        now: Now,
        command: ControllerCommand,
    ) -> Arc<Promise<ControllerReply>> {
        self.0.route_command(now, command)
    }
}

impl MetadataQuorum {
    pub(crate) fn client(self: &Arc<Self>) -> Arc<dyn ControllerClient> {
        Arc::new(QuorumClient(Arc::clone(self)))
    }

    /// Submits one of this node's own commands to the active controller, on this node or another.
    pub(crate) fn route_command(
        &self,
        now: Now,
        command: ControllerCommand,
    ) -> Arc<Promise<ControllerReply>> {
        if self.is_alone() {
            self.submit_locally(now, command)
        } else {
            self.channel.submit_command(&command, now)
        }
    }

    pub(crate) fn channel(&self) -> &ControllerChannel {
        &self.channel
    }

    pub(crate) fn liveness(&self) -> &BrokerLiveness {
        &self.liveness
    }

    /// Submits a command that comes from this node, not from a client, to the local controller.
    pub(crate) fn submit_locally(
        &self,
        now: Now,
        command: ControllerCommand,
    ) -> Arc<Promise<ControllerReply>> {
        self.submit_as(now, ANONYMOUS, "", None, command)
    }

    /// Submits a client's command to this node's controller, under the client's mutation quota (KIP-599).
    pub(crate) fn submit_as(
        &self,
        now: Now,
        principal: &str,
        client_host: &str,
        mutations: Option<&mut dyn MutationQuota>,
        command: ControllerCommand,
    ) -> Arc<Promise<ControllerReply>> {
        let mut context = CommandContext {
            now,
            next_offset: Offset::NONE,
            random: &mut RuntimeRandom(&*self.runtime),
            principal,
            client_host,
            mutations: mutations.map(|quota| quota as _),
        };
        self.decide_and_append(command, &mut context)
    }

    /// The finalized features of an image, kraft.version included.
    pub(crate) fn finalized_features(&self, image: &Image) -> Vec<(String, i16)> {
        let mut features: Vec<_> =
            image.features().map(|(name, level)| (name.to_owned(), level)).collect();
        let kraft = self.kraft_version();
        if kraft > 0 {
            features.push((ottla_metadata::features::KRAFT_VERSION.to_owned(), kraft));
        }
        features
    }

    /// Has the controller judge a broker whose listener refuses connections, unless it has a heartbeat connection.
    pub(crate) fn fence_dead_broker(&self, Probe { id, epoch }: Probe) {
        let now = self.runtime.monotonic();
        let refusing = self.liveness.refusing(now);
        let connected = self.liveness.connected_brokers();
        if !self.is_leading() || connected.contains(&id) || !refusing.contains(&id) {
            return;
        }
        let ended =
            self.state.lock().controller.end_refused_session(id, epoch, &refusing, &connected);
        let evidence = "it has no heartbeat connection and its listener refuses connections";
        match ended {
            Ok(()) => tracing::warn!("broker {id} is gone: {evidence}"),
            Err(veto) => {
                tracing::warn!("broker {id} keeps its session although {evidence}: {veto}")
            }
        }
        self.runtime.schedule_control(now);
    }

    /// Ends a broker's session when a new incarnation registers with one of its log directories and
    /// listeners. Two processes cannot listen on one address, so the old one is dead.
    pub(crate) fn end_replaced_session(&self, request: &BrokerRegistrationRequest) {
        let id = BrokerId(request.broker_id);
        let image = self.cache.image();
        let Some(known) = image.broker(id) else { return };
        let is_same_process = known.incarnation == request.incarnation_id;
        if is_same_process || self.liveness.is_connected(id) {
            return;
        }
        let shares_listener = known.listeners.iter().any(|old| {
            let old = (&*old.name, &*old.host, old.port);
            request.listeners.iter().any(|new| (&*new.name, &*new.host, new.port) == old)
        });
        let shares_log_dir = request.log_dirs.iter().any(|dir| known.log_dirs.contains(dir));
        if shares_listener && shares_log_dir && !MetadataEnd::precedes(request, known) {
            self.end_session(id, known.epoch);
        }
    }
}

struct RuntimeRandom<'a>(&'a dyn Runtime);

impl Random for RuntimeRandom<'_> {
    fn next_u64(&mut self) -> u64 {
        self.0.random()
    }
}
