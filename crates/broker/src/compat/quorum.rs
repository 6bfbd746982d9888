//! The released methods of the metadata quorum. Those that may submit jobs also drive a standalone quorum.

use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_metadata::{Command, CommandContext, ControllerCommand};
use ottla_protocol::ids::Now;
use ottla_raft::Endpoint;
use ottla_rpc::{CommandResult, ControllerClient, ControllerReply, released_promise};
use ottla_runtime::wait::{Promise, Waiter};
use ottla_storage::Disk;
use ottla_storage::dirs::LogDirs;

use crate::Broker;
use crate::quorum::recovery::{RecoveryError, StoppedNode};
use crate::quorum::{LogFetch, LogRead, MetadataQuorum, OpenQuorum, QuorumError};

impl ControllerClient for MetadataQuorum {
    fn send_command(&self, now: Now, command: Command) -> Arc<Promise<CommandResult>> {
        released_promise(&self.submit_command(now, command.into()))
    }

    fn submit_command(
        &self,
        now: Now,
        command: ControllerCommand,
    ) -> Arc<Promise<ControllerReply>> {
        self.activate_if_standalone(&command, now);
        let promise = self.route_command(now, command);
        self.run_jobs_if_standalone(now);
        promise
    }
}

impl MetadataQuorum {
    /// Submits a command to the controller. The promise completes once the records are committed and, for a
    /// client's command, the image is published.
    pub fn handle_command(
        &self,
        command: Command,
        context: &mut CommandContext<'_>,
    ) -> Arc<Promise<CommandResult>> {
        let command = command.into();
        self.activate_if_standalone(&command, context.now);
        let promise = self.decide_and_append(command, context);
        self.run_jobs_if_standalone(context.now);
        released_promise(&promise)
    }

    /// Serves a fetch of the metadata log. A `waiter` is woken when the result may have changed.
    pub fn read_log(&self, fetch: &LogFetch, now: Now, waiter: Option<&Arc<Waiter>>) -> LogRead {
        let read = self.handle_fetch(fetch, now, waiter);
        self.run_jobs_if_standalone(now);
        read
    }

    /// Stops leading and voting, and makes the other voters elect a leader immediately.
    pub fn step_down(&self) {
        self.begin_shutdown();
        self.run_jobs_if_standalone(self.runtime.now());
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Broker::open`")]
    pub fn open(
        open: OpenQuorum,
        config: &Arc<BrokerConfig>,
        now: Now,
    ) -> Result<Self, QuorumError> {
        Self::open_standalone(open, config, now)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `handle_command`")]
    pub fn submit(
        &self,
        _broker: &Broker,
        command: Command,
        context: &mut CommandContext<'_>,
    ) -> Arc<Promise<CommandResult>> {
        self.handle_command(command, context)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `read_log`")]
    pub fn fetch(
        &self,
        _broker: &Broker,
        fetch: &LogFetch,
        now: Now,
        waiter: Option<&Arc<Waiter>>,
    ) -> LogRead {
        self.read_log(fetch, now, waiter)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `step_down`")]
    pub fn resign(&self, _broker: &Broker) {
        self.step_down();
    }
}

impl StoppedNode {
    #[doc(hidden)]
    pub fn read(
        disk: Arc<dyn Disk>,
        dirs: LogDirs,
        config: &BrokerConfig,
        endpoints: Vec<Endpoint>,
    ) -> Result<Self, RecoveryError> {
        Self::read_with_nonce(disk, dirs, config, endpoints, 0)
    }
}
