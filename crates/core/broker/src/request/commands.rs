//! Submits a client's commands to the controller and to the coordinators.

use std::sync::Arc;

use bytestring::ByteString;
use ottla_coordinator::CommandContext;
use ottla_metadata::{ControllerCommand, MutationQuota};
use ottla_protocol::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::messages::AllocateProducerIdsRequest;
use ottla_runtime::Runtime;
use ottla_runtime::rpc::ControllerReply;
use ottla_runtime::wait::Promise;

use crate::clients::listener::ListenerKind;
use crate::coordinator::runtime::{Coordinator, CoordinatorRuntime, Submission};
use crate::observability::audit::{AuditActor, AuditContext, Forwarder, RequestedChanges};
use crate::request::context::Context;

impl Context<'_> {
    /// Submits a command to the active controller, and audits what it changed.
    pub(super) fn command(&self, command: ControllerCommand) -> Arc<Promise<ControllerReply>> {
        let changes = RequestedChanges::of(&command);
        let promise = self.submit_unaudited(command);
        if let Some(changes) = changes {
            let audit_context = self.audit_context();
            promise.on_complete(move |result| changes.report(result, &audit_context));
        }
        promise
    }

    /// Whether the request goes to this node's controller, active or not, instead of being forwarded.
    pub(super) fn is_for_local_controller(&self) -> bool {
        self.connection.listener.kind != ListenerKind::Broker || self.quorum.is_alone()
    }

    /// Submits a command without an audit event.
    pub(super) fn submit_unaudited(
        &self,
        command: ControllerCommand,
    ) -> Arc<Promise<ControllerReply>> {
        if !self.is_for_local_controller() {
            return self.quorum.channel().submit_command(&command, self.now);
        }
        let host = self.connection.peer.ip().to_canonical().to_string();
        let submit = |command| {
            let mut mutations = self.mutation_quota();
            let mutations = mutations.as_mut().map(|quota| quota as &mut dyn MutationQuota);
            self.quorum.submit_as(self.now, &self.connection.principal, &host, mutations, command)
        };
        if self.connection.listener.kind != ListenerKind::Broker {
            return submit(command);
        }
        // This thread also serves other clients, and the command or the wait for the controller can be long.
        let (mut command, mut promise) = (Some(command), None);
        self.env.run_blocking(&mut || promise = command.take().map(submit));
        promise.unwrap_or_else(|| Promise::completed(Err(ErrorCode::UnknownServerError)))
    }

    /// Submits the client's command to the shard of `coordinator` with this partition index.
    pub(crate) fn submit_to<M: Coordinator>(
        &self,
        coordinator: &CoordinatorRuntime<M>,
        index: i32,
        command: M::Command,
    ) -> Arc<Promise<M::Response>> {
        let submission = Submission { command, context: self.command_context(), guard: None };
        coordinator.submit(self.coordinators, index, submission)
    }

    /// Returns what a coordinator needs to know about the request.
    pub(super) fn command_context(&self) -> CommandContext {
        CommandContext {
            now: self.now,
            client_id: ByteString::from(&*self.request.client_id),
            client_host: format!("/{}", self.connection.peer.ip().to_canonical()).into(),
            principal: self.connection.principal.clone(),
            api_version: self.version(),
            random: self.runtime.random_u128(),
        }
    }

    /// Returns the next producer id, or `None` while this broker waits for a block of them.
    pub(super) fn next_producer_id(&self) -> Result<Option<ProducerId>, ErrorCode> {
        self.coordinators.producer_ids().next(&self.image, self.waiter, || {
            let request = AllocateProducerIdsRequest {
                broker_id: self.cache.node_id().0,
                broker_epoch: self.cache.epoch(),
                ..AllocateProducerIdsRequest::default()
            };
            self.command(ControllerCommand::AllocateProducerIds(request))
        })
    }

    /// Returns the client's identity for audit events.
    pub(super) fn actor(&self) -> AuditActor<'_> {
        AuditActor {
            principal: Some(&self.connection.principal),
            address: self.connection.peer.ip().to_canonical(),
            listener: &self.connection.listener.name,
            client_id: &self.request.client_id,
        }
    }

    /// Returns the sender of the Envelope that carried this request, if any.
    pub(super) fn forwarder(&self) -> Option<Forwarder> {
        let sender = self.forwarded_by?;
        Some(Forwarder {
            principal: sender.principal.clone(),
            address: sender.peer.ip().to_canonical(),
        })
    }

    /// Returns a handle that audits this request's changes, even after the request has ended.
    pub(super) fn audit_context(&self) -> AuditContext {
        let is_own_broker = self.connection.listener.kind == ListenerKind::Controller
            && self.request.client_id.parse() == Ok(self.cache.node_id().0);
        AuditContext::new(
            self.audit_log.clone(),
            self.runtime.clone(),
            &self.actor(),
            self.forwarder(),
            self.request.row.name(),
            is_own_broker,
        )
    }
}
